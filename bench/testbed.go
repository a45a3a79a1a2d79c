package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/lab"
)

// testbed holds one side's lab hosts and an Engine API client for each. Each side numbers its hosts from 1.
type testbed struct {
	lab     *lab.Lab
	side    Side
	base    int              // number of lab hosts before this side's first
	clients []*client.Client // clients[0] is for host 1
	others  []*testbed       // the other sides in the same lab

	needsRegistry bool // set by prepareDeploy
}

// newTestbeds brings up a lab with m.nodes hosts per side and sets up each side.
func newTestbeds(ctx context.Context, l *lab.Lab, sides []Side, m measurement, systemd bool) ([]*testbed, error) {
	o := lab.Options{
		Nodes:    m.nodes * len(sides),
		LogLevel: "warn",
		Systemd:  systemd,
		Daemons:  map[int]string{},
		Runtimes: map[int]string{},
	}
	for i, s := range sides {
		for n := 1; n <= m.nodes; n++ {
			o.Daemons[i*m.nodes+n] = s.Daemon
			o.Runtimes[i*m.nodes+n] = s.Runtime
		}
	}

	if err := l.Up(ctx, o); err != nil {
		return nil, err
	}

	var testbeds []*testbed
	for i, s := range sides {
		tb := &testbed{lab: l, side: s, base: i * m.nodes}
		testbeds = append(testbeds, tb)
		if err := tb.setUp(ctx, m); err != nil {
			return testbeds, fmt.Errorf("%s: %w", s.Name, err)
		}
	}

	for i, tb := range testbeds {
		tb.others = slices.Concat(testbeds[:i], testbeds[i+1:])
	}

	return testbeds, nil
}

// setUp connects to the hosts, pulls the images and, if m has managers, forms a swarm.
func (tb *testbed) setUp(ctx context.Context, m measurement) error {
	for n := 1; n <= m.nodes; n++ {
		c, err := tb.newClient(n)
		if err != nil {
			return err
		}

		tb.clients = append(tb.clients, c)
		for _, image := range []string{helloImage, shellImage} {
			if err := pullImage(ctx, c, image); err != nil {
				return err
			}
		}
	}

	if m.managers == 0 || tb.side.Kind != Orchestrator {
		return nil
	}

	first := tb.host(1).Addr
	if _, err := tb.clients[0].SwarmInit(ctx, client.SwarmInitOptions{
		AdvertiseAddr: first,
		ListenAddr:    "0.0.0.0:2377",
	}); err != nil {
		return err
	}

	sw, err := tb.clients[0].SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return err
	}

	for n := 2; n <= m.nodes; n++ {
		token := sw.Swarm.JoinTokens.Worker
		if n <= m.managers {
			token = sw.Swarm.JoinTokens.Manager
		}

		o := client.SwarmJoinOptions{
			JoinToken:   token,
			RemoteAddrs: []string{first + ":2377"},
			ListenAddr:  "0.0.0.0:2377",
		}
		if _, err := tb.clients[n-1].SwarmJoin(ctx, o); err != nil {
			return fmt.Errorf("%s joins: %w", tb.host(n).Name, err)
		}
	}

	// Run a first service to verify that the nodes accept tasks.
	id, err := tb.createService(ctx, 1, "first", uint64(2*m.nodes))
	if err != nil {
		return err
	}
	if err := tb.waitRunning(ctx, 1, id, 2*m.nodes, nil); err != nil {
		return err
	}

	return tb.removeService(ctx, id, 2*m.nodes)
}

func (tb *testbed) host(n int) lab.Host { return tb.lab.Host(tb.base + n) }

// pullImage pulls an image from the lab's registry.
func pullImage(ctx context.Context, c *client.Client, image string) error {
	p, err := c.ImagePull(ctx, image, client.ImagePullOptions{})
	if err != nil {
		return fmt.Errorf("pull %s: %w", image, err)
	}
	if err := p.Wait(ctx); err != nil {
		return fmt.Errorf("pull %s: %w", image, err)
	}
	return nil
}

// newClient returns a client for host n with its own connection pool.
func (tb *testbed) newClient(n int) (*client.Client, error) {
	return client.New(client.WithHost("unix://" + tb.host(n).Socket))
}

func (tb *testbed) close() {
	for _, c := range tb.clients {
		c.Close()
	}
}

