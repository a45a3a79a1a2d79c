package stack_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
)

// withWebOn returns a stack whose service web is on the named networks, of which s_back is internal.
func withWebOn(networks string, options ...specOption) shoalapi.Submission {
	web := part("web", 1, options...)
	for _, name := range strings.Fields(networks) {
		task := &web.Spec.TaskTemplate
		task.Networks = append(task.Networks, swarm.NetworkAttachmentConfig{Target: name})
	}

	s, labels := stackOf(web), map[string]string{cluster.LabelStack: "s"}
	s.Networks = []network.CreateRequest{
		{Name: "s_back", Driver: "overlay", Labels: labels, Internal: true},
		{Name: "s_front", Driver: "overlay", Labels: labels},
	}
	return s
}

func TestARouteGivesAnInternalServiceNoOutboundAccess(t *testing.T) {
	routed := labeled("shoal.http", "a.test")
	loopback := labeled(cluster.LabelPublishAddress, "127.0.0.1")
	allowlist := labeled(cluster.LabelPublishFrom, "any")

	for name, c := range map[string]struct {
		before *shoalapi.Submission
		next   shoalapi.Submission
		want   string
	}{
		"new":                {nil, withWebOn("s_back", routed), "none"},
		"a loopback port":    {nil, withWebOn("s_back", serving(80), loopback), "none"},
		"a port with a list": {nil, withWebOn("s_back", serving(80), allowlist), "none"},
		"a new route":        {new(withWebOn("s_back")), withWebOn("s_back", routed), "none"},
		"the route removed":  {new(withWebOn("s_back", routed)), withWebOn("s_back"), "none"},
		"no route":           {nil, withWebOn("s_back"), ""},
		"a second network":   {nil, withWebOn("s_back s_front", routed, serving(80)), ""},
		"chosen":             {nil, withWebOn("s_back", routed, labeled(cluster.LabelEgress, "public")), "public"},
	} {
		withStacks(t, func(r stackRig) {
			if c.before != nil {
				r.submitAll(*c.before)
			}

			out := r.submitAll(c.next)
			got := r.service("s_web").Spec.Labels[cluster.LabelEgress]
			if got != c.want || strings.Contains(fmt.Sprint(warningsOf(out.Findings)), "internal") {
				r.Errorf("%s: got the egress %q and the warnings %q, want %q and none", name, got, out.Findings, c.want)
			}
		})
	}

	withStacks(t, func(r stackRig) {
		r.submitAll(withWebOn("s_back", routed))
		if out := r.submitAll(withWebOn("s_back", routed)); !out.IsUnchanged {
			r.Errorf("got %+v for the same file, want no change", out)
		}
	})
}

// An automatic rollback keeps an egress list, so the earlier version would come back without its outbound access.
func TestAServiceThatMovesToAnInternalNetworkGetsNoEgressList(t *testing.T) {
	withStacks(t, func(r stackRig) {
		routed := labeled("shoal.http", "a.test")
		r.submitAll(withWebOn("s_front", routed))

		out := r.submitAll(withWebOn("s_back", routed))
		egress := r.service("s_web").Spec.Labels[cluster.LabelEgress]
		if egress != "" || !strings.Contains(fmt.Sprint(warningsOf(out.Findings)), "set shoal.egress=none") {
			r.Errorf("got the egress %q and the warnings %q, want only the advice to set one", egress, out.Findings)
		}
	})
}

func TestEachPortOfAnInternalServiceNeedsItsOwnAllowlist(t *testing.T) {
	withStacks(t, func(r stackRig) {
		ports := publishingPorts([2]uint32{8080, 80}, [2]uint32{8081, 81})
		first := labeled(cluster.LabelPublishFrom+".8080", "10.1.0.0/16")
		r.wantRefusal(r.Context(), withWebOn("s_back", ports, first), "would publish port 8081")

		overUDP := func(spec *swarm.ServiceSpec) { spec.EndpointSpec.Ports[1].Protocol = network.UDP }
		r.submitAll(withWebOn("s_back", ports, overUDP, first, labeled(cluster.LabelPublishFrom+".8081/udp", "any")))
	})
}

func TestANewPortOfAnInternalServiceIsRefused(t *testing.T) {
	const refusal = "s_web would publish port 8080, which Compose keeps closed"
	withStacks(t, func(r stackRig) {
		r.wantRefusal(r.Context(), withWebOn("s_back", serving(80)), refusal)

		r.submitAll(withWebOn("s_front", serving(80)))
		r.wantRefusal(r.Context(), withWebOn("s_back", serving(80)), refusal)
	})
}

func TestAnInternalServiceThatIsOpenAlreadyKeepsItsTasks(t *testing.T) {
	withStacks(t, func(r stackRig) {
		// The mode swarm opens it, as Docker does, and as version 0.6.0 did in both modes.
		r.submitAll(withWebOn("s_back", serving(80), readAsSwarm))
		r.submitAll(withWebOn("s_back", serving(80)))

		out := r.submitAll(withWebOn("s_back", serving(80)))
		if egress := r.service("s_web").Spec.Labels[cluster.LabelEgress]; !out.IsUnchanged || egress != "" {
			r.Errorf("got %+v and the egress %q, want no change", out, egress)
		}
		for _, want := range []string{"s_web publishes port 8080", "set shoal.egress=none"} {
			if !strings.Contains(fmt.Sprint(warningsOf(out.Findings)), want) {
				r.Errorf("got the warnings %q, want %q", warningsOf(out.Findings), want)
			}
		}

		second := publishingPorts([2]uint32{8080, 80}, [2]uint32{8081, 81})
		r.wantRefusal(r.Context(), withWebOn("s_back", second), "would publish port 8081")
	})
}

func TestAPortByHandGivesAnInternalServiceNoOutboundAccessUnsaid(t *testing.T) {
	const problem = "gives s_web outbound access"
	withStacks(t, func(r stackRig) {
		r.submitAll(withWebOn("s_back"))
		update := func(options ...specOption) (*swarm.ServiceUpdateResponse, error) {
			old := r.service("s_web")
			spec := cluster.CloneSpec(&old.Spec)
			for _, edit := range options {
				edit(spec)
			}
			return r.control.UpdateService(r.Context(), old.ID, old.Version.Index, *spec, control.UpdateOptions{})
		}

		if out, err := update(serving(80)); err != nil || !strings.Contains(fmt.Sprint(out.Warnings), problem) {
			r.Errorf("got %+v and %v, want the warning %q", out, err, problem)
		}
		r.updateByHand("s_web", func(spec *swarm.ServiceSpec) { spec.EndpointSpec.Ports = nil })

		r.turnProtectionOn()
		if _, err := update(serving(80)); !strings.Contains(fmt.Sprint(err), problem) {
			r.Errorf("in a protected stack: got %v, want the refusal %q", err, problem)
		}
		if _, err := update(serving(80), labeled(cluster.LabelEgress, "none")); err != nil {
			r.Errorf("with the advised label: got %v, want no error", err)
		}
	})
}
