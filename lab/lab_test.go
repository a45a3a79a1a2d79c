package lab_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/images"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// newDummyLab creates a lab under root whose hosts run this test binary as their daemon.
func newDummyLab(t *testing.T, root string, nodes int) *lab.Lab {
	t.Helper()
	e2e.RequireLab(t, nil)
	t.Setenv(dummyEnv, "1")
	l, err := lab.Open(root)
	if err != nil {
		t.Fatal(err)
	}

	l.Shoald, err = os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	clone, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	program := filepath.Join(clone, "bin", "lab")
	if _, err := os.Stat(program); err != nil {
		need.Missing(t, "%v (run make build)", err)
	}

	if err := os.Symlink(filepath.Join(clone, "bin"), filepath.Join(l.Root, "bin")); err != nil {
		t.Fatal(err)
	}

	l.Images = filepath.Join(root, "images")
	hello, err := images.Hello("1", "/bin/true") // the image is never run
	if err != nil {
		t.Fatal(err)
	}

	if err := images.Write(l.Images, hello); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := l.Down(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if err := l.Up(t.Context(), lab.Options{Nodes: nodes}); err != nil {
		t.Fatal(err)
	}

	return l
}

// dialDummy connects from the outside client to the dummy daemon of host n and reads its greeting.
func dialDummy(ctx context.Context, l *lab.Lab, n int) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	c, err := lab.Dial(ctx, lab.ClientNamespace, "tcp", l.Host(n).Addr+":9000")
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return nil, err
	}

	if _, err := bufio.NewReader(c).ReadString('\n'); err != nil {
		c.Close()
		return nil, err
	}

	return c, nil
}

func mustReach(t *testing.T, l *lab.Lab, n int) {
	t.Helper()
	c, err := dialDummy(t.Context(), l, n)
	if err != nil {
		t.Fatalf("host %d does not answer: %v", n, err)
	}
	c.Close()
}

// containerPID returns the PID of the dummy container on a host.
func containerPID(t *testing.T, h lab.Host) int {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(h.Run, "container"))
	if err != nil {
		t.Fatal(err)
	}

	pid, err := strconv.Atoi(string(data))
	if err != nil {
		t.Fatal(err)
	}

	return pid
}

