package scale

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/node/config"
)

// HollowOptions configures the benchmark with hollow nodes, which are simulated workers that run no containers.
type HollowOptions struct {
	Nodes, Services, Tasks int // Tasks is the total over all services
	// Runs is the number of times each request is timed.
	Runs int
	// Profile is the directory for the manager's heap and CPU profiles, or "" for none.
	Profile string
	Out     io.Writer
}

// hollowAddr is the manager's address. It exists only in the benchmark's network namespace.
const hollowAddr = "198.18.0.1"

// hollowManager controls a manager that runs as a child process.
type hollowManager struct {
	dir    string
	cmd    *exec.Cmd
	client *http.Client
	nodes  []*hollowNode
}

// Hollow measures a single manager with hollow nodes, before and after a restart. The manager is a complete shoald,
// so the caller must be root and have its own network and mount namespaces.
func Hollow(ctx context.Context, o HollowOptions, r *bench.Report) (err error) {
	for _, args := range [][]string{
		{"link", "set", "lo", "up"}, {"addr", "add", hollowAddr + "/32", "dev", "lo"},
	} {
		if out, err := exec.CommandContext(ctx, "ip", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %v: %w: %s", args, err, out)
		}
	}

	dir, err := os.MkdirTemp("", "hollow-")
	if err != nil {
		return err
	}

	m := &hollowManager{dir: dir, client: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", filepath.Join(dir, "s"))
		},
		MaxIdleConnsPerHost: 64,
	}}}
	defer func() { err = errors.Join(err, m.stop(), os.RemoveAll(dir)) }()

	if err := m.start(ctx, o.Profile); err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	if err := m.populate(ctx, o, r); err != nil {
		return err
	}
	if err := m.measureIdle(ctx, o, r, "after the start"); err != nil {
		return err
	}
	if err := m.measurePropagation(ctx, o, r); err != nil {
		return err
	}
	if err := m.stop(); err != nil {
		return err
	}

	began := time.Now()
	if err := m.start(ctx, o.Profile); err != nil {
		return err
	}

	r.Add(o.side(), "restart until services are listed", "s", time.Since(began).Seconds())
	used, err := bench.CPUTime(m.cmd.Process.Pid)
	if err != nil {
		return err
	}

	r.Add(o.side(), "restart until services are listed, CPU", "s", used.Seconds())
	if err := m.waitReady(ctx, o.Nodes); err != nil {
		return err
	}

	r.Add(o.side(), "restart until every node is ready", "s", time.Since(began).Seconds())
	return m.measureIdle(ctx, o, r, "after a restart")
}

func (o HollowOptions) side() string {
	return fmt.Sprintf("%d nodes, %d services, %d tasks", o.Nodes, o.Services, o.Tasks)
}

// populate creates the swarm, its nodes and its services, and waits until all tasks run.
func (m *hollowManager) populate(ctx context.Context, o HollowOptions, r *bench.Report) error {
	if err := m.call(ctx, "POST", "/swarm/init", swarm.InitRequest{
		ListenAddr:    "0.0.0.0:2377",
		AdvertiseAddr: hollowAddr,
		Availability:  swarm.NodeAvailabilityDrain,
	}, nil); err != nil {
		return err
	}

	var sw swarm.Swarm
	if err := m.call(ctx, "GET", "/swarm", nil, &sw); err != nil {
		return err
	}

	fmt.Fprintf(o.Out, "joining %d nodes\n", o.Nodes)
	m.nodes = make([]*hollowNode, o.Nodes)
	joins, joinCtx := errgroup.WithContext(ctx)
	joins.SetLimit(8)
	for i := range o.Nodes {
		joins.Go(func() error {
			h := &hollowNode{name: fmt.Sprintf("hollow-%d", i), manager: hollowAddr + ":2377", addr: "127.0.0.1"}
			if err := h.join(joinCtx, sw.JoinTokens.Worker); err != nil {
				return err
			}

			m.nodes[i] = h
			go h.run(ctx)
			return nil
		})
	}

	if err := joins.Wait(); err != nil {
		return err
	}
	if err := m.waitReady(ctx, o.Nodes); err != nil {
		return err
	}

	fmt.Fprintf(o.Out, "creating %d services\n", o.Services)
	began := time.Now()
	var p controlPlane
	creations, createCtx := errgroup.WithContext(ctx)
	creations.SetLimit(32)
	for i := range o.Services {
		creations.Go(func() error {
			spec := p.newService(fmt.Sprintf("service-%05d", i), uint64(o.Tasks/o.Services)).Spec
			return m.call(createCtx, "POST", "/services/create", spec, nil)
		})
	}

	if err := creations.Wait(); err != nil {
		return err
	}

	r.Add(o.side(), "services created a second, 32 clients", "/s", float64(o.Services)/time.Since(began).Seconds())

	for {
		services, err := m.listServices(ctx)
		if err != nil {
			return err
		}

		running := 0
		for _, s := range services {
			running += int(s.ServiceStatus.RunningTasks)
		}

		if running >= o.Tasks/o.Services*o.Services {
			r.Add(o.side(), "all tasks running since the first creation", "s", time.Since(began).Seconds())
			return nil
		}

		fmt.Fprintf(o.Out, "%d tasks running\n", running)
		if err := wait.Sleep(ctx, 2*time.Second); err != nil {
			return err
		}
	}
}

func (m *hollowManager) listServices(ctx context.Context) (list []swarm.Service, err error) {
	return list, m.call(ctx, "GET", "/services?status=true", nil, &list)
}

