package stack_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

// updateByHand changes one thing in a service, as `service update` does.
func (r stackRig) updateByHand(name string, edit specOption) {
	r.Helper()
	old := r.service(name)
	edited := cluster.CloneSpec(&old.Spec)
	edit(edited)
	_, err := r.control.UpdateService(r.Context(), name, old.Version.Index, *edited, control.UpdateOptions{})
	if err != nil {
		r.Fatal(err)
	}
}

func TestLaterStageKeepsARestrictionAddedMeanwhile(t *testing.T) {
	routed := labeled("shoal.http", "shop.test=80")
	for name, restrict := range map[string]specOption{
		"allowlist": labeled(cluster.LabelPublishFrom, "none"),
		"address":   labeled(cluster.LabelPublishAddress, "127.0.0.1"),
		"egress":    labeled(cluster.LabelEgress, "none"),
		"disabled":  labeled("traefik.enable", "false"),
		"no route":  func(s *swarm.ServiceSpec) { delete(s.Labels, "shoal.http") },
		"no port":   func(s *swarm.ServiceSpec) { s.EndpointSpec.Ports = nil },
	} {
		for state, option := range map[string]specOption{"migrating": migrating, "waiting": withReplicas(1)} {
			t.Run(name+" while "+state, func(t *testing.T) {
				withStacks(t, func(r stackRig) {
					r.submit(part("web", 1, serving(80), routed), part("api", 1))
					r.submit(part("web", 2, serving(80), routed, option), part("api", 2, migrating))
					r.updateByHand("s_web", restrict)
					want := r.service("s_web").Spec

					r.pass()
					r.end("s_api.pre-start.1", 0)
					if state == "migrating" {
						r.end("s_web.pre-start.1", 0)
					}

					got := r.service("s_web").Spec
					gotPorts, wantPorts := cluster.PortsOf(&got), cluster.PortsOf(&want)
					if !maps.Equal(got.Labels, want.Labels) || !slices.Equal(gotPorts, wantPorts) {
						r.Errorf("got %v and %v, want %v and %v", got.Labels, gotPorts, want.Labels, wantPorts)
					}
					r.want("s_api.1=1 s_web.1=1")
					o := r.wantHistory("1=superseded 2=superseded").Revisions[1]
					if !strings.Contains(o.Reason, "s_web") {
						r.Errorf("got the reason %q, want the service in it", o.Reason)
					}
				})
			})
		}
	}
}

func TestRevisionMayLiftAnEarlierRestriction(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80), labeled(cluster.LabelPublishFrom, "none")))
		r.submitAll(unlocking(stackOf(part("web", 2, serving(80), migrating)), "8080/tcp"))
		r.updateByHand("s_web", labeled("note", "unrelated"))
		r.end("s_web.pre-start.1", 0)

		r.wantHistory("1=superseded 2=live")
		if got := r.service("s_web").Spec.Labels; cluster.HasPortLists(got) {
			r.Errorf("got the labels %v, want no allowlist", got)
		}
	})
}
