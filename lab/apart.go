package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// suffixEnv holds what ends the names of the directory and the cgroup of a lab that runs apart: a dash and the PID of
// the process that called [Lab.RunApart], after the suffix of that process if it runs apart itself. All other names of
// such a lab are in namespaces of its own.
const suffixEnv = "SHOAL_LAB_SUFFIX"

// cgroupPrefix starts the name of a lab's cgroup. It differs from the default /shoal, so that removing the lab spares
// the containers of a shoald on the machine itself.
const cgroupPrefix = "/shoal-lab"

// CgroupRoot returns the parent cgroup of all hosts.
func CgroupRoot() string { return cgroupPrefix + os.Getenv(suffixEnv) }

// RunApart runs a program in new mount and PID namespaces, where its labs neither see nor remove any other. The program
// must call [Supervise]. Whatever it leaves is removed when it ends. RunApart returns its exit code.
func (l *Lab) RunApart(ctx context.Context, args ...string) (int, error) {
	if os.Geteuid() != 0 {
		return 0, errNotRoot
	}

	// The pipe ends the program when ctx ends or this process is killed.
	lifeline, held, err := os.Pipe()
	if err != nil {
		return 0, err
	}
	defer lifeline.Close()
	defer held.Close()

	suffix := os.Getenv(suffixEnv) + "-" + strconv.Itoa(os.Getpid())
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append(os.Environ(), suffixEnv+"="+suffix)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Cancel = held.Close
	cmd.ExtraFiles = []*os.File{lifeline}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID}

	err = cmd.Run()
	if cmd.ProcessState == nil {
		return 0, err
	}

	return cmd.ProcessState.ExitCode(), l.removeApart(context.WithoutCancel(ctx), suffix)
}

// Supervise is the first process of the namespaces that [Lab.RunApart] makes. It runs a command and returns its exit
// code. It waits for every orphan, so that their CPU time counts as its own.
func Supervise(args ...string) (int, error) {
	if os.Getpid() != 1 {
		return 0, errors.New("not the first process of a PID namespace")
	}
	if err := mountPrivateDirs(); err != nil {
		return 0, err
	}

	const lifeline = 3
	syscall.CloseOnExec(lifeline)
	go func() {
		_, _ = io.Copy(io.Discard, os.NewFile(lifeline, "lifeline"))
		killOthers()
		os.Exit(1)
	}()

	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		return 0, err
	}

	code := 1
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		if errors.Is(err, syscall.ECHILD) {
			return code, nil
		}
		if pid != cmd.Process.Pid {
			continue
		}

		if status.Exited() {
			code = status.ExitStatus()
		}

		killOthers()
	}
}

// killOthers kills all other processes of this PID namespace.
func killOthers() {
	_ = syscall.Kill(-1, syscall.SIGKILL) // there may be none
	thaw(CgroupRoot())
}

// mountPrivateDirs hides the machine's processes, named network namespaces and labs from this mount namespace.
func mountPrivateDirs() error {
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("keep mounts from the machine: %w", err)
	}
	if err := syscall.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}

	for _, dir := range []string{nsPath(""), runRoot} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"); err != nil {
			return fmt.Errorf("mount %s: %w", dir, err)
		}
	}

	return nil
}

// removeApart removes what outlasts the namespaces of a lab that ran apart.
func (l *Lab) removeApart(ctx context.Context, suffix string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	if err := killAll(ctx, processScope{cgroup: cgroupPrefix + suffix}); err != nil {
		return err
	}
	if err := removeCgroups(ctx, cgroupPrefix+suffix); err != nil {
		return err
	}

	return os.RemoveAll(filepath.Join(l.Root, dirPrefix+suffix))
}

// removeAbandoned removes the clone's labs that ran apart and whose [Lab.RunApart] was killed.
func (l *Lab) removeAbandoned(ctx context.Context) error {
	if os.Getenv(suffixEnv) != "" {
		return nil // the PIDs in their names are not ours
	}

	dirs, err := filepath.Glob(filepath.Join(l.Root, dirPrefix+"-*"))
	if err != nil {
		return err
	}

	for _, dir := range dirs {
		suffix := strings.TrimPrefix(filepath.Base(dir), dirPrefix)
		outermost, _, _ := strings.Cut(suffix[1:], "-")
		pid, err := strconv.Atoi(outermost)
		if err != nil || isAlive(pid) {
			continue
		}

		if err := l.removeApart(ctx, suffix); err != nil {
			return err
		}
	}

	return nil
}