func isRunning(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

func countStarts(t *testing.T, h lab.Host) int {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(h.Data, "starts"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Count(string(data), "\n")
}

func interfaces(t *testing.T) []string {
	t.Helper()
	all, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}

	var names []string
	for _, i := range all {
		names = append(names, i.Name)
	}

	return names
}

// labNamespaces lists the lab's namespaces. It omits those of Solo hosts, which other tests may be using.
func labNamespaces(t *testing.T) []string {
	t.Helper()
	names, err := filepath.Glob("/run/netns/shoal-*")
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(names, func(n string) bool { return strings.Contains(n, "/shoal-solo-") })
}

func TestLab(t *testing.T) {
	before := interfaces(t)
	l := newDummyLab(t, t.TempDir(), 2)
	ctx := t.Context()
	one, two := l.Host(1), l.Host(2)

	t.Run("names", func(t *testing.T) {
		if d := cmp.Diff(before, interfaces(t)); d != "" {
			t.Errorf("the machine's own interfaces changed:\n%s", d)
		}

		for _, h := range []lab.Host{one, two} {
			out, err := l.Command(ctx, h.N, "sh",
				"-c", "hostname; ip -4 -o addr show eth0; ip route; cat /proc/sys/net/ipv4/ip_forward").CombinedOutput()
			if err != nil {
				t.Fatalf("%v: %s", err, out)
			}

			for _, w := range []string{h.Name + "\n", h.Addr + "/24"} {
				if !strings.Contains(string(out), w) {
					t.Errorf("%q is not in\n%s", w, out)
				}
			}

			if strings.Contains(string(out), "default") {
				t.Errorf("a route to the outside:\n%s", out)
			}

			if !strings.HasSuffix(string(out), "\n0\n") {
				t.Errorf("IP forwarding is on before the daemon enables it:\n%s", out)
			}

			pid, err := l.DaemonPID(h.N)
			if err != nil {
				t.Fatal(err)
			}

			if !isRunning(pid) {
				t.Errorf("the daemon of %s is not process %d", h.Name, pid)
			}

			mustReach(t, l, h.N)
		}
	})

	t.Run("registry", func(t *testing.T) {
		all, err := images.Read(l.Images)
		if err != nil {
			t.Fatal(err)
		}

		want, err := all[0].Image.Digest()
		if err != nil {
			t.Fatal(err)
		}

		c := lab.HTTPClient(one.Namespace, 5*time.Second)
		for _, repo := range []string{"hello", "library/hello"} {
			resp, err := c.Get("http://" + lab.Registry + "/v2/" + repo + "/manifests/1")
			if err != nil {
				t.Fatal(err)
			}

			resp.Body.Close()
			got := resp.Header.Get("Docker-Content-Digest")
			if resp.StatusCode != http.StatusOK || got != want.String() {
				t.Errorf("%s: %s, digest %q, want %s", repo, resp.Status, got, want)
			}
		}
	})

	t.Run("cut and heal", func(t *testing.T) {
		pid := containerPID(t, two)
		if err := l.Cut(ctx, 2); err != nil {
			t.Fatal(err)
		}

		if c, err := dialDummy(ctx, l, 2); err == nil {
			c.Close()
			t.Error("it is reached over a cut link")
		}

		if !isRunning(pid) {
			t.Error("cutting the link stopped the container")
		}

		if s := hostState(t, l, 2); s != "cut" {
			t.Errorf("state %q", s)
		}

		if err := l.Heal(ctx, 2); err != nil {
			t.Fatal(err)
		}

		// ARP requests that failed while the link was cut are retried only after a second.
		e2e.Eventually(t, 20*time.Second, "it is reached again", func(ctx context.Context) error {
			c, err := dialDummy(ctx, l, 2)
			if err == nil {
				c.Close()
			}

			return err
		})
	})

	t.Run("only the daemon dies", func(t *testing.T) {
		pid, container := e2e.DaemonPID(t, l, 2), containerPID(t, two)
		if err := l.Start(ctx, 2); err == nil {
			t.Error("a host that runs can be started")
		}

		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}

		e2e.Eventually(t, 5*time.Second, "the daemon is gone", func(context.Context) error {
			if isRunning(pid) {
				return errors.New("it runs")
			}

			return nil
		})
		if s := hostState(t, l, 2); s != "daemon dead" {
			t.Errorf("state %q", s)
		}

		if err := l.Start(ctx, 2); err != nil {
			t.Fatal(err)
		}

		if !isRunning(container) || containerPID(t, two) != container {
			t.Error("the container has not outlived its daemon")
		}
	})

	t.Run("power", func(t *testing.T) {
		pid, container := e2e.DaemonPID(t, l, 2), containerPID(t, two)
		before := countStarts(t, two)
		conn, err := dialDummy(ctx, l, 2)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		if err := l.Kill(ctx, 2); err != nil {
			t.Fatal(err)
		}

		if isRunning(pid) || isRunning(container) {
			t.Error("processes have outlived the loss of power")
		}

		// The peer must see neither FIN nor RST.
		if err := conn.SetReadDeadline(time.Now().Add(700 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}

		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the peer was notified of the power loss: %v", err)
		}

		if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), two.Run) {
			t.Errorf("mounts are left (%v)", err)
		}

		if left, _ := filepath.Glob("/sys/fs/cgroup/*" + lab.CgroupRoot() + "/node2"); len(left) > 0 {
			t.Errorf("cgroups are left: %q", left)
		}

		if s := hostState(t, l, 2); s != "off" {
			t.Errorf("state %q", s)
		}

		for what, do := range map[string]func(context.Context, int) error{"killed": l.Kill, "cut": l.Cut, "healed": l.Heal} {
			if do(ctx, 2) == nil {
				t.Errorf("a host without power can be %s", what)
			}
		}

		mustReach(t, l, 1)
		if err := l.Start(ctx, 2); err != nil {
			t.Fatal(err)
		}

		mustReach(t, l, 2)
		if got := countStarts(t, two); got != before+1 {
			t.Errorf("%d starts are in the data, want %d", got, before+1)
		}

		if containerPID(t, two) == container {
			t.Error("runtime state survived the reboot")
		}
	})

	t.Run("nonexistent hosts", func(t *testing.T) {
		for _, n := range []int{0, 3, -1} {
			if err := l.Kill(ctx, n); err == nil || !strings.Contains(err.Error(), "hosts 1 to 2") {
				t.Errorf("kill %d: %v", n, err)
			}
		}
	})

	t.Run("down", func(t *testing.T) {
		pids := []int{e2e.DaemonPID(t, l, 1), containerPID(t, one), containerPID(t, two)}
		freezer := filepath.Join("/sys/fs/cgroup/freezer", lab.CgroupRoot(), "node1", "c1", "freezer.state")
		if err := os.WriteFile(freezer, []byte("FROZEN"), 0); err != nil && !os.IsNotExist(err) { // only v1 has it
			t.Fatal(err)
		}

		// Simulate a leftover of another, partly created lab.
		if out, err := exec.Command("ip", "netns", "add", "shoal-node77").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}

		for range 2 { // Down is idempotent
			if err := l.Down(ctx); err != nil {
				t.Fatal(err)
			}

			if left := labNamespaces(t); len(left) > 0 {
				t.Errorf("namespaces are left: %q", left)
			}

			for _, pid := range pids {
				if isRunning(pid) {
					t.Errorf("process %d is left", pid)
				}
			}

			for _, pattern := range []string{"/sys/fs/cgroup/*" + lab.CgroupRoot(), "/run/shoal-lab/*/*", l.Dir()} {
				if left, _ := filepath.Glob(pattern); len(left) > 0 {
					t.Errorf("files are left: %q", left)
				}
			}
		}

		if d := cmp.Diff(before, interfaces(t)); d != "" {
			t.Errorf("the machine's own interfaces changed:\n%s", d)
		}

		if err := l.Kill(ctx, 1); err == nil || !strings.Contains(err.Error(), "make lab") {
			t.Errorf("kill without a lab: %v", err)
		}
	})
}

