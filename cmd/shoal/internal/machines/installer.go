package machines

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/jsonmessage"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/doctor"
)

const (
	// installerName names the container and its image. A node can have only one, which keeps two upgrades apart.
	installerName = "shoal-upgrade"
	// cleanupTimeout limits the removal of both.
	cleanupTimeout = 15 * time.Second
	// outcomeMargin is added to the time that a start and a rollback may take.
	outcomeMargin = 3 * time.Minute
	// maxInstallerOutput limits what is read from the container, in bytes. A session takes a few thousand.
	maxInstallerOutput = 1 << 20
)

var errUpgradeRunning = errors.New("another upgrade is at work here; an interrupted one ends by itself")

// installer runs `shoal setup --serve` on a node, in a privileged container. A container needs nothing but the Engine
// API, which managers of every version relay, and it outlives the daemon, so it can bring back the previous one.
type installer struct {
	swarm *swarmView
	node  swarm.Node
	api   *client.Client // the node's own
	id    string         // of the container, once it exists
}

func newInstaller(s *swarmView, n swarm.Node) (*installer, error) {
	api, err := daemon.NewClient(s.api, shoalapi.HeaderNode, n.ID)
	return &installer{swarm: s, node: n, api: api}, err
}

// removeOldInstallers removes what interrupted upgrades have left. It fails if one is still running.
func removeOldInstallers(ctx context.Context, s *swarmView) error {
	var g errgroup.Group
	g.SetLimit(maxParallel)
	for _, n := range s.nodes {
		if !isReady(n) {
			continue
		}

		g.Go(func() error {
			in, err := newInstaller(s, n)
			if err != nil {
				return err
			}
			defer in.api.Close()

			if err := in.remove(ctx, installerName); errors.Is(err, errUpgradeRunning) {
				return errorOn(nodeName(n), err)
			}

			return nil // a node that does not respond fails when its turn comes
		})
	}

	return g.Wait()
}

// remove deletes a container that has exited and its image, whichever exist.
func (in *installer) remove(ctx context.Context, ref string) error {
	_, err := in.api.ContainerRemove(ctx, ref, client.ContainerRemoveOptions{})
	if err == nil || errdefs.IsNotFound(err) {
		_, err = in.api.ImageRemove(ctx, installerName, client.ImageRemoveOptions{PruneChildren: true})
	}

	switch {
	case errdefs.IsConflict(err):
		return errUpgradeRunning
	case errdefs.IsNotFound(err):
		return nil
	}

	return err
}

// close removes the container once it has exited. If that takes long, it is left to the next upgrade.
func (in *installer) close(ctx context.Context) {
	if in.id != "" {
		_ = setup.Poll(ctx, cleanupTimeout, func(ctx context.Context) error { return in.remove(ctx, in.id) })
	}

	in.api.Close()
}

// connect runs the source's installer on the node.
func (in *installer) connect(ctx context.Context, src *source) (*setup.Client, error) {
	image, err := src.image(goArch(in.node.Description.Platform.Architecture))
	if err != nil {
		return nil, err
	}
	if err := in.create(ctx, image); err != nil {
		return nil, err
	}

	machine, err := in.start(ctx)
	if err != nil {
		return nil, fmt.Errorf("starting the installer: %w\n"+
			"if the node runs no container, unpack the client there and run: sudo shoal setup", err)
	}

	return machine, nil
}

// install replaces the node's version and waits for the outcome.
func (in *installer) install(ctx context.Context, src *source, r setup.Request) error {
	machine, err := in.connect(ctx, src)
	if err != nil {
		return err
	}
	defer machine.Close()

	if err := machine.Lock(ctx, rand.Text()); err != nil {
		return err
	}

	facts, err := machine.Inspect(ctx, defaultPort)
	if err != nil {
		return err
	}
	if facts.NodeID != in.node.ID {
		return errors.New("its shoald is not the one that /etc/shoal/daemon.json describes; replace it by hand")
	}

	file, err := src.read(goArch(in.node.Description.Platform.Architecture), facts.Format)
	if err != nil {
		return err
	}

	r.HangUp = true
	if _, err := machine.Install(ctx, r, bytes.NewReader(file)); !errors.Is(err, setup.ErrDisconnected) {
		return err
	}

	machine.Close()
	return in.awaitOutcome(ctx, r)
}

