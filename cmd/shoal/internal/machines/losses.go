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
)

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

func describeLosses(before, after map[string]swarm.ServiceStatus) (losses []string) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if s := after[name]; s.RunningTasks < min(before[name].RunningTasks, s.DesiredTasks) {
			losses = append(losses, fmt.Sprintf("%s is left with %d of %d tasks; see: shoal service explain %[1]s",
				name, s.RunningTasks, s.DesiredTasks))
		}
	}
	return losses
}

// countTasks returns the status of each service that is no job, by name.
func countTasks(ctx context.Context, api client.APIClient) (map[string]swarm.ServiceStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	list, err := api.ServiceList(ctx, client.ServiceListOptions{Status: true})
	counts := map[string]swarm.ServiceStatus{}
	for _, s := range list.Items {
		if s.JobStatus == nil && s.ServiceStatus != nil {
			counts[s.Spec.Name] = *s.ServiceStatus
		}
	}
	return counts, err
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
