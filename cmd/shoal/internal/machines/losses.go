package machines

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/retire"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

// taskCount is how a service stands at one moment.
type taskCount struct {
	swarm.ServiceStatus
	verdict shoalapi.Verdict
}

// watchForLosses counts the tasks of the services. The function that it returns warns of those that have
// lost some since, such as tasks that are never restarted.
func watchForLosses(ctx context.Context, api client.APIClient) (warn func(io.Writer)) {
	before, errBefore := countTasks(ctx, api)
	return func(w io.Writer) {
		after, err := countTasks(ctx, api)
		if errBefore != nil || err != nil {
			fmt.Fprintln(w, "WARNING: the services were not checked; see: shoal service ls")
			return
		}

		for _, loss := range describeLosses(before, after) {
			fmt.Fprintln(w, "WARNING:", loss)
		}
	}
}

// describeLosses names the services that are worse off than before.
func describeLosses(before, after map[string]taskCount) (losses []string) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if loss := describeLoss(before[name], after[name]); loss != "" {
			losses = append(losses, fmt.Sprintf("%s %s; see: shoal service explain %[1]s", name, loss))
		}
	}
	return losses
}

func describeLoss(before, after taskCount) string {
	isMeantToRun := after.verdict.Intent.Effects().Nodes == intent.NodesAwaitRun
	switch {
	case before.verdict.Rule == status.RuleRestarts: // its count is a matter of the moment
	case !isMeantToRun && after.verdict.Intent.Trouble != "" && before.verdict.Intent.Trouble == "":
		return "cannot start again: " + after.verdict.Intent.Trouble
	case isMeantToRun && after.RunningTasks < min(before.RunningTasks, after.DesiredTasks):
		return fmt.Sprintf("is left with %d of %d tasks", after.RunningTasks, after.DesiredTasks)
	}
	return ""
}

// countTasks returns the count of each service that is no job, by name.
func countTasks(ctx context.Context, api client.APIClient) (map[string]taskCount, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	list, err := api.ServiceList(ctx, client.ServiceListOptions{Status: true})
	if err != nil {
		return nil, err
	}

	verdicts, err := retire.FetchVerdicts(ctx, api)
	if err != nil {
		return nil, err
	}

	counts := map[string]taskCount{}
	for _, s := range list.Items {
		if s.JobStatus == nil && s.ServiceStatus != nil {
			counts[s.Spec.Name] = taskCount{*s.ServiceStatus, verdicts[s.ID]}
		}
	}
	return counts, nil
}

// warnOfAbsent names the nodes that a count of managers and workers includes although they take no part.
func warnOfAbsent(w io.Writer, nodes []swarm.Node) {
	absent := slices.DeleteFunc(slices.Clone(nodes), func(n swarm.Node) bool {
		return isReady(n) && (!isManager(n) || isReachable(n))
	})
	if len(absent) > 0 {
		fmt.Fprintf(w, "WARNING: that counts nodes that are not ready: %s\n", strings.Join(nodeNames(absent), ", "))
	}
}