// waitReady waits until the given number of workers are ready.
func (m *hollowManager) waitReady(ctx context.Context, nodes int) error {
	for {
		var list []swarm.Node
		if err := m.call(ctx, "GET", "/nodes", nil, &list); err != nil {
			return err
		}

		ready := 0
		for _, n := range list {
			if n.Status.State == swarm.NodeStateReady {
				ready++
			}
		}

		if ready > nodes { // the manager is a node too
			return nil
		}
		if err := wait.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// measureIdle measures the idle manager's memory and the latency of list requests.
func (m *hollowManager) measureIdle(ctx context.Context, o HollowOptions, r *bench.Report, when string) error {
	fmt.Fprintf(o.Out, "measuring %s\n", when)
	const settleTime = 15 * time.Second
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}

	pid := m.cmd.Process.Pid
	mb, err := bench.PSS(pid)
	if err != nil {
		return err
	}

	r.Add(o.side(), "memory of the manager (PSS) "+when, "MB", mb)
	if o.Profile != "" {
		if err := m.cmd.Process.Signal(syscall.SIGUSR1); err != nil {
			return err
		}
	}

	for _, q := range []struct{ name, path string }{
		{"service ls", "/services?status=true"},
		{"node ls", "/nodes"},
		{"service ps", "/tasks?filters=" + `{"service":["service-00001"]}`},
	} {
		before, err := bench.CPUTime(pid)
		if err != nil {
			return err
		}

		for range o.Runs {
			began := time.Now()
			var list []json.RawMessage
			if err := m.call(ctx, "GET", q.path, nil, &list); err != nil {
				return err
			}

			r.Add(o.side(), q.name+" "+when, "ms", float64(time.Since(began).Microseconds())/1000)
		}

		after, err := bench.CPUTime(pid)
		if err != nil {
			return err
		}

		// This includes the manager's background work for its nodes.
		r.Add(o.side(), q.name+" "+when+", CPU of the manager, on average", "ms",
			float64((after-before).Milliseconds())/float64(o.Runs))
	}

	mb, err = bench.PSS(pid)
	if err != nil {
		return err
	}

	r.Add(o.side(), "memory of the manager (PSS) "+when+" and these requests", "MB", mb)
	return nil
}

func (m *hollowManager) call(ctx context.Context, method, path string, in, out any) error {
	var body io.Reader
	if in != nil {
		data, err := json.Marshal(in)
		if err != nil {
			return err
		}

		body = bytes.NewReader(data)
	}

	req, err := http.NewRequestWithContext(ctx, method, "http://shoal/v1.52"+path, body)
	if err != nil {
		return err
	}

	req.Header.Set("Content-Type", "application/json")
	resp, err := m.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: %d %s", method, path, resp.StatusCode, data)
	}
	if out == nil {
		return nil
	}

	return json.Unmarshal(data, out)
}

// start starts the manager and waits until its API responds.
func (m *hollowManager) start(ctx context.Context, profile string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	log, err := os.OpenFile(filepath.Join(m.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()

	first := true
	if _, err := os.Stat(filepath.Join(m.dir, "data", "swarm", "state.json")); err == nil {
		first = false
	}

	m.cmd = exec.Command(self, ManagerCommand, m.dir, profile)
	m.cmd.Stdout, m.cmd.Stderr = log, log
	if err := m.cmd.Start(); err != nil {
		return err
	}

	path := "/services"
	if first {
		path = "/info"
	}

	for {
		err := m.call(ctx, "GET", path, nil, nil)
		if err == nil {
			return nil
		}

		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

func (m *hollowManager) stop() error {
	if m.cmd == nil || m.cmd.ProcessState != nil {
		return nil
	}
	if err := m.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return m.cmd.Wait()
}

// ManagerCommand is the first argument of the child process that must call [RunManager].
const ManagerCommand = "manager-of-hollow-nodes"

// RunManager runs the equivalent of shoald with its state in dir. If profile is set, it writes profiles there.
func RunManager(ctx context.Context, dir, profile string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	cfg := config.Default()
	cfg.Hosts = []string{"unix://" + filepath.Join(dir, "s")}
	cfg.DataRoot = filepath.Join(dir, "data")
	cfg.ExecRoot = filepath.Join(dir, "x")
	cfg.Pidfile = ""
	cfg.Shim, cfg.InitPath = self, self // never executed
	if err := cfg.Validate(); err != nil {
		return err
	}

	if profile != "" {
		stop, err := startProfiling(profile)
		if err != nil {
			return err
		}
		defer stop()
	}

	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	return node.Run(ctx, cfg, cluster.NewID()[:8], log, node.Reloader{})
}

// startProfiling records a CPU profile until stop is called, and a heap profile on every SIGUSR1.
func startProfiling(dir string) (stop func(), err error) {
	name := func(kind string) string {
		return filepath.Join(dir, fmt.Sprintf("%s-%d.prof", kind, os.Getpid()))
	}
	f, err := os.Create(name("cpu"))
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, err
	}

	sigusr1 := make(chan os.Signal, 1)
	signal.Notify(sigusr1, syscall.SIGUSR1)
	go func() {
		for range sigusr1 {
			runtime.GC()
			if h, err := os.Create(name("heap")); err == nil {
				_ = pprof.WriteHeapProfile(h)
				_ = h.Close()
			}
		}
	}()
	return func() {
		pprof.StopCPUProfile()
		_ = f.Close()
	}, nil
}
