package lab

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"testing"

	"shoal.dev/shoal/test/need"
)

// helperEnv makes TestScopeChecksAllThreads act as the helper process that it searches for.
const helperEnv = "SHOAL_LAB_STRAY"

// unshareOnOtherThread moves a thread other than the main one into a new network namespace, prints the namespace's
// inode and waits for input.
func unshareOnOtherThread() {
	runtime.LockOSThread()
	if syscall.Gettid() == os.Getpid() {
		go unshareOnOtherThread() // runs on another thread, since this one is locked
		select {}
	}

	var st syscall.Stat_t
	err := syscall.Unshare(syscall.CLONE_NEWNET)
	if err == nil {
		err = syscall.Stat(fmt.Sprintf("/proc/self/task/%d/ns/net", syscall.Gettid()), &st)
	}

	fmt.Println(st.Ino, err)
	_, _ = os.Stdin.Read(make([]byte, 1)) // with every goroutine blocked, the runtime would end the process
	os.Exit(0)
}

// startAndReadLine starts a command, which gets no input and is killed when the test ends, and returns its first line.
// Start alone returns in the middle of execve, when /proc shows neither the environment nor the arguments yet.
func startAndReadLine(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()

	if _, err := cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}

	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})

	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("read the first line of %s: %v", cmd, err)
	}

	return line
}

// A daemon is found even while its main thread is outside the host's namespace.
func TestScopeChecksAllThreads(t *testing.T) {
	if os.Getenv(helperEnv) != "" {
		unshareOnOtherThread()
	}

	need.Root(t)

	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), helperEnv+"=1")
	line := startAndReadLine(t, cmd)

	var home uint64
	if n, _ := fmt.Sscanf(line, "%d <nil>", &home); n != 1 {
		t.Fatalf("the helper printed %q", line)
	}

	s := processScope{cgroup: "/none-such", namespaces: []uint64{home}}
	if pids, err := s.processes(); err != nil || !slices.Equal(pids, []int{cmd.Process.Pid}) {
		t.Errorf("found %v, %v; want %d", pids, err, cmd.Process.Pid)
	}
}

// Marked processes in another PID namespace, such as a container, belong to a different lab.
func TestAnotherMachinesLabIsLeftAlone(t *testing.T) {
	need.Root(t)

	const mark = "the-test-of-marks"
	for _, tt := range []struct {
		name  string
		flags uintptr
		found bool
	}{{"this machine's", 0, true}, {"another's", syscall.CLONE_NEWPID, false}} {
		t.Run(tt.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", "echo running; read never")
			cmd.Env = append(os.Environ(), hostMarker+"="+mark)
			cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: tt.flags}
			startAndReadLine(t, cmd)

			pids, err := processScope{cgroup: "/none-such", markers: []string{mark}}.processes()
			if err != nil || slices.Contains(pids, cmd.Process.Pid) != tt.found {
				t.Errorf("found %v, %v; want process %d: %v", pids, err, cmd.Process.Pid, tt.found)
			}
		})
	}
}
