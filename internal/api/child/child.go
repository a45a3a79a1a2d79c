// Package child runs the client as the daemon's child, for stacks that follow Git and for the console. The client has
// the only Compose reader, which would cost every idle daemon memory. [shoalapi.ChildCommand] describes
// their conversation.
package child

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/subprocess"
)

// maxReport limits a child's line, in bytes. A longer one is an error that lists much, and is cut.
const maxReport = 4 << 20

// inheritedEnv lists the daemon's variables that tell how to reach a server. The child forgets them after its fetch.
var inheritedEnv = []string{"HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy", "SSL_CERT_FILE", "SSL_CERT_DIR"}

// Call describes one run of the client.
type Call struct {
	Job shoalapi.ChildJob
	// API is served on the child's socket. It is nil for a look.
	API http.Handler
	// Output gets what the child prints, and Errors the part of it that is warnings and explanations. Both are needed.
	Output, Errors io.Writer
	// Hidden lists the values to replace with *** in the output, and in the reports' errors and warnings. It may be nil.
	Hidden func() []string
	// OnReport is called for one report at a time. What it returns is sent to the child, unless it is nil.
	OnReport func(shoalapi.ChildReport) *shoalapi.ChildOrder
}

// Program runs the client as the daemon's child. It is safe for concurrent use.
type Program struct {
	Path string
	// Dir holds a folder for each running child. For Git it belongs on a disk, and only root may enter it.
	Dir string
}

// RemoveLeftovers removes the checkouts of a daemon that was killed. No child may be running.
func (p *Program) RemoveLeftovers() error { return os.RemoveAll(p.Dir) }

// Run runs a child until it ends. It kills the child when ctx ends, and then returns the cause of that.
func (p *Program) Run(ctx context.Context, c Call) error {
	if err := os.MkdirAll(p.Dir, 0o700); err != nil {
		return err
	}

	dir, err := os.MkdirTemp(p.Dir, "child")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	if c.API != nil {
		stop, err := serveIn(ctx, dir, c.API)
		if err != nil {
			return err
		}
		defer stop()
	}

	cmd := exec.CommandContext(ctx, p.Path, "stack", shoalapi.ChildCommand)
	cmd.Dir = dir
	cmd.Env = newEnvironment(dir, c.Job)

	var stderr subprocess.Head
	cmd.Stdout = c.Output
	cmd.Stderr = io.MultiWriter(&untilCrash{w: io.MultiWriter(c.Output, c.Errors)}, &stderr)
	switch err := converseMasked(cmd, c); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("this manager cannot change stacks: %w: install shoal beside shoald", err)
	case subprocess.RanOutOfMemory(string(stderr)) && c.Job.Edit != nil:
		return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
			"the stack takes more than %d MiB to read: check what its variables and anchors repeat",
			subprocess.MaxMemory>>20))
	case subprocess.RanOutOfMemory(string(stderr)):
		return fmt.Errorf("the commit takes more than %d MiB to read: follow a smaller repository",
			subprocess.MaxMemory>>20)
	default:
		return fmt.Errorf("running shoal on the manager: %w: %s", err, cluster.AlertText(string(stderr)))
	}
}

// newEnvironment returns a child's variables, which lead to neither root's logins nor the daemon's settings.
func newEnvironment(dir string, job shoalapi.ChildJob) []string {
	env := []string{"HOME=" + dir, "GOMAXPROCS=1"} // one thread leaves the other cores to the manager
	if job.Edit != nil {
		return append(env, "SHOAL_HOST=unix://"+filepath.Join(dir, shoalapi.ChildSocket))
	}

	for _, name := range inheritedEnv {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return append(env, "SHOAL_HOST=unix:///"+shoalapi.ChildSocket) // dir becomes its root
}

// untilCrash passes a Go program's standard error on, without the stacks that it prints when its memory runs out.
type untilCrash struct {
	w          io.Writer
	hasCrashed bool
}

// Write implements [io.Writer].
func (u *untilCrash) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		u.hasCrashed = u.hasCrashed ||
			bytes.HasPrefix(line, []byte("fatal error: ")) || bytes.HasPrefix(line, []byte("runtime: "))
		if !u.hasCrashed {
			_, _ = u.w.Write(line) // it is in memory
		}
	}
	return len(p), nil
}

// converseMasked is converse without the values that the call hides.
func converseMasked(cmd *exec.Cmd, c Call) error {
	if c.Hidden == nil {
		return converse(cmd, c)
	}

	m := newMask(c.Hidden)
	stdout, stderr := &maskedWriter{mask: m, w: cmd.Stdout}, &maskedWriter{mask: m, w: cmd.Stderr}
	cmd.Stdout, cmd.Stderr = stdout, stderr
	defer stdout.flush()
	defer stderr.flush()

	onReport := c.OnReport
	c.OnReport = func(r shoalapi.ChildReport) *shoalapi.ChildOrder { return onReport(m.hideInReport(r)) }
	return converse(cmd, c)
}

// converse runs cmd, gives it the job once its memory is limited, and answers its reports.
func converse(cmd *exec.Cmd, c Call) error {
	reports, childsEnd, err := os.Pipe()
	if err != nil {
		return err
	}
	defer reports.Close()

	cmd.ExtraFiles = []*os.File{childsEnd} // the first is [shoalapi.ChildReports]
	stdin, err := subprocess.Start(cmd)
	childsEnd.Close()
	if err != nil {
		return err
	}

	input := json.NewEncoder(stdin)
	_ = input.Encode(c.Job) // Wait tells why the child has not read it

	lines := bufio.NewScanner(reports)
	lines.Buffer(nil, maxReport)
	for lines.Scan() {
		var report shoalapi.ChildReport
		if json.Unmarshal(lines.Bytes(), &report) != nil {
			break
		}
		if order := c.OnReport(report); order != nil {
			_ = input.Encode(order) // as above
		}
	}

	_ = stdin.Close() // ends a child whose report was unreadable
	return cmd.Wait()
}

// serveIn serves h on the socket in a child's folder until stop is called.
func serveIn(ctx context.Context, dir string, h http.Handler) (stop func(), err error) {
	folder, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer folder.Close()

	// A socket's path has about 100 bytes at most, and the data root may have more.
	l, err := net.ListenUnix("unix", &net.UnixAddr{
		Name: fmt.Sprintf("/proc/self/fd/%d/%s", folder.Fd(), shoalapi.ChildSocket),
	})
	if err != nil {
		return nil, err
	}

	l.SetUnlinkOnClose(false)
	if err := os.Chmod(filepath.Join(dir, shoalapi.ChildSocket), 0o666); err != nil {
		l.Close()
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	server := &http.Server{
		Handler:           h,
		ReadHeaderTimeout: time.Minute,
		BaseContext:       func(net.Listener) context.Context { return ctx },
	}
	go func() { _ = server.Serve(l) }()

	return func() {
		cancel()
		server.Close()
	}, nil
}