// createService creates a service through host n and returns its ID.
func (tb *testbed) createService(ctx context.Context, n int, name string, replicas uint64) (string, error) {
	return createReplicated(ctx, tb.clients[n-1], name, replicas)
}

func createReplicated(ctx context.Context, c *client.Client, name string, replicas uint64) (string, error) {
	res, err := c.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: replicatedSpec(name, replicas)})
	return res.ID, err
}

func replicatedSpec(name string, replicas uint64) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: helloImage}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
	}
}

// waitRunning polls host via until count tasks of a service run on nodes that are not in lost.
func (tb *testbed) waitRunning(ctx context.Context, via int, service string, count int, lost map[string]bool) error {
	return tb.waitRunningFiltered(ctx, via, client.Filters{}.Add("service", service), count, lost)
}

// waitRunningFiltered polls host via until count tasks that match f run on nodes that are not in lost.
func (tb *testbed) waitRunningFiltered(
	ctx context.Context,
	via int,
	f client.Filters,
	count int,
	lost map[string]bool,
) error {
	return poll(ctx, pollInterval(count), func() error {
		res, err := tb.clients[via-1].TaskList(ctx, client.TaskListOptions{Filters: f})
		if err != nil {
			return err
		}

		running := 0
		for _, t := range res.Items {
			if t.Status.State == swarm.TaskStateRunning && t.DesiredState == swarm.TaskStateRunning && !lost[t.NodeID] {
				running++
			}
		}

		if running != count {
			return fmt.Errorf("%d of %d tasks run", running, count)
		}

		return nil
	})
}

// removeService removes a service of that many tasks and waits until all its containers are gone.
func (tb *testbed) removeService(ctx context.Context, service string, tasks int) error {
	if _, err := tb.clients[0].ServiceRemove(ctx, service, client.ServiceRemoveOptions{}); err != nil {
		return err
	}
	return tb.waitNoContainers(ctx, "com.docker.swarm.service.id="+service, tasks)
}

// waitNoContainers waits until no host has any of the count containers with the label.
func (tb *testbed) waitNoContainers(ctx context.Context, label string, count int) error {
	for i, c := range tb.clients {
		err := poll(ctx, pollInterval(count), func() error {
			res, err := c.ContainerList(ctx, client.ContainerListOptions{
				All:     true,
				Filters: client.Filters{}.Add("label", label),
			})
			if err == nil && len(res.Items) > 0 {
				err = fmt.Errorf("%d containers are left on node%d", len(res.Items), i+1)
			}

			return err
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// waitNodeState polls host via until the node of host n has the given state, and returns the node's ID.
func (tb *testbed) waitNodeState(ctx context.Context, via, n int, state swarm.NodeState) (string, error) {
	var id string
	err := poll(ctx, 20*time.Millisecond, func() error {
		res, err := tb.clients[via-1].NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return err
		}

		for _, node := range res.Items {
			if node.Description.Hostname == tb.host(n).Name {
				id = node.ID
				if node.Status.State == state {
					return nil
				}

				return fmt.Errorf("node%d is %s", n, node.Status.State)
			}
		}

		return fmt.Errorf("there is no node%d", n)
	})
	return id, err
}

// findLeader returns the host number of the Raft leader.
func (tb *testbed) findLeader(ctx context.Context) (int, error) {
	leader := 0
	err := poll(ctx, 20*time.Millisecond, func() error {
		res, err := tb.clients[0].NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return err
		}

		for _, node := range res.Items {
			if node.ManagerStatus != nil && node.ManagerStatus.Leader {
				_, err := fmt.Sscanf(node.Description.Hostname, "node%d", &leader)
				leader -= tb.base
				return err
			}
		}

		return errors.New("no leader")
	})
	return leader, err
}

// pollInterval returns how often to poll that many tasks: often enough for two significant digits, but rarely enough
// not to disturb the measurement.
func pollInterval(tasks int) time.Duration { return time.Duration(5+tasks) * time.Millisecond }

// poll calls cond until it returns nil. If ctx is done first, the error includes cond's last one.
func poll(ctx context.Context, interval time.Duration, cond func() error) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()

	var last error
	for {
		err := cond()
		if err == nil {
			return nil
		}

		if ctx.Err() == nil {
			last = err
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), last)
		case <-tick.C:
		}
	}
}

