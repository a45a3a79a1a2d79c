package dryrun

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestChangesOfCanariesAreShown(t *testing.T) {
	scale := func(s *cluster.Service) { s.Spec.Mode.Replicated.Replicas = new(uint64(2)) }
	for want, change := range map[string]func(*cluster.Service){
		"promote: ":                            func(s *cluster.Service) { s.Canary.Promotion = "promoted by hand" },
		"update: Its canaries would go on":     scale,
		"update: Its canaries would be remove": func(s *cluster.Service) { scale(s); s.Canary = nil },
		"update: 1 canary runs first, for 5m": func(s *cluster.Service) {
			s.Spec.TaskTemplate.ContainerSpec.Image, s.Canary = "hello:2", &cluster.Canary{}
		},
	} {
		s := plantest.New(t)
		s.Service("web", 1, func(web *cluster.Service) {
			web.Spec.Labels = map[string]string{cluster.LabelCanary: "1"}
			web.PreviousSpec, web.Canary = new(web.Spec), &cluster.Canary{StartedAt: s.Now, Tasks: 1}
		})
		before := s.Store.Snapshot()
		plantest.Change(s, "web", change)

		changes, err := comparison{before, s.Store.Snapshot(), byComposeKeys, nil}.diffServices()
		if err != nil || len(changes) != 1 {
			t.Fatalf("got %+v and %v, want one change", changes, err)
		}

		got := fmt.Sprint(changes[0].Action, ": ", strings.Join(changes[0].Notes, " "))
		if !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
