package volume

import (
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
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// startTimeout is how long a command waits for the tasks that get new data.
	startTimeout = 10 * time.Minute
	// maxStartFailures allows for a task that needs another, which is starting too.
	maxStartFailures = 3
)

// awaitTasks waits until the slots that use a volume run again after its last move. It returns an error if they keep
// failing, or do not start in time.
func awaitTasks(ctx context.Context, cli command.Cli, volumeID string) error {
	began, announced := time.Now(), false
	now := daemon.ReadClock(ctx, cli.Client())

	return watchVolumes(ctx, cli, volumeID, "start of the tasks", func(all []cluster.VolumeStatus) (bool, error) {
		if len(all) != 1 || len(all[0].UsedBy) == 0 || all[0].LastMove == nil {
			return true, nil
		}

		all[0].UsedBy = slices.DeleteFunc(all[0].UsedBy, func(slot string) bool {
			s, err := inspectSlot(ctx, cli.Client(), slot)
			return err == nil && staysIdle(s) // findIdleSlot reports an error
		})
		if len(all[0].UsedBy) == 0 {
			return true, nil
		}

		slots := daemon.Printable(strings.Join(all[0].UsedBy, ", "))
		if !announced {
			announced = true
			if err := wakeSlots(ctx, cli, all[0].UsedBy); err != nil {
				return true, err
			}
			fmt.Fprintf(cli.Out(), "Waiting for %s to run.\n", slots)
		}

		switch slot, reason, failing := findIdleSlot(ctx, cli.Client(), all[0], now()); {
		case failing, slot != "" && time.Since(began) > startTimeout:
			service, _ := splitSlot(slot)
			return true, fmt.Errorf("the data is in place, but %s does not run: %s. See shoal service ps %s",
				daemon.Printable(slot), daemon.Printable(reason), daemon.Printable(service))
		case slot == "":
			fmt.Fprintf(cli.Out(), "Running again: %s.\n", slots)
			return true, nil
		}

		return false, nil
	})
}

// findIdleSlot returns the first of the volume's slots that does not run, or "", and what [judgeSlot] says of it.
func findIdleSlot(ctx context.Context, api client.APIClient, v cluster.VolumeStatus, now time.Time) (
	slot, reason string,
	failing bool,
) {
	for _, slot := range v.UsedBy {
		s, err := inspectSlot(ctx, api, slot)
		if err != nil {
			return slot, err.Error(), false
		}

		if reason, failing := judgeSlot(s, v.LastMove.Since, now); reason != "" {
			return slot, reason, failing
		}
	}

	return "", "", false
}

// staysIdle reports whether new data starts no task in a slot: it is a job's, or its task has run to completion.
func staysIdle(s status.Service) bool {
	hasCompleted := len(s.Tasks) > 0 && s.Tasks[0].Status.State == swarm.TaskStateComplete
	return cluster.IsJob(&s.Spec) || hasCompleted && !status.RestartsAlways(&s.Service)
}

// wakeSlots wakes the stacks of the slots that sleep, since only a start shows that their programs accept the data.
func wakeSlots(ctx context.Context, cli command.Cli, slots []string) error {
	for _, slot := range slots {
		s, err := inspectSlot(ctx, cli.Client(), slot)
		if err != nil || !cluster.MaySleep(&s.Spec) {
			continue // findIdleSlot reports an error
		}

		if err := daemon.WakeIfAsleep(ctx, cli, s.Spec.Labels[cluster.LabelStack]); err != nil {
			return fmt.Errorf("the data is in place, but %w", err)
		}
	}
	return nil
}

// inspectSlot returns the service of SERVICE.SLOT, with only that slot's tasks.
func inspectSlot(ctx context.Context, api client.APIClient, slot string) (status.Service, error) {
	service, number := splitSlot(slot)
	found, err := api.ServiceInspect(ctx, service, client.ServiceInspectOptions{})
	if err != nil {
		return status.Service{}, err
	}

	list, err := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", service)})
	if err != nil {
		return status.Service{}, err
	}
	return status.FromAPI(found.Service, list.Items).Slot(number), nil
}

// splitSlot splits SERVICE.SLOT.
func splitSlot(slot string) (service string, number int) {
	dot := strings.LastIndex(slot, ".")
	number, _ = strconv.Atoi(slot[dot+1:]) // 0 matches no slot
	return slot[:max(dot, 0)], number
}

// judgeSlot returns why a slot does not run, or "" if it does or need not. failing means that waiting is of no use, to
// judge by the tasks that have ended since the data arrived.
func judgeSlot(slot status.Service, arrived, now time.Time) (reason string, failing bool) {
	isNeeded := slices.ContainsFunc(slot.Tasks, func(t *cluster.Task) bool {
		return t.WantsToRun() || status.HasFailed(t) && t.EndedAt.After(arrived)
	})
	if !isNeeded || cluster.IsJob(&slot.Spec) {
		return "", false
	}

	v := status.Judge(slot, now, status.Patience{Since: arrived, Exits: maxStartFailures, CountsRejections: true})
	return v.Reason, v.State == status.Failed
}
