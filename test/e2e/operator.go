package e2e

import (
	"bufio"
	"context"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// OperatorLab runs clients on the outside host, with a token for operator:shop.
type OperatorLab struct {
	*TestLab
	WorkDir, Token string
}

// ClientCommand returns a command of the client that runs with the operator's token.
func (o *OperatorLab) ClientCommand(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(o.T.Context(), time.Minute)
	o.T.Cleanup(cancel)

	cmd := o.CommandWithToken(ctx, 2, o.Token, args...)
	cmd.Dir = o.WorkDir
	cmd.Env = append(cmd.Env, "HOME="+o.WorkDir, "DOCKER_CONFIG="+filepath.Join(o.WorkDir, ".shoal"))
	return cmd
}

// Want checks a command's exit code and a part of its output.
func (o *OperatorLab) Want(code int, text string, args ...string) {
	o.T.Helper()
	cmd := o.ClientCommand(args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) {
		o.T.Errorf("shoal %q: got %v and %s, want the exit code %d and %q", args, err, out, code, text)
	}
}

// RunningClient is a client on node1 whose streams the test holds.
type RunningClient struct {
	Tl  *TestLab
	Cmd *exec.Cmd
	In  io.WriteCloser
	Out *bufio.Reader // with standard error
}

// ReadUntil returns the next line that has the text.
func (c *RunningClient) ReadUntil(text string) string {
	c.Tl.T.Helper()
	for all := ""; ; {
		line, err := c.Out.ReadString('\n')
		if strings.Contains(line, text) {
			return line
		}

		all += line
		if err != nil {
			c.Tl.T.Fatalf("%v: got %q and %v, want %q", c.Cmd.Args, all, err, text)
		}
	}
}

// WantExit waits until the client has ended, which it must do with that exit code.
func (c *RunningClient) WantExit(code int) {
	c.Tl.T.Helper()
	rest, err := io.ReadAll(c.Out)
	if err != nil {
		c.Tl.T.Fatalf("%v: got %q and %v, want its exit", c.Cmd.Args, rest, err)
	}
	if err := c.Cmd.Wait(); c.Cmd.ProcessState.ExitCode() != code {
		c.Tl.T.Errorf("%v: got %v after %q, want the exit code %d", c.Cmd.Args, err, rest, code)
	}
}

// RunWithToken runs the outside client against node 1, and returns all that it has printed.
func (tl *TestLab) RunWithToken(token string, args ...string) (string, error) {
	out, err := tl.CommandWithToken(tl.T.Context(), 1, token, args...).CombinedOutput()
	return string(out), err
}
