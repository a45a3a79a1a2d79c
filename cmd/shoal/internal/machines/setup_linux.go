package machines

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/monitor/doctor"
)

func runSetup(ctx context.Context, dockerCLI command.Cli, o setupOptions) error {
	if err := checkTimeout(o.timeout); err != nil {
		return err
	}
	if err := checkZone(o.zone); err != nil && o.zone != "" {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("shoal setup needs root: run it with sudo")
	}

	// Install files that every user can read, and outlive a lost connection.
	unix.Umask(0o022)
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGPIPE)

	switch {
	case !o.serve:
		return setUpLocally(ctx, dockerCLI, o)
	case o.inContainer:
		return serveInContainer(ctx)
	}

	if _, err := serveStdio(ctx); err != nil {
		return cli.StatusError{StatusCode: 1} // the client has printed it
	}

	return nil
}

func serveStdio(ctx context.Context) (warnings []doctor.Finding, err error) {
	confirmed := make(chan os.Signal, 1)
	signal.Notify(confirmed, unix.SignalNum(setup.ConfirmSignal))

	m := setup.ThisMachine(confirmed)
	err = m.Serve(ctx, setup.OpenStdio())
	return m.Warnings(), err
}

func serveInContainer(ctx context.Context) error {
	if err := os.Chdir(setup.HostMount); err != nil {
		return err
	}

	errorFile, err := os.Create(setup.ErrorFile)
	if err != nil {
		return err
	}
	defer errorFile.Close()

	warningsFile, err := os.Create(setup.WarningsFile)
	if err != nil {
		return err
	}
	defer warningsFile.Close()

	if err := unix.Chroot("."); err != nil {
		return err
	}

	warnings, err := serveStdio(ctx)
	if err != nil {
		fmt.Fprint(errorFile, err)
		return cli.StatusError{StatusCode: 1}
	}

	_ = json.NewEncoder(warningsFile).Encode(warnings) // the installation has succeeded
	return nil
}

func setUpLocally(ctx context.Context, streams command.Streams, o setupOptions) error {
	src, err := openSource(o.from, streams.Err())
	if err != nil {
		return err
	}

	m := setup.ThisMachine(nil)
	if err := m.Lock(ctx, rand.Text()); err != nil {
		return err
	}

	facts, err := m.Inspect(ctx, defaultPort)
	if err != nil {
		return err
	}

	isMember := facts.NodeID != "" || facts.Dormant

	// The machine may become a worker, and setup is the way to repair a node whose daemon does not start.
	for i, p := range facts.Problems {
		isMember = isMember || p.Check == setup.CheckDaemon
		if p.Check == portCheck(defaultPort) || p.Check == setup.CheckDaemon {
			facts.Problems[i].Level = doctor.Warning
		}
	}

	warnings, err := splitProblems(facts.Problems, o.force)
	for _, text := range warnings {
		fmt.Fprintln(streams.Err(), "WARNING:", text)
	}
	if err != nil {
		return new(progress).explain(ctx, err, nothingChanged)
	}
	if isDowngrade(facts.Version, src.version) && !o.downgrade {
		return downgradeError("this machine", facts.Version, src.version)
	}

	r := setup.Request{Labels: zoneLabels(o.zone), Timeout: o.timeout, Force: o.force}
	var file []byte
	if facts.Version != src.version || o.force {
		file, err = src.read(runtime.GOARCH, facts.Format)
		if err != nil {
			return err
		}

		r.Version = src.version
		fmt.Fprintln(streams.Out(), "Installing Shoal", src.version)
	}

	if err := m.Install(ctx, r, bytes.NewReader(file)); err != nil {
		return err
	}

	warnings, _ = splitProblems(m.Warnings(), true)
	for _, text := range warnings {
		fmt.Fprintln(streams.Err(), "WARNING:", text)
	}

	sudoShoal := "sudo shoal"
	if facts.Format == release.Archive {
		sudoShoal = "sudo " + m.ArchivePrefix() + "/bin/shoal" // sudo does not search there on RHEL and its relatives
	}

	fmt.Fprintf(streams.Out(), "Shoal %s is running.\n", src.version)
	switch {
	case m.IsLocked(ctx):
		fmt.Fprintf(streams.Out(), "This manager is locked and has no vote. Run:\n  %s swarm unlock\n", sudoShoal)
	case !isMember:
		fmt.Fprintln(streams.Out(), "To start a swarm, run:", sudoShoal, "swarm init")
	}

	return nil
}
