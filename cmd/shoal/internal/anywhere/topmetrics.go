package anywhere

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
)

// metricsQuery asks for the last few measurements, as one point.
const metricsQuery = shoalapi.PathMetrics + "?of=tasks&since=30s&points=1&measure=cpu,memory,received,sent"

// measureByMetrics returns a measurer of the tasks that the user sees.
func measureByMetrics(dockerCLI command.Cli) measurer {
	var pause time.Duration
	return func(ctx context.Context) (*usageReport, error) {
		if err := wait.Sleep(ctx, pause); err != nil {
			return nil, err
		}
		pause = usage.Interval

		filters := client.Filters{}.Add("desired-state", string(swarm.TaskStateRunning))
		tasks, err := dockerCLI.Client().TaskList(ctx, client.TaskListOptions{Filters: filters})
		if err != nil {
			return nil, err
		}

		var result usage.Result
		_, err = daemon.GetJSON(ctx, dockerCLI, metricsQuery, &result)
		if err != nil {
			return nil, err
		}

		return reportMetrics(tasks.Items, result)
	}
}

// reportMetrics returns the usage of the tasks that run, and an error if some of them are missing.
func reportMetrics(tasks []swarm.Task, result usage.Result) (*usageReport, error) {
	measured := map[string]usage.Series{}
	for _, s := range result.Series {
		measured[s.ID] = s
	}

	report := &usageReport{Nodes: []resourceUsage{}, Tasks: []resourceUsage{}, FromMetrics: true}
	services, missing := map[string]*resourceUsage{}, 0
	for _, t := range tasks {
		s, ok := measured[t.ID]
		if t.Status.State != swarm.TaskStateRunning {
			continue
		}
		if !ok {
			missing++
			continue
		}

		u := usageOf(t, s)
		if services[s.Service] == nil {
			services[s.Service] = &resourceUsage{Name: s.Service}
		}
		services[s.Service].add(u)
		report.Tasks = append(report.Tasks, u)
	}

	report.Services = sortByName(services)
	slices.SortFunc(report.Tasks, busiestFirst)
	if missing == 0 {
		return report, nil
	}

	lacks := []error{fmt.Errorf("no measurement of %s: a task's first takes up to 20 s", text.Count(missing, "task"))}
	for _, m := range result.Missing {
		lacks = append(lacks, fmt.Errorf("node %s: %s", m.Node, m.Why))
	}
	return report, errors.Join(lacks...)
}

func usageOf(t swarm.Task, s usage.Series) resourceUsage {
	mean := func(m usage.Measure) float64 {
		if v := s.Summary[m]; v.Known() {
			return float64(v)
		}
		return 0
	}

	u := resourceUsage{
		Name:        s.Name,
		Node:        s.Node,
		Containers:  1,
		CPU:         100 * mean(usage.CPU),
		Memory:      int64(mean(usage.Memory)),
		ReceiveRate: mean(usage.Received),
		SendRate:    mean(usage.Sent),
	}
	if r := t.Spec.Resources; r != nil && r.Limits != nil {
		u.Limit = r.Limits.MemoryBytes
	}
	return u
}
