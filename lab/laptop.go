package lab

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
)

// Laptop is a folder that the lab's hosts cannot see, like a project on a user's own computer. Elsewhere the hosts
// share the machine's files, so a bind mount of the client's folder works in the lab although it fails on real servers.
type Laptop struct {
	// Dir is the folder's path for the commands of [Laptop.Command]. For all other processes it is empty.
	Dir string

	holder   *exec.Cmd // keeps the mount namespace alive
	lifeline io.Closer
}

// OpenLaptop mounts a tmpfs on the directory dir, in a new mount namespace. Call it before [Lab.Up], so that the
// namespace does not keep the hosts' mounts in use.
func OpenLaptop(dir string) (*Laptop, error) {
	const script = `mount -t tmpfs -o mode=755 tmpfs "$0" && echo && exec cat`
	holder := exec.Command("unshare", "--mount", "sh", "-c", script, dir)
	holder.Stderr = os.Stderr
	lifeline, err := holder.StdinPipe()
	if err != nil {
		return nil, err
	}

	mounted, err := holder.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := holder.Start(); err != nil {
		return nil, err
	}
	if _, err := mounted.Read(make([]byte, 1)); err != nil {
		return nil, fmt.Errorf("mount a tmpfs on %s: %w", dir, exitReason(holder))
	}

	return &Laptop{Dir: dir, holder: holder, lifeline: lifeline}, nil
}

// Reach returns the path by which this process reads and writes a path of the laptop.
func (l *Laptop) Reach(path string) string {
	return filepath.Join("/proc", strconv.Itoa(l.holder.Process.Pid), "root", path)
}

// Command returns a command that runs in the laptop's directory dir.
func (l *Laptop) Command(ctx context.Context, dir string, args ...string) *exec.Cmd {
	enter := []string{"--mount", "--target", strconv.Itoa(l.holder.Process.Pid), "sh", "-c", `cd "$0" && exec "$@"`, dir}
	cmd := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
	cmd.WaitDelay = 5 * time.Second // children of a killed shell may keep its output open
	return cmd
}

// Close deletes the laptop's files.
func (l *Laptop) Close() error {
	if err := l.lifeline.Close(); err != nil {
		return err
	}
	return l.holder.Wait()
}
