package volume

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"syscall"
	"time"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
)

// Mounter is the one argument with which the daemon's program mounts what it reads, see [MountOrdered], and ends. While the kernel waits
// for a server that does not answer, a process can be ended, and a thread of the daemon cannot.
const Mounter = "mount-volume"

// patience is how long a server may take for a mount. The kernel alone waits for minutes, or for ever.
const patience = 30 * time.Second

// order is a mount and where it goes.
type order struct {
	Mount ctrmount.Mount
	At    string
}

// MountOrdered does what the daemon asks of the process that it has started.
func MountOrdered(in io.Reader) error {
	var o order
	if err := json.NewDecoder(in).Decode(&o); err != nil {
		return err
	}
	return mountHere(o.Mount, o.At)
}

// mountHere mounts, and says of a failure only what the kernel does: the rest of containerd's words has the options, and a password
// with them.
func mountHere(m ctrmount.Mount, at string) error {
	err := m.Mount(at)
	var why syscall.Errno
	if errors.As(err, &why) {
		return why
	}
	return err
}

// mountServed mounts what a server has, within patience.
func mountServed(ctx context.Context, server string, m ctrmount.Mount, at string) error {
	ctx, end := context.WithTimeoutCause(ctx, patience, fmt.Errorf("%s has not answered within %s: is it on, and reached from this host?", server, patience))
	defer end()
	in, err := json.Marshal(order{m, at})
	if err != nil {
		return err
	}

	c := exec.CommandContext(ctx, "/proc/self/exe", Mounter)
	var said bytes.Buffer
	c.Stdin, c.Stderr = bytes.NewReader(in), &said // the options may have a password, which arguments would show
	if err := c.Run(); ctx.Err() != nil {
		return context.Cause(ctx)
	} else if text := strings.TrimPrefix(strings.TrimSpace(said.String()), "shoald: "); err != nil && text != "" {
		return errors.New(text)
	} else {
		return err
	}
}

// server is who has what a mount is of; "" if this host has it.
func server(m ctrmount.Mount) string {
	for _, o := range m.Options {
		if host, ok := strings.CutPrefix(o, "addr="); ok {
			return host
		}
	}

	if rest, ok := strings.CutPrefix(m.Source, "//"); ok {
		host, _, _ := strings.Cut(rest, "/")
		return host
	}

	return ""
}
