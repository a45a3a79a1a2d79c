package scale

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// memoryCgroup is a control group that can cap the memory of one manager.
type memoryCgroup struct {
	dir       string
	limitFile string
}

// newMemoryCgroup creates a group without a cap, in version 1 or 2 of the hierarchy.
func newMemoryCgroup(name string) (*memoryCgroup, error) {
	c := &memoryCgroup{filepath.Join("/sys/fs/cgroup/memory", name), "memory.limit_in_bytes"}
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		c = &memoryCgroup{filepath.Join("/sys/fs/cgroup", name), "memory.max"}
	}

	if err := os.Mkdir(c.dir, 0o755); err != nil {
		return nil, fmt.Errorf("creating a cgroup for the memory cap: %w", err)
	}

	return c, nil
}

// command returns a command that enters the group and then executes args.
func (c *memoryCgroup) command(args []string) *exec.Cmd {
	return exec.Command("sh", append([]string{"-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, c.dir}, args...)...)
}

func (c *memoryCgroup) setCap(mb float64) error {
	return os.WriteFile(filepath.Join(c.dir, c.limitFile), fmt.Append(nil, int64(mb)<<20), 0o644)
}

func (c *memoryCgroup) remove() error { return os.Remove(c.dir) }
