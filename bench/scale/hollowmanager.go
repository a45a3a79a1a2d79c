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
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/node/config"
)

// hollowManager controls a manager that runs as a child process.
type hollowManager struct {
	addr    string
	dir     string
	profile string // the directory for its profiles and its log, or ""
	shoald  string // the program of another build, or "" for this build
	network *netns.Namespace
	cgroup  *memoryCgroup // may be nil
	cmd     *exec.Cmd
	client  *http.Client

	nodes    []*hollowNode // that have joined through it
	progress progress      // of those nodes
}

// newHollowManager prepares a manager in the benchmark's own network namespace. The caller must close it.
func newHollowManager(profile string) (*hollowManager, error) {
	network, err := netns.Open("")
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "hollow-")
	if err != nil {
		return nil, errors.Join(err, network.Close())
	}

	client := &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", filepath.Join(dir, "s"))
		},
		MaxIdleConnsPerHost: 64,
	}}
	return &hollowManager{
		addr:    hollowAddr,
		dir:     dir,
		profile: profile,
		network: network,
		client:  client,
	}, nil
}

// close stops the manager and removes all that it has left.
func (m *hollowManager) close() error {
	errs := []error{m.stop(), m.network.Close()}
	if m.cgroup != nil {
		errs = append(errs, m.cgroup.remove())
	}

	if log, err := os.ReadFile(filepath.Join(m.dir, "log")); err == nil && m.profile != "" {
		errs = append(errs, os.WriteFile(filepath.Join(m.profile, filepath.Base(m.dir)+".log"), log, 0o600))
	}

	return errors.Join(append(errs, os.RemoveAll(m.dir))...)
}

// peakMemory returns the largest resident size of the manager's process so far, in MB.
func (m *hollowManager) peakMemory() (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}

	var kb float64
	_, value, _ := strings.Cut(string(status), "VmHWM:")
	if _, err := fmt.Sscan(value, &kb); err != nil {
		return 0, fmt.Errorf("the manager with the process ID %d has ended", m.cmd.Process.Pid)
	}

	return kb / 1024, nil
}

// resetPeakMemory lowers the peak to the present size; see proc_pid_clear_refs(5).
func (m *hollowManager) resetPeakMemory() error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", m.cmd.Process.Pid), []byte("5"), 0o200)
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
func (m *hollowManager) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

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

	m.cmd = exec.Command(self, ManagerCommand, m.dir, m.profile)
	if m.shoald != "" {
		settings := filepath.Join(m.dir, "daemon.json")
		if err := os.WriteFile(settings, []byte("{}"), 0o600); err != nil {
			return err
		}

		m.cmd = exec.Command(m.shoald, "-config-file", settings, "-host", "unix://"+filepath.Join(m.dir, "s"),
			"-data-root", filepath.Join(m.dir, "data"), "-exec-root", filepath.Join(m.dir, "x"), "-pidfile=")
	}
	if m.cgroup != nil {
		m.cmd = m.cgroup.command(m.cmd.Args)
	}

	m.cmd.Stdout, m.cmd.Stderr = log, log
	if err := m.network.Do(m.cmd.Start); err != nil {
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
	if m.cmd == nil || m.cmd.Process == nil || m.cmd.ProcessState != nil {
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
