package stepwise

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
)

func TestAPostponedServiceStaysAheadOfItsDependents(t *testing.T) {
	specs := make([]swarm.ServiceSpec, 3)
	for i, name := range []string{"db", "api", "web"} {
		specs[i].Name = name
	}
	specs[1].Labels = map[string]string{"shoal.depends-on": "db"}

	var sent []string
	err := sendInOrder(specs, func(i int) error {
		sent = append(sent, specs[i].Name)
		if len(sent) == 1 {
			return errdefs.ErrConflict
		}
		return nil
	})

	if got, want := strings.Join(sent, " "), "db web db api"; got != want || err != nil {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
