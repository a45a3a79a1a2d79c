package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/lab"
)

// testbed holds one side's lab hosts and an Engine API client for each. Each side numbers its hosts from 1.
type rig struct {
	lab     *lab.Lab
	base    int              // number of lab hosts before this side's first
	clients []*client.Client // clients[0] is for host 1
}

// newTestbeds brings up a lab with m.nodes hosts per side and sets up each side.
func newRigs(ctx context.Context, l *lab.Lab, sides []Side, m measurement) ([]*rig, error) {
	o := lab.Options{Nodes: m.nodes * len(sides), LogLevel: "warn", Daemons: map[int]string{}}
	for i, s := range sides {
		for n := 1; n <= m.nodes; n++ {
			o.Daemons[i*m.nodes+n] = s.Daemon
		}
	}

	if err := l.Up(ctx, o); err != nil {
		return nil, err
	}

	var rigs []*rig
	for i, s := range sides {
		r := &rig{lab: l, base: i * m.nodes}
		rigs = append(rigs, r)
		if err := r.fill(ctx, m); err != nil {
			return rigs, fmt.Errorf("%s: %w", s.Name, err)
		}
	}

	return rigs, nil
}

// setUp connects to the hosts, pulls the images and, if m has managers, forms a swarm.
func (r *rig) fill(ctx context.Context, m measurement) error {
	for n := 1; n <= m.nodes; n++ {
		c, err := r.newClient(n)
		if err != nil {
			return err
		}

		r.clients = append(r.clients, c)
		for _, image := range []string{helloImage, shellImage} {
			if err := pull(ctx, c, image); err != nil {
				return err
			}
		}
	}

	if m.managers == 0 {
		return nil
	}

	first := r.host(1).Addr
	if _, err := r.clients[0].SwarmInit(ctx, client.SwarmInitOptions{
		AdvertiseAddr: first,
		ListenAddr:    "0.0.0.0:2377",
	}); err != nil {
		return err
	}

	sw, err := r.clients[0].SwarmInspect(ctx, client.SwarmInspectOptions{})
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
		if _, err := r.clients[n-1].SwarmJoin(ctx, o); err != nil {
			return fmt.Errorf("%s joins: %w", r.host(n).Name, err)
		}
	}

	// Run a first service to verify that the nodes accept tasks.
	id, err := r.create(ctx, 1, "first", uint64(2*m.nodes))
	if err != nil {
		return err
	}
	if err := r.running(ctx, 1, id, 2*m.nodes, nil); err != nil {
		return err
	}

	return r.remove(ctx, id)
}

func (r *rig) host(n int) lab.Host { return r.lab.Host(r.base + n) }

// pullImage pulls an image from the lab's registry.
func pull(ctx context.Context, c *client.Client, image string) error {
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
func (r *rig) newClient(n int) (*client.Client, error) {
	return client.New(client.WithHost("unix://" + r.host(n).Socket))
}

func (r *rig) close() {
	for _, c := range r.clients {
		c.Close()
	}
}

// createService creates a service through host n and returns its ID.
func (r *rig) create(ctx context.Context, n int, name string, replicas uint64) (string, error) {
	return create(ctx, r.clients[n-1], name, replicas)
}

func create(ctx context.Context, c *client.Client, name string, replicas uint64) (string, error) {
	res, err := c.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: replicated(name, replicas)})
	return res.ID, err
}

func replicated(name string, replicas uint64) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: helloImage}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
	}
}

// waitRunning polls host via until count tasks of a service run on nodes that are not in lost.
func (r *rig) running(ctx context.Context, at int, service string, count int, lost map[string]bool) error {
	return r.runningOf(ctx, at, client.Filters{}.Add("service", service), count, lost)
}

// waitRunningFiltered is like waitRunning for the tasks that match f.
func (r *rig) runningOf(ctx context.Context, at int, f client.Filters, count int, lost map[string]bool) error {
	return poll(ctx, pace(count), func() error {
		res, err := r.clients[at-1].TaskList(ctx, client.TaskListOptions{Filters: f})
		if err != nil {
			return err
		}

		on := 0
		for _, t := range res.Items {
			if t.Status.State == swarm.TaskStateRunning && t.DesiredState == swarm.TaskStateRunning && !lost[t.NodeID] {
				on++
			}
		}

		if on != count {
			return fmt.Errorf("%d of %d tasks run", on, count)
		}

		return nil
	})
}