// daemonPIDs returns the PIDs of host n's daemon and of any containerd that it started.
func (tb *testbed) daemonPIDs(n int) ([]int, error) {
	if tb.host(n).HasSystemd() {
		return findDaemonsInUnits(tb.host(n))
	}

	pid, err := tb.lab.DaemonPID(tb.base + n)
	if err != nil {
		return nil, err
	}

	pids := []int{pid}
	children, err := childPIDs(pid)
	if err != nil {
		return nil, err
	}

	for _, f := range children {
		child, err := strconv.Atoi(f)
		if err != nil {
			return nil, err
		}

		if readProcessName(child) == "containerd" {
			pids = append(pids, child)
		}
	}

	return pids, nil
}

var daemonsByUnit = map[string]string{
	"shoal":      "shoald",
	"docker":     "dockerd",
	"containerd": "containerd",
	"podman":     "podman",
}

// findDaemonsInUnits returns the PIDs of the daemons on a host with systemd. Their units also hold the shims.
func findDaemonsInUnits(h lab.Host) ([]int, error) {
	var daemons []int
	for unit, program := range daemonsByUnit {
		pids, err := h.UnitPIDs(unit + ".service")
		if err != nil {
			return nil, err
		}

		isDaemon := func(pid int) bool { return readProcessName(pid) == program }
		if i := slices.IndexFunc(pids, isDaemon); i >= 0 {
			daemons = append(daemons, pids[i])
		}
	}

	if len(daemons) == 0 {
		return nil, fmt.Errorf("no daemon runs on %s", h.Name)
	}
	return daemons, nil
}

func readProcessName(pid int) string { return procField(fmt.Sprintf("/proc/%d/status", pid), "Name") }

// childPIDs returns the children of all threads of a process.
func childPIDs(pid int) ([]string, error) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	if err != nil {
		return nil, err
	}

	var all []string
	for _, t := range threads {
		data, err := os.ReadFile(t)
		if err != nil {
			continue // the thread has exited
		}

		all = append(all, strings.Fields(string(data))...)
	}

	return all, nil
}

// daemonCPU returns the total CPU time of the side's daemons.
func (tb *testbed) daemonCPU() (time.Duration, error) {
	var sum time.Duration
	for n := range tb.clients {
		pids, err := tb.daemonPIDs(n + 1)
		if err != nil {
			return 0, err
		}

		for _, pid := range pids {
			used, err := CPUTime(pid)
			if err != nil {
				return 0, err
			}

			sum += used
		}
	}

	return sum, nil
}

// CPUTime returns the CPU time of a process, without that of its children.
func CPUTime(pid int) (time.Duration, error) {
	clock := int32(^pid<<3 | 2) // what clock_getcpuclockid(3) returns on Linux
	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}

	return time.Duration(used.Nano()), nil
}

// daemonPSS returns the memory use of host n's daemons, in MB.
func (tb *testbed) daemonPSS(n int) (float64, error) {
	pids, err := tb.daemonPIDs(n)
	if err != nil {
		return 0, err
	}

	var sum float64
	for _, pid := range pids {
		mb, err := PSS(pid)
		if err != nil {
			return 0, err
		}

		sum += mb
	}

	return sum, nil
}

// machineCPU returns the CPU time of the whole machine: daemons, shims, runc, containers and the benchmark. Inside a
// cgroup namespace it covers only that cgroup, which excludes unrelated load.
func machineCPU() (time.Duration, error) {
	for _, dir := range []string{"cpuacct", "cpu,cpuacct"} { // cgroup v1 counts in nanoseconds
		if data, err := os.ReadFile(filepath.Join("/sys/fs/cgroup", dir, "cpuacct.usage")); err == nil {
			ns, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
			return time.Duration(ns), err
		}
	}

	data, err := os.ReadFile("/sys/fs/cgroup/cpu.stat") // v2: "usage_usec 123" is the first line
	if err != nil {
		return 0, err
	}

	var us int64
	_, err = fmt.Sscanf(string(data), "usage_usec %d", &us)
	return time.Duration(us) * time.Microsecond, err
}

// PSS returns the proportional set size of a process, in MB.
func PSS(pid int) (float64, error) {
	var kb float64
	v := procField(fmt.Sprintf("/proc/%d/smaps_rollup", pid), "Pss")
	if _, err := fmt.Sscanf(v, "%f", &kb); err != nil {
		return 0, fmt.Errorf("memory of process %d: %q", pid, v)
	}
	return kb / 1024, nil
}