// TestDeepClone checks that sockets work in a clone whose path exceeds the socket path limit, and that a new lab
// replaces that of another clone.
func TestDeepClone(t *testing.T) {
	first := newDummyLab(t, t.TempDir(), 1)
	pid := e2e.DaemonPID(t, first, 1)
	deep := filepath.Join(t.TempDir(), strings.Repeat("d/", 20), strings.Repeat("e", 80))
	if err := os.MkdirAll(deep, 0o755); err != nil {
		t.Fatal(err)
	}

	l := newDummyLab(t, deep, 1)
	if isRunning(pid) {
		t.Error("the previous lab's daemon is still running")
	}

	if _, err := os.Stat(first.Dir()); !os.IsNotExist(err) {
		t.Errorf("the directory of the previous lab is left: %v", err)
	}

	// Connect as a user would, by a path relative to the clone.
	c := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", filepath.Base(l.Dir())+"/node1/shoal.sock")
	}}}
	t.Chdir(l.Root)
	resp, err := c.Get("http://localhost/_ping")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("%s, %v", resp.Status, err)
	}
}

// TestFailedStart checks that a failed daemon start is reported with the end of its log, and that Down removes the
// partial lab.
func TestFailedStart(t *testing.T) {
	e2e.RequireLab(t, nil)
	l, err := lab.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	l.Shoald = filepath.Join(l.Root, "broken")
	if err := os.WriteFile(l.Shoald, []byte("#!/bin/sh\necho no room on the moon\nexit 3\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := l.Down(context.Background()); err != nil {
			t.Error(err)
		}

		if left := labNamespaces(t); len(left) > 0 {
			t.Errorf("namespaces are left: %q", left)
		}
	})
	clone, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	if err := os.Symlink(filepath.Join(clone, "bin"), filepath.Join(l.Root, "bin")); err != nil {
		t.Fatal(err)
	}

	l.Images = filepath.Join(clone, "bin", "images")
	err = l.Up(t.Context(), lab.Options{Nodes: 1})
	if err == nil {
		t.Fatal("Up succeeded although the daemon exited")
	}

	for _, w := range []string{"exit status 3", "no room on the moon", "shoald.log"} {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("%q is not in the error:\n%v", w, err)
		}
	}
}

func hostState(t *testing.T, l *lab.Lab, n int) string {
	t.Helper()
	all, err := l.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return all[n-1].State
}
