package anywhere

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/lib/wait"
)

// sampleInterval is the time between two samples, over which CPU usage is averaged.
const sampleInterval = time.Second

// The labels of a task's container.
const (
	labelTaskName = "com.docker.swarm.task.name"
	labelService  = "com.docker.swarm.service.name"
)

// extendTop makes `top` without a container show the swarm's resource usage.
func extendTop(c *cobra.Command, dockerCLI command.Cli) {
	run := c.RunE
	c.Use = "top [OPTIONS] [CONTAINER [ps OPTIONS]]"
	c.Short = "Display a container's processes, or the swarm's resource usage"

	once := c.Flags().Bool("no-stream", false, "Without a container: print one result and exit")
	var format string
	daemon.AddFormatFlag(c, &format)
	c.Args = nil

	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) > 0 {
			return run(c, args)
		}
		if c.Flags().Changed("format") && !*once {
			return errors.New("--format requires --no-stream")
		}

		return runTop(c.Context(), dockerCLI, *once, format)
	}
}

// resourceUsage holds the current usage of a node, service or task. Its fields are visible to --format.
type resourceUsage struct {
	Name       string
	Node       string  `json:",omitempty"` // tasks only
	Containers int     // number of running containers
	CPU        float64 // percent of one CPU
	Memory     int64   // bytes, excluding reclaimable page cache
	Limit      int64   // memory limit in bytes; 0 for a service
	Received   int64   // network bytes since the containers started
	Sent       int64   // likewise

	// In a report from the metrics, these replace Received and Sent. Their unit is bytes per second.
	ReceiveRate, SendRate float64 `json:",omitempty"`
}

func (u *resourceUsage) add(o resourceUsage) {
	u.Containers++
	u.CPU += o.CPU
	u.Memory += o.Memory
	u.Received += o.Received
	u.Sent += o.Sent
	u.ReceiveRate += o.ReceiveRate
	u.SendRate += o.SendRate
}

// usageReport holds the three tables that `top` prints.
type usageReport struct {
	Nodes, Services, Tasks []resourceUsage
	// FromMetrics means that it has rates, and no nodes.
	FromMetrics bool `json:",omitempty"`
}

// sample holds a container's counters at one point in time.
type sample struct {
	labels map[string]string
	node   member
	at     time.Time
	cpu    uint64 // nanoseconds
	usage  resourceUsage
}

// measurer waits for the next report. It may return one beside an error that says what the report lacks.
type measurer func(context.Context) (*usageReport, error)

