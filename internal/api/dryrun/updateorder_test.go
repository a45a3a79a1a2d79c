package dryrun

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestPlanNamesTheVolumeThatForcesStopFirst(t *testing.T) {
	for name, change := range map[string]func(*swarm.ServiceSpec){
		"only the VOLUME": func(*swarm.ServiceSpec) {},
		"no route":        func(s *swarm.ServiceSpec) { delete(s.Labels, "shoal.http") },
		"overlap":         func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelOverlap] = "true" },
		"explicit order":  func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{Order: "stop-first"} },
		"a named volume too": func(s *swarm.ServiceSpec) {
			c := s.TaskTemplate.ContainerSpec
			c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/data"})
		},
	} {
		s := plantest.New(t)
		before := s.Store.Snapshot()
		s.Service("web", 1, func(web *cluster.Service) {
			web.Spec.UpdateConfig = nil
			web.Spec.Labels = map[string]string{
				"shoal.http":            "www.example.test",
				cluster.LabelCompatMode: "compose",
			}
			c := web.Spec.TaskTemplate.ContainerSpec
			c.Mounts = cluster.WithSlotVolumes(web.Spec.Name, "shop", c, []string{"/www"})
			change(&web.Spec)
		})

		changes, err := comparison{before: before, after: s.Store.Snapshot()}.diffServices()
		hasNote := strings.Contains(fmt.Sprint(changes), "VOLUME or the anonymous volume at /www")
		if want := name == "only the VOLUME"; err != nil || hasNote != want {
			t.Errorf("%s: got %v, %v; want the note: %v", name, changes, err, want)
		}
	}
}
