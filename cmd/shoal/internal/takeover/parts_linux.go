package takeover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// idleTime ends an idle container that nobody has removed.
	idleTime = 10 * time.Minute
	// requestTimeout is how long the leading container waits for its request.
	requestTimeout = 2 * time.Minute
)

// playPart does the work of one of a takeover's containers.
func playPart(ctx context.Context, cli command.Cli, part string) error {
	switch part {
	case fleet.PartIdle:
		_ = wait.Sleep(ctx, idleTime) // a signal is the usual end
		return nil
	case fleet.PartNode, fleet.PartLead:
	default:
		return errors.New("--part is for a takeover's own containers")
	}

	if err := os.Chdir(setup.HostMount); err != nil {
		return fmt.Errorf("--part is for a takeover's own containers: %w", err)
	}
	if err := unix.Chroot("."); err != nil {
		return err
	}

	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGPIPE) // outlive a lost connection
	m := setup.ThisMachine(nil)
	if part == fleet.PartLead {
		return lead(ctx, cli, m)
	}

	return serveNode(ctx, m)
}

func serveNode(ctx context.Context, m *setup.Machine) error {
	h, err := fleet.NewHost(m)
	if err != nil {
		return err
	}

	registerMachines(h, m)
	carry.Register(h)
	return h.Serve(ctx, setup.OpenStdio())
}

// machineCli is a Cli that leads to the machine's own daemon.
type machineCli struct {
	command.Cli
	api client.APIClient
}

func (c machineCli) Client() client.APIClient { return c.api }

// lead reads a request and does it. Its first two lines of output are the handshake that [startLead] awaits.
func lead(ctx context.Context, cli command.Cli, m *setup.Machine) error {
	stdio := setup.OpenStdio()
	giveUp := time.AfterFunc(requestTimeout, func() { stdio.Close() })
	fmt.Fprint(stdio, leadGreeting)

	var r request
	if err := json.NewDecoder(io.LimitReader(stdio, maxRequestSize)).Decode(&r); err != nil {
		return fmt.Errorf("the client left before it began, and nothing was changed: %w", err)
	}

	giveUp.Stop()
	fmt.Fprint(stdio, leadReceipt)

	api, err := client.New(client.WithDialContext(m.DialDaemon))
	if err != nil {
		return err
	}
	if _, err := api.Ping(ctx, client.PingOptions{NegotiateAPIVersion: true}); err != nil {
		return err
	}

	f, err := fleet.Connect(ctx, machineCli{cli, api})
	if err != nil {
		return err
	}
	defer f.Close(ctx)

	return newTakeover(f, &r, nil, stdio).run(ctx)
}