func runTop(ctx context.Context, dockerCLI command.Cli, once bool, format string) error {
	measure, err := chooseMeasurer(ctx, dockerCLI)
	if err != nil {
		return err
	}

	for {
		report, lacks := measure(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if report == nil {
			return lacks
		}

		if once {
			body, err := json.Marshal(report)
			if err == nil {
				err = daemon.Print(dockerCLI, format, body, report.write, report)
			}

			return errors.Join(err, lacks)
		}

		var screen bytes.Buffer
		if dockerCLI.Out().IsTerminal() {
			screen.WriteString("\x1b[H\x1b[2J") // clear the screen, as `stats` does
		}

		report.write(&screen)
		if lacks != nil {
			fmt.Fprintln(&screen, "\n"+lacks.Error())
		}

		if _, err := dockerCLI.Out().Write(screen.Bytes()); err != nil {
			return err
		}
	}
}

// chooseMeasurer returns a measurer that asks the nodes or, if that takes an admin, the manager's metrics.
func chooseMeasurer(ctx context.Context, dockerCLI command.Cli) (measurer, error) {
	nodes, err := listMembers(ctx, dockerCLI.Client())
	if err != nil {
		return nil, err
	}

	before, err := sampleAll(ctx, dockerCLI, nodes) // other errors are reported for the next sample
	if errdefs.IsPermissionDenied(err) {
		return measureByMetrics(dockerCLI), nil
	}

	warnDown(dockerCLI, nodes)
	return func(ctx context.Context) (*usageReport, error) {
		if err := wait.Sleep(ctx, sampleInterval); err != nil {
			return nil, err
		}

		nodes, err := listMembers(ctx, dockerCLI.Client())
		if err != nil {
			return nil, err
		}

		now, nodeErrs := sampleAll(ctx, dockerCLI, nodes)
		report := buildReport(nodes, before, now)
		before = now
		return &report, nodeErrs
	}, nil
}

// sampleAll samples every running container on the nodes. The result is keyed by container ID.
func sampleAll(ctx context.Context, dockerCLI command.Cli, nodes []member) (map[string]sample, error) {
	var mu sync.Mutex
	out := map[string]sample{}
	err := forEachNode(ctx, dockerCLI, nodes, func(ctx context.Context, m member, api client.APIClient) error {
		list, err := api.ContainerList(ctx, client.ContainerListOptions{})
		if err != nil {
			return err
		}

		var wg sync.WaitGroup
		sem := make(chan struct{}, maxConcurrentRequests)
		errs := make([]error, len(list.Items))
		for i, c := range list.Items {
			wg.Go(func() {
				sem <- struct{}{}
				defer func() { <-sem }()
				s, err := sampleContainer(ctx, api, c)
				if errdefs.IsNotFound(err) || errdefs.IsConflict(err) {
					return // the container has exited since it was listed
				}

				s.node = m
				errs[i] = err

				mu.Lock()
				defer mu.Unlock()
				out[c.ID] = s
			})
		}

		wg.Wait()
		return errors.Join(errs...)
	})
	return out, err
}

func sampleContainer(ctx context.Context, api client.APIClient, c container.Summary) (sample, error) {
	s := sample{labels: c.Labels}

	res, err := api.ContainerStats(ctx, c.ID, client.ContainerStatsOptions{})
	if err != nil {
		return s, err
	}
	defer res.Body.Close()

	var stats container.StatsResponse
	if err := json.NewDecoder(res.Body).Decode(&stats); err != nil {
		return s, err
	}

	s.at, s.cpu = stats.Read, stats.CPUStats.CPUUsage.TotalUsage
	reclaimable := stats.MemoryStats.Stats["inactive_file"] // cgroup v2
	if n, ok := stats.MemoryStats.Stats["total_inactive_file"]; ok {
		reclaimable = n
	}

	s.usage.Memory = int64(stats.MemoryStats.Usage - min(reclaimable, stats.MemoryStats.Usage))
	s.usage.Limit = int64(stats.MemoryStats.Limit)
	for _, n := range stats.Networks {
		s.usage.Received += int64(n.RxBytes)
		s.usage.Sent += int64(n.TxBytes)
	}

	return s, nil
}

// buildReport computes the usage between two samples and sums it by node and service.
func buildReport(list []member, before, now map[string]sample) usageReport {
	nodes, services := map[string]*resourceUsage{}, map[string]*resourceUsage{}
	for _, m := range list {
		if m.downState == "" {
			nodes[m.id] = &resourceUsage{Name: m.name, Limit: m.memory}
		}
	}

	report := usageReport{Tasks: []resourceUsage{}}
	for id, s := range now {
		u := s.usage
		if prev, ok := before[id]; ok && s.at.After(prev.at) && s.cpu >= prev.cpu {
			u.CPU = 100 * float64(s.cpu-prev.cpu) / float64(s.at.Sub(prev.at))
		}

		if n := nodes[s.node.id]; n != nil {
			n.add(u)
		}

		service, isTask := s.labels[labelService]
		if !isTask {
			continue
		}

		if services[service] == nil {
			services[service] = &resourceUsage{Name: service}
		}

		services[service].add(u)
		u.Name = s.labels[labelTaskName]
		u.Node = s.node.name
		u.Containers = 1
		report.Tasks = append(report.Tasks, u)
	}

	report.Nodes, report.Services = sortByName(nodes), sortByName(services)
	slices.SortFunc(report.Tasks, busiestFirst)
	return report
}

func sortByName(m map[string]*resourceUsage) []resourceUsage {
	out := []resourceUsage{}
	byName := func(a, b *resourceUsage) int { return strings.Compare(a.Name, b.Name) }
	for _, u := range slices.SortedFunc(maps.Values(m), byName) {
		out = append(out, *u)
	}

	return out
}

func busiestFirst(a, b resourceUsage) int {
	return cmp.Or(cmp.Compare(b.CPU, a.CPU), strings.Compare(a.Name, b.Name))
}

// write prints the report as tables.
func (r usageReport) write(w io.Writer) {
	tw := daemon.NewTable(w, 0)
	writeTable := func(head string, list []resourceUsage, secondColumn func(resourceUsage) string) {
		fmt.Fprintf(tw, "%s\tCPU %%\tMEM USAGE / LIMIT\tNET I/O\n", head)
		for _, u := range list {
			memory := units.BytesSize(float64(u.Memory))
			if u.Limit > 0 {
				memory += " / " + units.BytesSize(float64(u.Limit))
			}

			size := func(n float64) string { return units.HumanSizeWithPrecision(n, 3) }
			traffic := size(float64(u.Received)) + " / " + size(float64(u.Sent))
			if r.FromMetrics {
				traffic = size(u.ReceiveRate) + "/s / " + size(u.SendRate) + "/s"
			}

			fmt.Fprintf(tw, "%s\t%s\t%.2f%%\t%s\t%s\n", u.Name, secondColumn(u), u.CPU, memory, traffic)
		}

		tw.Flush()
	}

	count := func(u resourceUsage) string { return fmt.Sprint(u.Containers) }
	if !r.FromMetrics {
		writeTable("NODE\tCONTAINERS", r.Nodes, count)
		fmt.Fprintln(w)
	}
	writeTable("SERVICE\tTASKS", r.Services, count)
	fmt.Fprintln(w)
	writeTable("TASK\tNODE", r.Tasks, func(u resourceUsage) string { return u.Node })
}
