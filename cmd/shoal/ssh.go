package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/connhelper"
	"github.com/docker/cli/cli/connhelper/ssh"
	cliflags "github.com/docker/cli/cli/flags"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/bearer"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/machines"
	"shoal.dev/shoal/cmd/shoal/internal/multiplex"
)

// configureSSH makes ssh://USER@HOST addresses run `shoal system dial-stdio` on the remote host instead of docker.
func configureSSH(dc *command.DockerCli, opts *cliflags.ClientOptions) error {
	host, err := daemonHost(dc, opts)
	if err != nil || !strings.HasPrefix(host, "ssh://") {
		return nil // a missing context is reported when it is used
	}

	dial, err := machines.DialContext(dc, dc.CurrentContext(), host, newSSHDial)
	if err != nil {
		return err
	}

	return command.WithAPIClientOptions(client.WithDialContext(dial))(dc)
}

// newSSHDial implements [machines.SSHDialer].
func newSSHDial(host string, options ...string) (machines.Dial, error) {
	u, err := url.Parse(host)
	if err != nil {
		return nil, err
	}

	spec, err := ssh.NewSpec(u)
	if err != nil {
		return nil, fmt.Errorf("ssh host connection is not valid: %w", err)
	}

	remote := []string{"shoal", "system", "dial-stdio"}
	if strings.Trim(spec.Path, "/") != "" {
		remote = []string{"shoal", "--host=unix://" + spec.Path, "system", "dial-stdio"}
	}

	// Limit the time to connect, and do not allocate a terminal.
	args, err := spec.Command(slices.Concat(options, []string{"-o", "ConnectTimeout=30", "-T"}), remote...)
	if err != nil {
		return nil, err
	}

	helper, err := connhelper.GetCommandConnectionHelper("ssh", args...)
	if err != nil {
		return nil, err
	}

	dialer := multiplex.NewDialer(func(ctx context.Context) (net.Conn, error) {
		conn, err := helper.Dialer(ctx, "", "")
		if pipes, ok := conn.(halfCloser); ok {
			conn = sshConn{pipes}
		}
		return conn, err
	})
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := dialer.Dial(ctx)
		if multiplex.SharesLogin(conn) {
			daemon.AllowReadAhead(ctx)
		}
		return conn, classifyLoginError(err)
	}
	return dial, nil
}

// classifyLoginError returns [os.ErrPermission] if the remote user may not open the daemon's socket, and any other
// error as it is. The API client would say that no daemon runs. Only text comes from the remote command.
func classifyLoginError(err error) error {
	if err != nil && strings.Contains(err.Error(), "connect: permission denied") {
		return os.ErrPermission
	}
	return err
}

// replaceDialStdio lets `system dial-stdio` serve all the connections of a client that asks for that.
func replaceDialStdio(root *cobra.Command, dc *command.DockerCli) {
	findSubcommand(findSubcommand(root, "system"), "dial-stdio").RunE = func(cmd *cobra.Command, _ []string) error {
		return multiplex.Serve(cmd.Context(), os.Stdin, os.Stdout, dc.Client().Dialer())
	}
}

// halfCloser is a connection whose directions can be closed separately.
type halfCloser interface {
	net.Conn
	CloseRead() error
	CloseWrite() error
}

// sshConn is a connection over the standard input and output of ssh.
type sshConn struct{ halfCloser }

// Close closes the input first, which makes ssh exit. docker/cli begins with the output, and on Windows that waits
// forever for a read that has just started.
func (c sshConn) Close() error { return errors.Join(c.CloseWrite(), c.halfCloser.Close()) }

// daemonHost returns the address of the daemon that the client will connect to.
func daemonHost(dc *command.DockerCli, opts *cliflags.ClientOptions) (string, error) {
	if len(opts.Hosts) == 1 {
		return opts.Hosts[0], nil
	}

	name := dc.CurrentContext()
	if name == command.DefaultContextName {
		return os.Getenv(client.EnvOverrideHost), nil
	}

	return bearer.ContextHost(dc.ContextStore(), name)
}
