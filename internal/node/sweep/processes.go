// Package sweep ends processes and removes cgroups, mounts and directories, for a host whose daemon has stopped.
//
// It works through the kernel alone, since the daemon, its shims and the OCI runtime may be broken or gone. It decides
// nothing about what is Shoal's: the caller names that. Every function succeeds if its work is already done.
package sweep

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// killTimeout is how long processes may take to end after SIGKILL.
	killTimeout  = 30 * time.Second
	pollInterval = 20 * time.Millisecond
)

// Process is a running process. Its start time tells it from a later one with the same PID.
type Process struct {
	pid, parent int
	started     uint64 // in clock ticks since the boot
}

// readProcess returns the process with a PID. ok is false if it has ended.
func readProcess(pid int) (p Process, ok bool) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return p, false
	}

	// The fields follow the command's name, which may contain any character; see proc_pid_stat(5).
	const stateField, parentField, threadsField, startField = 0, 1, 17, 19
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= startField || fields[stateField] == "Z" && fields[threadsField] == "1" {
		return p, false
	}

	p.pid = pid
	p.parent, _ = strconv.Atoi(fields[parentField])
	p.started, _ = strconv.ParseUint(fields[startField], 10, 64)
	return p, true
}

func listProcesses() []Process {
	entries, _ := os.ReadDir("/proc") // without it this program would not have started

	var all []Process
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			if p, ok := readProcess(pid); ok {
				all = append(all, p)
			}
		}
	}

	return all
}

func (p Process) isRunning() bool {
	now, ok := readProcess(p.pid)
	return ok && now.started == p.started
}

func (p Process) signal(s unix.Signal) {
	if p.isRunning() {
		_ = unix.Kill(p.pid, s) // it may just have ended
	}
}

// shares reports whether p and this process have the same entry in /proc, such as "root" or "ns/net".
func (p Process) shares(entry string) bool {
	ours, err := os.Stat("/proc/thread-self/" + entry)
	if err != nil {
		return false
	}

	theirs, err := os.Stat(fmt.Sprintf("/proc/%d/%s", p.pid, entry))
	return err == nil && os.SameFile(ours, theirs)
}

// FindPrograms returns the other processes that were started as one of the programs on this host. Those with another
// root or network namespace belong to a container or to another host of a lab. The file that a process runs says less
// than its first argument, since upgrades rename and delete it.
func FindPrograms(names ...string) []Process {
	return slices.DeleteFunc(listProcesses(), func(p Process) bool {
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.pid)) // empty if it has ended
		program, _, _ := strings.Cut(string(args), "\x00")
		isNamed := program != "" && slices.Contains(names, filepath.Base(program))
		return !isNamed || p.pid == os.Getpid() || !p.shares("ns/net") || !p.shares("root")
	})
}

// WithDescendants returns the processes, their children, and so on.
func WithDescendants(roots []Process) []Process {
	children := map[int][]Process{}
	for _, p := range listProcesses() {
		children[p.parent] = append(children[p.parent], p)
	}

	all := slices.Clone(roots)
	for i := 0; i < len(all); i++ {
		all = append(all, children[all[i].pid]...)
		delete(children, all[i].pid)
	}

	return all
}

// IncludesSelf reports whether this process is among them.
func IncludesSelf(processes []Process) bool {
	return slices.ContainsFunc(processes, func(p Process) bool { return p.pid == os.Getpid() })
}

// End asks processes to exit, and kills those that have not after grace.
func End(ctx context.Context, processes []Process, grace time.Duration) error {
	hasEnded := func() bool { return !slices.ContainsFunc(processes, Process.isRunning) }
	for _, p := range processes {
		p.signal(unix.SIGTERM)
		p.signal(unix.SIGCONT)
	}
	if err := poll(ctx, grace, hasEnded); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	return Kill(ctx, processes)
}

// Kill kills processes and waits for their end.
func Kill(ctx context.Context, processes []Process) error {
	return killAll(ctx, func() []Process {
		return slices.DeleteFunc(slices.Clone(processes), func(p Process) bool { return !p.isRunning() })
	})
}

// killAll kills what list returns until that is nothing.
func killAll(ctx context.Context, list func() []Process) error {
	var left []Process
	err := poll(ctx, killTimeout, func() bool {
		left = list()
		for _, p := range left {
			p.signal(unix.SIGKILL)
		}
		return len(left) == 0
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("process %d does not end, and may wait for a disk or a file server: reboot", left[0].pid)
	}

	return err
}

// poll waits until done returns true. After timeout it returns [context.DeadlineExceeded].
func poll(ctx context.Context, timeout time.Duration, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for !done() {
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return ctx.Err()
		}
	}

	return nil
}
