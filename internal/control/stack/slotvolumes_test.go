package stack_test

import (
	"context"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

// volumeRegistry gives the images from v:100 to v:109 the VOLUME /var/db.
type volumeRegistry struct{ control.Registries }

func (volumeRegistry) DeclaredVolumes(_ context.Context, image string, _ *registry.AuthConfig) ([]string, error) {
	if ok, _ := path.Match("v:10?", image); ok {
		return []string{"/var/db/"}, nil
	}
	return nil, nil
}

func TestWhoGetsSlotVolumes(t *testing.T) {
	const ofImage = "s_db.{{.Task.Slot}}.var.db"
	with := func(m mount.Mount) specOption {
		return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m} }
	}

	for name, c := range map[string]struct {
		option specOption
		want   []string
	}{
		"an image's":    {func(*swarm.ServiceSpec) {}, []string{ofImage}},
		"anonymous":     {mounting(""), []string{"s_db.{{.Task.Slot}}.d", ofImage}},
		"replaced":      {with(mount.Mount{Type: mount.TypeTmpfs, Target: "/var/db"}), []string{""}},
		"with canaries": {tried, []string{ofImage}},
		"a cache":       {func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelData] = cluster.DataAny }, nil},
		"a job":         {asJob, nil},
		"as in Swarm":   {readAsSwarm, nil},
	} {
		withStacks(t, func(r stackRig) {
			r.submit(part("db", 100, c.option))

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
			out := r.submit(part("db", 100, func(s *swarm.ServiceSpec) {
				c := s.TaskTemplate.ContainerSpec
				for i, target := range strings.Fields(targets) {
					c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: "data"[i:], Target: target})
				}
			}))

			if got := strings.Join(warningsOf(out.Findings), "\n"); strings.Contains(got, warning) != want {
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
			r.submit(part("db", first, inside))
			out := r.submit(part("db", 101, inside))
			if got := strings.Join(warningsOf(out.Findings), "\n"); strings.Contains(got, warning) != want {
				r.Errorf("after version %d: got %q, want a warning: %v", first, got, want)
			}
		})
	}
}

// No spec of 0.3 names the VOLUME of an image, so only the task's node has that data.
func TestAnEarlierStackKeepsItsTasksOnTheirNode(t *testing.T) {
	withStacks(t, func(r stackRig) {
		earlier := labeled(cluster.LabelEarlierRules, "true")
		r.submit(part("db", 1, earlier))
		first := r.task("s_db")

		r.Node("empty") // which would otherwise be as good
		for version := 2; version <= 6; version++ {
			r.submit(part("db", version, earlier))
			if next := r.task("s_db"); next.NodeID != first.NodeID || !next.KeepsData {
				r.Fatalf("got %+v, want a task on %s that keeps its data", next, first.NodeID)
			}
		}
	})
}

func TestSlotVolumeIsNotLeftBehind(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, mounting("")))
		r.wantRefusal(r.Context(), stackOf(part("db", 1, mounting("named"))), "`name: s_db.1.d`")
		r.wantRefusal(r.Context(), stackOf(part("pg", 1, mounting(""))), "`name: s_db.1.d`")

		home := r.task("s_db").NodeID
		r.submit(part("pg", 1, mounting("s_db.1.d")))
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
		deploy := func() { r.submit(part("db", 1, byDefault), part("seed", 1, byDefault, seeding)) }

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
		r.wantOneWarning(warningsOf(out.Findings), "the VOLUME /d of s_db is lost")
		if !out.IsUnchanged {
			r.Errorf("got %+v, want no change", out)
		}

		asCache := func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelData] = cluster.DataAny }
		if out := r.submit(resolved("db", 1, readAsSwarm, asCache)); len(warningsOf(out.Findings)) > 0 {
			r.Errorf("a cache got the warnings %q, want none", warningsOf(out.Findings))
		}
	})
}