func (in *installer) create(ctx context.Context, image []byte) error {
	layer := client.ImageImportSource{Source: bytes.NewReader(image), SourceName: "-"}
	messages, err := in.api.ImageImport(ctx, layer, installerName, client.ImageImportOptions{})
	if err == nil {
		defer messages.Close()
		err = jsonmessage.DisplayStream(messages, io.Discard)
	}
	if err != nil {
		return fmt.Errorf("sending the installer: %w", err)
	}

	created, err := in.api.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name: installerName,
		Config: &container.Config{
			Image:     installerName,
			Cmd:       []string{"/shoal", "setup", "--serve", "--in-container"},
			OpenStdin: true,
			StdinOnce: true,
		},
		HostConfig: &container.HostConfig{
			Privileged:  true,
			PidMode:     "host", // systemctl needs to see systemd
			NetworkMode: "host",
			Binds:       []string{"/:" + setup.HostMount},
			LogConfig:   container.LogConfig{Type: "none"},
		},
	})
	if errdefs.IsConflict(err) {
		return errUpgradeRunning
	}

	in.id = created.ID
	return err
}

// start starts the container and connects to its standard streams.
func (in *installer) start(ctx context.Context) (*setup.Client, error) {
	conn, err := daemon.StartAttached(ctx, in.api, in.id)
	if err != nil {
		return nil, err
	}

	return setup.NewClient(stream{io.LimitReader(conn, maxInstallerOutput), conn, conn.Close})
}

// awaitOutcome waits until the container has exited and returns its error. It confirms the new version as soon as the
// managers see it.
func (in *installer) awaitOutcome(ctx context.Context, r setup.Request) error {
	var exitCode int
	err := setup.Poll(ctx, 2*r.Timeout+outcomeMargin, func(ctx context.Context) error {
		result, err := in.api.ContainerInspect(ctx, in.id, client.ContainerInspectOptions{})
		if err != nil {
			return err
		}
		if state := result.Container.State; state != nil && !state.Running {
			exitCode = state.ExitCode
			return nil
		}

		if r.AwaitConfirmation && in.checkNode(ctx, r.Version) == nil {
			_, err = in.api.ContainerKill(ctx, in.id, client.ContainerKillOptions{Signal: setup.ConfirmSignal})
		}

		return errors.Join(errors.New("the installer is still running"), err)
	})

	switch {
	case err != nil:
		return fmt.Errorf("the outcome is unknown: %w\nrun there: journalctl -u shoal", err)
	case exitCode != 0:
		reason := string(in.readFile(ctx, setup.ErrorFile))
		return errors.New(cmp.Or(reason, fmt.Sprint("the installer exited with code ", exitCode)))
	}

	return nil
}

// printWarnings prints what the installation has found without being stopped by it.
func (in *installer) printWarnings(ctx context.Context, w io.Writer) {
	var problems []doctor.Finding
	_ = json.Unmarshal(in.readFile(ctx, setup.WarningsFile), &problems) // the installation has succeeded in any case

	warnings, _ := splitProblems(problems, true)
	for _, warning := range warnings {
		fmt.Fprintf(w, "WARNING for %s:\n    %s\n", nodeName(in.node), warning)
	}
}

// readFile returns a file that the container has left, or nil if it cannot be read.
func (in *installer) readFile(ctx context.Context, path string) []byte {
	result, err := in.api.CopyFromContainer(ctx, in.id, client.CopyFromContainerOptions{SourcePath: path})
	if err != nil {
		return nil
	}
	defer result.Content.Close()

	archive := tar.NewReader(io.LimitReader(result.Content, daemon.MaxShortResponse))
	_, _ = archive.Next()
	text, _ := io.ReadAll(archive)
	return text
}

// checkNode returns nil if the managers see the node ready and with this version.
func (in *installer) checkNode(ctx context.Context, version string) error {
	if err := in.swarm.checkReady(ctx, in.node.ID); err != nil {
		return err
	}
	if got := nodeVersion(*in.swarm.node(in.node.ID)); got != version {
		return fmt.Errorf("it still runs %s", got)
	}

	return nil
}
