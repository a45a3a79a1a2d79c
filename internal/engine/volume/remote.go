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

// MountHelperArg is the argument that makes the daemon's binary run [RunMountHelper] and exit. Network file systems are
// mounted in a helper process because, unlike a thread, it can be killed while the kernel waits for a dead server.
const MountHelperArg = "mount-volume"

// remoteMountTimeout limits mounting a network file system. The kernel would wait for minutes, or forever.
const remoteMountTimeout = 30 * time.Second

// mountRequest is the input of the mount helper.
type mountRequest struct {
	Mount ctrmount.Mount
	At    string
}

// RunMountHelper runs in the mount helper process. It reads one request from in and performs the mount.
func RunMountHelper(in io.Reader) error {
	var req mountRequest
	if err := json.NewDecoder(in).Decode(&req); err != nil {
		return err
	}
	return mountDirect(req.Mount, req.At)
}

// mountDirect mounts m in this process. It returns only the errno, because containerd's error includes the mount
// options, which may hold a password.
func mountDirect(m ctrmount.Mount, target string) error {
	err := m.Mount(target)
	var errno syscall.Errno
	if errors.As(err, &errno) {
		return errno
	}
	return err
}

// mountRemote mounts a network file system in a helper process, giving up after remoteMountTimeout.
func mountRemote(ctx context.Context, server string, m ctrmount.Mount, target string) error {
	errTimeout := fmt.Errorf("%s has not answered within %s: is it up and reachable from this host?",
		server, remoteMountTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, remoteMountTimeout, errTimeout)
	defer cancel()

	in, err := json.Marshal(mountRequest{m, target})
	if err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, "/proc/self/exe", MountHelperArg)
	var stderr bytes.Buffer
	cmd.Stdin = bytes.NewReader(in) // not in argv, which would expose a password
	cmd.Stderr = &stderr

	err = cmd.Run()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if text := strings.TrimPrefix(strings.TrimSpace(stderr.String()), "shoald: "); err != nil && text != "" {
		return errors.New(text)
	}

	return err
}

// remoteServer returns the server of a network mount, or "" for a local one.
func remoteServer(m ctrmount.Mount) string {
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
