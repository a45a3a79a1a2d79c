package lab_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

// dummyEnv makes the test binary stand in for shoald, for tests of the lab itself.
const dummyEnv = "SHOAL_LAB_DUMMY"

func TestMain(m *testing.M) {
	if os.Getenv(dummyEnv) != "" {
		if err := runDummyDaemon(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}

		return
	}

	if root := os.Getenv(cloudEnv); root != "" {
		if err := runCloud(root, os.Args[1:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}

		return
	}

	os.Exit(m.Run())
}

// runDummyDaemon imitates what the lab can see of shoald. It writes a PID file, serves /_ping, listens on a port and
// starts a dummy container. It logs each start to a file in its data-root.
func runDummyDaemon() error {
	data, err := os.ReadFile(os.Args[2])
	if err != nil {
		return err
	}

	var c struct {
		Hosts   []string `json:"hosts"`
		Data    string   `json:"data-root"`
		Run     string   `json:"exec-root"`
		PIDFile string   `json:"pidfile"`
		Cgroup  string   `json:"cgroup-parent"`
	}
	if err := json.Unmarshal(data, &c); err != nil {
		return err
	}

	starts, err := os.OpenFile(filepath.Join(c.Data, "starts"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}

	fmt.Fprintln(starts, "start")
	mark := filepath.Join(c.Run, "container")
	if _, err := os.Stat(mark); os.IsNotExist(err) {
		if err := startDummyContainer(c.Run, c.Cgroup); err != nil {
			return err
		}
	}

	if err := os.WriteFile(c.PIDFile, fmt.Appendln(nil, os.Getpid()), 0o644); err != nil {
		return err
	}

	tcp, err := net.Listen("tcp", ":9000")
	if err != nil {
		return err
	}

	go func() {
		for {
			if c, err := tcp.Accept(); err == nil {
				fmt.Fprintln(c, "connected") // and never closed
			}
		}
	}()
	socket := strings.TrimPrefix(c.Hosts[0], "unix://")
	if err := os.RemoveAll(socket); err != nil {
		return err
	}

	l, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}

	return http.Serve(l, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
}

// startDummyContainer creates what survives a daemon: a mount, a shim, and a container with its own cgroup and
// network namespace. It writes the container's PID to a file in dir.
func startDummyContainer(dir, cgroup string) error {
	mnt := filepath.Join(dir, "mnt")
	if err := os.MkdirAll(mnt, 0o755); err != nil {
		return err
	}
	if err := syscall.Mount("none", mnt, "tmpfs", 0, ""); err != nil {
		return err
	}

	shim := exec.Command("sleep", "1000")
	shim.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := shim.Start(); err != nil {
		return err
	}

	container := exec.Command("sleep", "1000")
	container.Env = []string{"PATH=/bin"} // no host marker, like a real container
	container.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: syscall.CLONE_NEWNET}
	if err := container.Start(); err != nil {
		return err
	}

	trees, err := filepath.Glob("/sys/fs/cgroup/*/cgroup.procs")
	if err != nil {
		return err
	}

	if _, err := os.Stat("/sys/fs/cgroup/cgroup.procs"); err == nil {
		trees = []string{"/sys/fs/cgroup/cgroup.procs"} // pure cgroup v2
	}

	for _, t := range trees {
		if strings.Contains(t, "/cpuset/") {
			continue // a cpuset without CPUs accepts no process
		}

		dir := filepath.Join(filepath.Dir(t), cgroup, "c1")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}

		err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), fmt.Append(nil, container.Process.Pid), 0o644)
		if err != nil {
			return err
		}
	}

	return os.WriteFile(filepath.Join(dir, "container"), fmt.Append(nil, container.Process.Pid), 0o644)
}

// requireLab skips the test without root or with -short. If l is not nil, its binaries must also be built.
func requireLab(t *testing.T, l *lab.Lab) {
	t.Helper()
	need.Root(t)
	if l == nil {
		return
	}

	if err := l.CheckBuilt(); err != nil {
		need.Missing(t, "%v", err)
	}
}

// allowForLoad returns the time that something may take which takes at most limit on a quiet machine. Only a run at
// full size holds the swarm to the limit itself.
func allowForLoad(limit time.Duration) time.Duration {
	if testsize.IsFull() {
		return limit
	}
	return limit + 90*time.Second
}

// eventually fails the test unless cond returns nil within timeout.
func eventually(t *testing.T, timeout time.Duration, what string, cond func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), allowForLoad(timeout))
	defer cancel()
	defer logSlow(t, time.Now(), what)
	if err := lab.WaitPatiently(ctx, what, cond); err != nil {
		t.Fatal(err)
	}
}

// logSlow logs a step that took a second or more, to show where the lab's tests spend their time.
func logSlow(t *testing.T, since time.Time, what string) {
	if took := time.Since(since); took >= time.Second {
		t.Logf("%.1f s: %s", took.Seconds(), what)
	}
}
