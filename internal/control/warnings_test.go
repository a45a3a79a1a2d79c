package control_test

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestPortLabelsWithoutEffectGetAWarning(t *testing.T) {
	for _, c := range []struct {
		level       int
		ports, want string
	}{
		{cluster.Level3, "81", ""},
		{cluster.Level3, "18", "label shoal.publish.address.18 names no published port of service web"},
		{cluster.Level1, "81",
			"label shoal.publish.address.81 may be ignored until all nodes are upgraded, such as edge1"},
	} {
		ctl, _ := newEdgeControl(t, c.level)
		web := spec("web", 1, port(80, 80), port(81, 81))
		web.Labels = map[string]string{cluster.LabelPublishAddress + "." + c.ports: "127.0.0.1"}

		created, err := ctl.CreateService(t.Context(), web, "", false)
		if got := strings.Join(created.Warnings, "\n"); err != nil || got != c.want {
			t.Errorf("got %q, %v; want %q", got, err, c.want)
		}
	}
}
