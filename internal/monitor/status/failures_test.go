package status

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestCountFailures(t *testing.T) {
	now := time.Unix(1e9, 0)
	// task returns one that was created some minutes ago and, unless it runs, ended a minute later.
	task := func(attempt uint64, age time.Duration, state swarm.TaskState) *cluster.Task {
		made := &cluster.Task{Attempt: attempt}
		made.CreatedAt, made.Status.State = now.Add(-age*time.Minute), state
		if made.Ended() {
			made.EndedAt = made.CreatedAt.Add(time.Minute)
		}
		return made
	}
	const runs, failed, exited = swarm.TaskStateRunning, swarm.TaskStateFailed, swarm.TaskStateComplete

	for name, c := range map[string]struct {
		tasks []*cluster.Task
		want  string
	}{
		"twice":           {[]*cluster.Task{task(0, 5, failed), task(1, 4, failed), task(2, 3, runs)}, "2 false"},
		"once long ago":   {[]*cluster.Task{task(0, 15, failed), task(1, 4, failed), task(2, 3, runs)}, "1 false"},
		"with code 0":     {[]*cluster.Task{task(0, 5, exited), task(1, 4, exited), task(2, 3, runs)}, "0 false"},
		"before a mend":   {[]*cluster.Task{task(0, 5, failed), task(1, 4, failed), task(0, 3, runs)}, "0 false"},
		"a history of 1":  {[]*cluster.Task{task(1, 4, failed), task(2, 3, runs)}, "2 false"},
		"beyond the list": {[]*cluster.Task{task(7, 5, failed), task(8, 4, failed), task(9, 3, runs)}, "3 true"},
	} {
		slices.SortFunc(c.tasks, NewestFirst)
		f := countSince(c.tasks, now.Add(-RecentTime), HasFailed)
		if got := fmt.Sprint(f.Count, f.AtLeast); got != c.want || (f.Last == nil) != (f.Count == 0) {
			t.Errorf("%s: got %+v, want %s", name, f, c.want)
		}
	}
}
