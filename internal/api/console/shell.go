package console

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/net/websocket"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	// maxShellFrame limits a paste, in bytes.
	maxShellFrame = 1 << 20
	// shellScript first prints the PID for [shell.hangUp].
	shellScript   = "echo $$; command -v bash >/dev/null && exec bash; exec sh"
	hangUpTimeout = 10 * time.Second
)

// serveShell connects a WebSocket to a shell in a task. A page cannot read a refused handshake, so errors are messages.
func (s *Server) serveShell(w http.ResponseWriter, r *http.Request) error {
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return invalidArgument("a shell needs a WebSocket: a proxy in between must pass the Upgrade header on")
	}

	websocket.Server{
		Handshake: func(c *websocket.Config, _ *http.Request) error { // who signs people in checks the origin
			c.Protocol = []string{wire.ShellProtocol}
			return nil
		},
		Handler: func(page *websocket.Conn) {
			code, err := s.runShell(r.Context(), page, r.URL.Query())
			last := wire.ShellMessage{ExitCode: code}
			if err != nil {
				last.Error = err.Error()
			}

			_ = page.SetWriteDeadline(time.Now().Add(writeTimeout))
			_ = websocket.JSON.Send(page, last) // fails if the page is gone
		},
	}.ServeHTTP(httpapi.HijackableWriter{ResponseWriter: w}, r)
	return nil
}

// shell is a running exec with a terminal.
type shell struct {
	api      engineClient
	taskID   string
	path     string // of the exec in the Engine API
	terminal io.ReadWriteCloser
}

func (s *Server) runShell(ctx context.Context, page *websocket.Conn, params url.Values) (exitCode *int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	sh, err := s.startShell(ctx, params)
	if err != nil {
		return nil, err
	}
	defer sh.terminal.Close()

	page.PayloadType = websocket.BinaryFrame
	page.MaxPayloadBytes = maxShellFrame
	defer context.AfterFunc(ctx, func() {
		_ = sh.terminal.Close()
		_ = page.SetDeadline(time.Now())
	})()
	go func() { // ends when the page's connection is closed
		defer cancel()
		sh.forwardInput(ctx, page)
	}()

	output := bufio.NewReader(sh.terminal)
	first, _ := output.ReadSlice('\n')
	pid, err := strconv.ParseUint(strings.TrimSpace(string(first)), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("cannot start sh, which the task's image must have: %s", bytes.TrimSpace(first))
	}

	_, _ = io.Copy(page, output) // the exec's state tells why it ended

	var state container.ExecInspectResponse
	if sh.api.do(ctx, http.MethodGet, sh.path+"/json", nil, &state) != nil || state.Running || state.ExitCode == nil {
		sh.hangUp(ctx, pid)
		return nil, errors.New("the connection to the task has ended")
	}
	return state.ExitCode, nil
}

func (s *Server) startShell(ctx context.Context, params url.Values) (*shell, error) {
	id, err := s.authorizeShell(ctx, params.Get("task"))
	if err != nil {
		return nil, err
	}

	rows, _ := strconv.ParseUint(params.Get("rows"), 10, 16)
	cols, _ := strconv.ParseUint(params.Get("cols"), 10, 16)
	request := container.ExecCreateRequest{
		Cmd:          []string{"sh", "-c", shellScript},
		Env:          []string{"TERM=xterm-256color"},
		Tty:          true,
		ConsoleSize:  &[2]uint{uint(cmp.Or(rows, 24)), uint(cmp.Or(cols, 80))},
		AttachStdin:  true,
		AttachStdout: true,
		AttachStderr: true,
	}

	var created container.ExecCreateResponse
	if err := s.engine().do(ctx, http.MethodPost, "/containers/"+id+"/exec", request, &created); err != nil {
		return nil, err
	}

	path := "/exec/" + url.PathEscape(created.ID)
	upgrade := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	body, err := s.engine().open(ctx, http.MethodPost, path+"/start", container.ExecStartRequest{Tty: true}, upgrade)
	if err != nil {
		return nil, err
	}

	terminal, ok := body.(io.ReadWriteCloser)
	if !ok {
		return nil, errors.Join(errors.New("the task's node opened no terminal"), body.Close())
	}
	return &shell{s.engine(), id, path, terminal}, nil
}

// authorizeShell returns the ID of the task if ctx's person may have a shell in it.
func (s *Server) authorizeShell(ctx context.Context, taskID string) (string, error) {
	swarm, err := s.cfg.Observe()
	if err != nil {
		return "", err
	}

	task, err := s.newReader(ctx, swarm).Task(taskID)
	if err != nil {
		return "", err
	}
	if err := personOf(ctx).Check(roles.Deploy, task.Stack); err != nil {
		return "", err
	}
	if task.State != "running" {
		return "", fmt.Errorf("task %s is %s: a shell needs a running task", task.Name, task.State)
	}

	return task.ID, Announce(ctx, s.cfg.API, shoalapi.PathTaskShell.For(task.ID))
}

// Announce has the leader check the fence for ctx's person and write an audit entry, at a path such as
// [shoalapi.PathTaskShell].
func Announce(ctx context.Context, api http.Handler, path string) error {
	err := engineClient{api}.do(ctx, http.MethodPost, path, nil, nil)
	if refusal, ok := errors.AsType[*wire.Error](err); ok && refusal.Status == http.StatusForbidden {
		return errdefs.ErrPermissionDenied.WithMessage(err.Error()) // a caller outside the console knows no wire.Error
	}
	return err
}

// forwardInput passes on keys and size changes until the page is gone.
func (sh *shell) forwardInput(ctx context.Context, page *websocket.Conn) {
	// Errors of the terminal are left to its reader, which may still have output to deliver.
	forward := websocket.Codec{Unmarshal: func(data []byte, frameType byte, _ any) error {
		var m wire.ShellMessage
		if frameType == websocket.BinaryFrame {
			_, _ = sh.terminal.Write(data)
		} else if json.Unmarshal(data, &m) == nil {
			_ = sh.api.do(ctx, http.MethodPost, fmt.Sprintf("%s/resize?h=%d&w=%d", sh.path, m.Rows, m.Cols), nil, nil)
		}
		return nil
	}}

	for {
		if forward.Receive(page, nil) != nil {
			return
		}
	}
}

// hangUp ends the shell and its jobs, as closing a terminal would. As in Docker, an exec outlives its client.
func (sh *shell) hangUp(ctx context.Context, pid uint64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), hangUpTimeout)
	defer cancel()

	// If this fails, the shell ends with its task.
	var created container.ExecCreateResponse
	request := container.ExecCreateRequest{Cmd: []string{"sh", "-c", fmt.Sprint("kill -HUP ", pid)}}
	if sh.api.do(ctx, http.MethodPost, "/containers/"+sh.taskID+"/exec", request, &created) == nil {
		start := container.ExecStartRequest{Detach: true}
		_ = sh.api.do(ctx, http.MethodPost, "/exec/"+url.PathEscape(created.ID)+"/start", start, nil)
	}
}
