package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// startTimeout is how long a command waits for the tasks that get new data.
	startTimeout = 10 * time.Minute
	// steadyTime is how long a task must run before it counts, as in a service's update.
	steadyTime = 5 * time.Second
	// maxStartFailures allows for a task that needs another, which is starting too.
	maxStartFailures = 3
)

// awaitTasks waits until the slots that use a volume run again after its last move. It returns an error if they keep
// failing, or do not start in time.
func awaitTasks(ctx context.Context, cli command.Cli, volumeID string) error {
	began, announced := time.Now(), false
	var steadySince time.Time

	return watchVolumes(ctx, cli, volumeID, "start of the tasks", func(all []cluster.VolumeStatus) (bool, error) {
		if len(all) != 1 || len(all[0].UsedBy) == 0 || all[0].LastMove == nil {
			return true, nil
		}

		slots := daemon.Printable(strings.Join(all[0].UsedBy, ", "))
		if !announced {
			announced = true
			fmt.Fprintf(cli.Out(), "Waiting for %s to run.\n", slots)
		}

		switch slot, reason, failing := findIdleSlot(ctx, cli, all[0]); {
		case failing, slot != "" && time.Since(began) > startTimeout:
			service, _ := splitSlot(slot)
			return true, fmt.Errorf("the data is in place, but %s does not run: %s. See shoal service ps %s",
				daemon.Printable(slot), daemon.Printable(reason), daemon.Printable(service))
		case slot != "":
			steadySince = time.Time{}
		case steadySince.IsZero():
			steadySince = time.Now()
		case time.Since(steadySince) > steadyTime:
			fmt.Fprintf(cli.Out(), "Running again: %s.\n", slots)
			return true, nil
		}

		return false, nil
	})
}

// findIdleSlot returns the first of the volume's slots that does not run, or "", and what [judgeSlot] says of it.
func findIdleSlot(ctx context.Context, cli command.Cli, v cluster.VolumeStatus) (slot, reason string, failing bool) {
	for _, slot := range v.UsedBy {
		service, number := splitSlot(slot)
		options := client.TaskListOptions{Filters: make(client.Filters).Add("service", service)}
		list, err := cli.Client().TaskList(ctx, options)
		if err != nil {
			return slot, err.Error(), false
		}

		tasks := slices.DeleteFunc(list.Items, func(t swarm.Task) bool { return t.Slot != number })
		if reason, failing := judgeSlot(tasks, v.LastMove.Since); reason != "" {
			return slot, reason, failing
		}
	}

	return "", "", false
}

// splitSlot splits SERVICE.SLOT.
func splitSlot(slot string) (service string, number int) {
	dot := strings.LastIndex(slot, ".")
	number, _ = strconv.Atoi(slot[dot+1:]) // 0 matches no slot
	return slot[:max(dot, 0)], number
}

// judgeSlot returns why a slot with these tasks does not run, or "" if it does or need not. failing means that waiting
// is of no use, to judge by the tasks that have changed since the data arrived.
func judgeSlot(tasks []swarm.Task, arrived time.Time) (reason string, failing bool) {
	slices.SortFunc(tasks, func(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })

	failures, wanted := 0, false
	for _, t := range tasks {
		failed := t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected
		switch {
		case failed && t.Status.Timestamp.After(arrived):
			failures++
			reason = cmp.Or(t.Status.Err, string(t.Status.State))
		case t.DesiredState == swarm.TaskStateShutdown, t.DesiredState == swarm.TaskStateRemove:
		case t.Status.State == swarm.TaskStateRunning, t.Status.State == swarm.TaskStateComplete:
			return "", false
		default:
			wanted = true
			reason = cmp.Or(reason, t.Status.Err, "it is "+string(t.Status.State))
		}
	}

	if !wanted && failures == 0 {
		return "", false
	}

	return reason, failures >= maxStartFailures
}
