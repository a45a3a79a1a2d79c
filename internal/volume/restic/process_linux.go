package restic

import (
	"fmt"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

const backgroundNice = 10

// endWithParent makes restic exit cleanly if this process dies. restic also gets the reading end of its standard
// error, because a broken pipe would kill it before it has removed its lock.
func endWithParent(cmd *exec.Cmd, stderrReader *os.File) {
	cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGINT}
	cmd.ExtraFiles = []*os.File{stderrReader}
}

func lowerPriority(pid int, background bool) {
	// restic would inherit the daemon's protection, and the kernel would kill a database in its place.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0)
	if background {
		_ = unix.Setpriority(unix.PRIO_PGRP, pid, backgroundNice)
	}
}

// memoryFile returns the path of a file with the text, which is on no disk and lasts until the repository is closed.
// The path leads through this process, because ssh closes the descriptors that it inherits.
func (r *Repository) memoryFile(text string) (string, error) {
	fd, err := unix.MemfdCreate("backup", unix.MFD_CLOEXEC)
	if err != nil {
		return "", fmt.Errorf("creating a file in memory: %w", err)
	}

	f := os.NewFile(uintptr(fd), "backup")
	r.files = append(r.files, f)
	if _, err := f.WriteString(text); err != nil {
		return "", err
	}

	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd), f.Chmod(0o600)
}
