package deploy

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestHookNamesShowNoStoredValue(t *testing.T) {
	stored := make([]cluster.Variable, 3)
	stored[0].Name, stored[0].Value = "PASSWORD", "hunter2-hunter2"
	stored[1].Name, stored[1].Value = "URL", "postgres://app:hunter2-hunter2@db/app"
	stored[2].Name, stored[2].Value = "STEPS", "1"

	for command, want := range map[string]string{
		"migrate up 1":               "migrate up 1",
		"migrate -p hunter2-hunter2": "migrate -p ${PASSWORD}",
		// The swarm cuts this name off in the middle of the password.
		"migrate -database postgres://app:hunter2-hunter2@db/app up": "migrate -database ${URL} up",
	} {
		hook := cluster.Hook{Command: []string{command}}
		labels := map[string]string{cluster.LabelPreStart: cluster.FormatHooks([]cluster.Hook{hook})}
		spec := swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Labels: labels}}}

		got := newHookMask([]swarm.ServiceSpec{spec}, stored).hide("pre_start " + hook.String() + " failed")
		if want = "pre_start " + want + " failed"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