// removeService removes a service and waits until all its containers are gone.
func (r *rig) remove(ctx context.Context, service string) error {
	if _, err := r.clients[0].ServiceRemove(ctx, service, client.ServiceRemoveOptions{}); err != nil {
		return err
	}
	return r.emptied(ctx, "com.docker.swarm.service.id="+service)
}

// waitNoContainers waits until no host has a container with the label.
func (r *rig) emptied(ctx context.Context, label string) error {
	for i, c := range r.clients {
		err := poll(ctx, 20*time.Millisecond, func() error {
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
func (r *rig) nodeIs(ctx context.Context, at, n int, state swarm.NodeState) (string, error) {
	var id string
	err := poll(ctx, 20*time.Millisecond, func() error {
		res, err := r.clients[at-1].NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return err
		}

		for _, node := range res.Items {
			if node.Description.Hostname == r.host(n).Name {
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
func (r *rig) leader(ctx context.Context) (int, error) {
	leader := 0
	err := poll(ctx, 20*time.Millisecond, func() error {
		res, err := r.clients[0].NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return err
		}

		for _, node := range res.Items {
			if node.ManagerStatus != nil && node.ManagerStatus.Leader {
				_, err := fmt.Sscanf(node.Description.Hostname, "node%d", &leader)
				leader -= r.base
				return err
			}
		}

		return errors.New("no leader")
	})
	return leader, err
}

// pollInterval returns how often to poll that many tasks: often enough for two significant digits, but rarely enough
// not to disturb the measurement.
func pace(tasks int) time.Duration { return time.Duration(5+tasks) * time.Millisecond }

// poll calls cond until it returns nil. If ctx is done first, the error includes cond's last one.
func poll(ctx context.Context, every time.Duration, cond func() error) error {
	tick := time.NewTicker(every)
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

// clockTick is the unit of CPU time in /proc on all Linux architectures (proc_pid_stat(5)).
const clockTick = 10 * time.Millisecond

// daemonPIDs returns the PIDs of host n's daemon and of any containerd that it started.
func (r *rig) daemons(n int) ([]int, error) {
	pid, err := r.lab.DaemonPID(r.base + n)
	if err != nil {
		return nil, err
	}

	pids := []int{pid}
	children, err := childrenOf(pid)
	if err != nil {
		return nil, err
	}

	for _, f := range children {
		child, err := strconv.Atoi(f)
		if err != nil {
			return nil, err
		}

		name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", child))
		if strings.TrimSpace(string(name)) == "containerd" {
			pids = append(pids, child)
		}
	}

	return pids, nil
}

// childPIDs returns the children of all threads of a process.
func childrenOf(pid int) ([]string, error) {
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
func (r *rig) daemonCPU() (time.Duration, error) {
	var sum time.Duration
	for n := range r.clients {
		pids, err := r.daemons(n + 1)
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

// CPUTime returns the CPU time of a process, with a resolution of 10 ms.
func CPUTime(pid int) (sum time.Duration, err error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}

	_, after, _ := strings.Cut(string(data), ") ")
	f := strings.Fields(after)
	for _, i := range []int{11, 12} { // utime, stime
		ticks, err := strconv.Atoi(f[i])
		if err != nil {
			return 0, err
		}

		sum += time.Duration(ticks) * clockTick
	}

	return sum, nil
}

// daemonPSS returns the memory use of host n's daemons, in MB.
func (r *rig) daemonPSS(n int) (float64, error) {
	pids, err := r.daemons(n)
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
	v := field(fmt.Sprintf("/proc/%d/smaps_rollup", pid), "Pss")
	if _, err := fmt.Sscanf(v, "%f", &kb); err != nil {
		return 0, fmt.Errorf("memory of process %d: %q", pid, v)
	}
	return kb / 1024, nil
}
