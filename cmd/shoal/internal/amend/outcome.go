package amend

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

// warnOfOutcome prints a warning for each changed service that is in trouble after its wait. Docker's wait also
// succeeds for an update that was rolled back or went on despite failures, and scripts count on its exit code.
func (c *Cli) warnOfOutcome(cmd *cobra.Command, serviceIDs []string) {
	if detach, _ := cmd.Flags().GetBool("detach"); detach {
		return
	}

	askedForRollback, _ := cmd.Flags().GetBool("rollback")
	for _, id := range serviceIDs {
		problem, err := fetchOutcome(cmd.Context(), c.Cli.Client(), id, askedForRollback || cmd.Name() == "rollback")
		if err != nil {
			problem = fmt.Sprintf("the state of service %s is unknown: %s", id, err)
		}
		if problem != "" {
			warn(c.Cli, []string{problem})
		}
	}
}

func fetchOutcome(ctx context.Context, api client.APIClient, id string, askedForRollback bool) (string, error) {
	found, err := api.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	s := &found.Service
	if err != nil || s.JobStatus != nil || s.UpdateStatus == nil { // the wait has watched these tasks itself
		return "", err
	}

	tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID)})
	return describeOutcome(s, tasks.Items, askedForRollback), err
}

// describeOutcome returns what a service's finished update has not achieved, or "".
func describeOutcome(s *swarm.Service, tasks []swarm.Task, askedForRollback bool) string {
	started := cmp.Or(s.UpdateStatus.StartedAt, &s.UpdatedAt)
	failed, waiting := status.FromAPI(*s, tasks).FindMissing(*started)

	name := s.Spec.Name
	rollbackStates := []swarm.UpdateState{swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted}
	switch {
	case slices.Contains(rollbackStates, s.UpdateStatus.State) && !askedForRollback:
		return fmt.Sprintf("the update of %s failed and was rolled back; see: shoal service ps %[1]s", name)
	case len(failed) > 0:
		return fmt.Sprintf("%s of %s failed: %s", text.Count(len(failed), "new task"), name, failed[0].Status.Err)
	case len(waiting) > 0:
		first := waiting[0].Status
		return fmt.Sprintf("%s lacks %s: %s",
			name, text.Count(len(waiting), "task"), cmp.Or(first.Err, string(first.State)))
	}

	return ""
}
