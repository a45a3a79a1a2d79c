package control_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

func TestPortLabelsWithoutEffectGetAWarning(t *testing.T) {
	for _, c := range []struct {
		ports, want string
	}{
		{"81", ""},
		{"18", "label shoal.publish.address.18 names no published port of service web"},
	} {
		ctl, _ := newEdgeControl(t)
		web := spec("web", 1, port(80, 80), port(81, 81))
		web.Labels = map[string]string{cluster.LabelPublishAddress + "." + c.ports: "127.0.0.1"}

		created, err := ctl.CreateService(t.Context(), web, control.UpdateOptions{})
		if got := strings.Join(created.Warnings, "\n"); err != nil || got != c.want {
			t.Errorf("got %q, %v; want %q", got, err, c.want)
		}
	}
}

func TestRisksToDataGetAWarning(t *testing.T) {
	for want, change := range map[string]func(*swarm.ServiceSpec){
		"db is updated stop-first, not start-first": func(s *swarm.ServiceSpec) {
			s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		},
		"two tasks of db write to data at once": func(s *swarm.ServiceSpec) {
			s.Labels[cluster.LabelOverlap] = "true"
			s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		},
		"autoscaling db starts tasks with an empty volume": func(s *swarm.ServiceSpec) {
			s.Labels[cluster.LabelScaleMax], s.Labels["shoal.autoscale.cpu"] = "3", "50"
			s.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 1e9}}
		},
	} {
		ctl, _ := newEdgeControl(t)
		db := specWithVolume("db", "data", nil)
		db.Labels = map[string]string{cluster.LabelData: cluster.DataFollow}
		change(&db)

		created, err := ctl.CreateService(t.Context(), db, control.UpdateOptions{})
		if err != nil || !strings.Contains(strings.Join(created.Warnings, "\n"), want) {
			t.Errorf("got %v, %v; want the warning %q", created, err, want)
		}
	}
}
