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
)

// helperEnv makes the test below the process that it looks for.
const helperEnv = "SHOAL_LAB_STRAY"

// unshareOnOtherThread takes a thread that is not the process's first into a network namespace of its own, says which, and stays there.
func unshareOnOtherThread() {
	runtime.LockOSThread()
	if syscall.Gettid() == os.Getpid() {
		go unshareOnOtherThread() // on another thread: this one is taken
		select {}
	}

	var st syscall.Stat_t
	err := syscall.Unshare(syscall.CLONE_NEWNET)
	if err == nil {
		err = syscall.Stat(fmt.Sprintf("/proc/self/task/%d/ns/net", syscall.Gettid()), &st)
	}

	fmt.Println(st.Ino, err)
	select {}
}

// TestScopeChecksAllThreads: a daemon is found also while its first thread is in another namespace than the host's.
func TestScopeChecksAllThreads(t *testing.T) {
	if os.Getenv(helperEnv) != "" {
		unshareOnOtherThread()
	}

	if os.Getuid() != 0 {
		t.Skip("namespaces need root")
	}

	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), helperEnv+"=1")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()

	line, err := bufio.NewReader(out).ReadString('\n')
	var home uint64
	if n, _ := fmt.Sscanf(line, "%d <nil>", &home); n != 1 {
		t.Fatalf("%q %v", line, err)
	}

	s := processScope{cgroup: "/none-such", namespaces: []uint64{home}}
	if pids, err := s.processes(); err != nil || !slices.Equal(pids, []int{cmd.Process.Pid}) {
		t.Errorf("found %v, %v; want %d", pids, err, cmd.Process.Pid)
	}
}

// TestAnotherMachinesLabIsLeftAlone: a lab in a container, or in any other namespace of processes, is none of this machine's.
func TestAnotherMachinesLabIsLeftAlone(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("namespaces need root")
	}

	const mark = "the-test-of-marks"
	for _, tt := range []struct {
		name  string
		flags uintptr
		found bool
	}{{"this machine's", 0, true}, {"another's", syscall.CLONE_NEWPID, false}} {
		t.Run(tt.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sleep", "100")
			cmd.Env = append(os.Environ(), hostMarker+"="+mark)
			cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: tt.flags}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() {
				_ = cmd.Process.Kill()
				_ = cmd.Wait()
			}()

			pids, err := processScope{cgroup: "/none-such", markers: []string{mark}}.processes()
			if err != nil || slices.Contains(pids, cmd.Process.Pid) != tt.found {
				t.Errorf("found %v, %v; want process %d: %v", pids, err, cmd.Process.Pid, tt.found)
			}
		})
	}
}
