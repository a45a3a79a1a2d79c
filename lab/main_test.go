package lab_test

import (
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
