package stacks_test

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// volumeRegistry gives the images from v:100 to v:109 the VOLUME /var/db.
type volumeRegistry struct{ control.Registries }

func (volumeRegistry) DeclaredVolumes(_ context.Context, image string, _ *registry.AuthConfig) ([]string, error) {
	if ok, _ := path.Match("v:10?", image); ok {
		return []string{"/var/db/"}, nil
	}
	return nil, nil
}

func corrected(s *swarm.ServiceSpec) { s.Labels[cluster.LabelCorrections] = cluster.Corrections }

func TestWhoGetsSlotVolumes(t *testing.T) {
	const ofImage = "s_db.{{.Task.Slot}}.var.db"
	with := func(m mount.Mount) specOption {
		return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m} }
	}

	for name, c := range map[string]struct {
		option specOption
		want   []string
	}{
		"an image's":    {corrected, []string{ofImage}},
		"anonymous":     {mounting(""), []string{"s_db.{{.Task.Slot}}.d", ofImage}},
		"replaced":      {with(mount.Mount{Type: mount.TypeTmpfs, Target: "/var/db"}), []string{""}},
		"with canaries": {tried, []string{ofImage}},
		"a cache":       {func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelData] = cluster.DataAny }, nil},
		"a job":         {asJob, nil},
		"as in Swarm":   {readAsSwarm, nil},
	} {
		withStacks(t, func(r stackRig) {
			r.submit(part("db", 100, corrected, c.option))

			var got []string
			for _, m := range r.service("s_db").Spec.TaskTemplate.ContainerSpec.Mounts {
				got = append(got, m.Source)
			}
			if !slices.Equal(got, c.want) {
				r.Errorf("%s: got the volumes %q, want %q", name, got, c.want)
			}
		})
	}
}

func TestAVolumeOfTheImageInsideANamedVolumeGetsAWarning(t *testing.T) {
	const warning = "the image of s_db has the VOLUME /var/db, so the data there is not in the volume data"
	for targets, want := range map[string]bool{"/var/": true, "/var/db": false, "/var/d": false, "/var /var/db/": false} {
		withStacks(t, func(r stackRig) {
			out := r.submit(part("db", 100, corrected, func(s *swarm.ServiceSpec) {
				c := s.TaskTemplate.ContainerSpec
				for i, target := range strings.Fields(targets) {
					c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: "data"[i:], Target: target})
				}
			}))

			if got := strings.Join(out.Warnings, "\n"); strings.Contains(got, warning) != want {
				r.Errorf("%s: got %q, want a warning: %v", targets, got, want)
			}
		})
	}
}

func TestAVolumeOfTheImageThatMovesAboveANamedVolumeGetsAWarning(t *testing.T) {
	const warning = "the new image of s_db has the VOLUME /var/db, above the volume data at /var/db/data"
	inside := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/var/db/data"}}
	}

	for first, want := range map[int]bool{1: true, 100: false} { // 100 has that VOLUME already
		withStacks(t, func(r stackRig) {
			r.submit(part("db", first, corrected, inside))
			out := r.submit(part("db", 101, corrected, inside))
			if got := strings.Join(out.Warnings, "\n"); strings.Contains(got, warning) != want {
				r.Errorf("after version %d: got %q, want a warning: %v", first, got, want)
			}
		})
	}
}

func TestOlderStackKeepsItsTasksAndTheirNode(t *testing.T) {
	withStacks(t, func(r stackRig) {
		withAddition := func(version int, options ...specOption) shoalapi.SubmittedService {
			s := part("db", version, append(options, withVariable("ADDED=1"))...)
			s.Plain = new(part("db", version).Spec.TaskTemplate)
			return s
		}

		r.submit(part("db", 100))
		first := r.task("s_db")
		out := r.submit(withAddition(100))
		if !out.IsUnchanged || !strings.Contains(fmt.Sprint(out.Warnings), "/var/db of s_db is left behind") {
			r.Errorf("got %+v, want no change, and a warning", out)
		}

		r.submit(withAddition(101))
		if next := r.task("s_db"); next.NodeID != first.NodeID || !next.KeepsData || next.Spec.ContainerSpec.Env == nil {
			r.Errorf("got %+v, want a task on %s that keeps its data and has the addition", next, first.NodeID)
		}

		plantest.Change(r.Swarm, first.NodeID, func(n *cluster.Node) { n.Level = cluster.Level4 })
		r.wantRefusal(r.Context(), stackOf(part("db", 101, corrected)), "would lose the data in /var/db")
	})
}

func TestSlotVolumeIsNotLeftBehind(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, corrected, mounting("")))
		r.wantRefusal(r.Context(), stackOf(part("db", 1, corrected, mounting("named"))), "`name: s_db.1.d`")
		r.wantRefusal(r.Context(), stackOf(part("pg", 1, corrected, mounting(""))), "`name: s_db.1.d`")

		home := r.task("s_db").NodeID
		r.submit(part("pg", 1, corrected, mounting("s_db.1.d")))
		if got := r.task("s_pg").NodeID; got != home {
			r.Errorf("s_pg runs on %s, want %s, which has the data", got, home)
		}
	})
}

func TestDeployStartsAStoppedServerButNoSeed(t *testing.T) {
	withStacks(t, func(r stackRig) {
		byDefault := func(s *swarm.ServiceSpec) {
			s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure}
		}
		seeding := func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Args = []string{"seed"} }
		deploy := func() { r.submit(part("db", 1, corrected, byDefault), part("seed", 1, corrected, byDefault, seeding)) }

		deploy()
		r.end("s_db", 0)
		r.end("s_seed", 0)
		deploy()
		r.want("s_db.1=1")
	})
}

func TestSwarmModeWarnsOfAnImagesVolume(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		r.submit(resolved("db", 1, readAsSwarm))
		images.volumes, images.holders = []string{"/d"}, []string{r.task("s_db").NodeID}

		out := r.submit(resolved("db", 1, readAsSwarm))
		r.wantOneWarning(out.Warnings, "the VOLUME /d of s_db is lost")
		if !out.IsUnchanged {
			r.Errorf("got %+v, want no change", out)
		}

		asCache := func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelData] = cluster.DataAny }
		if out := r.submit(resolved("db", 1, readAsSwarm, asCache)); len(out.Warnings) > 0 {
			r.Errorf("a cache got the warnings %q, want none", out.Warnings)
		}
	})
}
