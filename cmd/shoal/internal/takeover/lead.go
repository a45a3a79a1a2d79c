package takeover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// leadName names the container that runs the steps.
	leadName = "shoal-takeover-lead"
	// It prints leadGreeting, reads its request, and prints leadReceipt.
	leadGreeting = "shoal: leading\n"
	leadReceipt  = "shoal: begun\n"
	// maxRequestSize limits that request, in bytes.
	maxRequestSize = 256 << 20
	// followPatience is how long the client tries to reach that container's node.
	followPatience = time.Minute
)

// leader is the leading container, as the client sees it.
type leader struct {
	api      *client.Client // its node's
	nodeName string
	id       string
}

func newLeader(manager client.APIClient, nodeID, nodeName string) (*leader, error) {
	api, err := daemon.NewClient(manager, shoalapi.HeaderNode, nodeID)
	return &leader{api: api, nodeName: daemon.Printable(nodeName), id: leadName}, err
}

// findLeaders returns the leading containers that earlier commands have left on the ready managers.
func findLeaders(ctx context.Context, manager client.APIClient) (running, ended []*leader, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	nodes, err := manager.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, nil, err
	}

	for _, n := range nodes.Items {
		if n.Spec.Role != swarm.NodeRoleManager || n.Status.State != swarm.NodeStateReady {
			continue
		}

		l, err := newLeader(manager, n.ID, n.Description.Hostname)
		if err != nil {
			return nil, nil, err
		}

		state, err := l.inspect(ctx)
		switch {
		case errdefs.IsNotFound(err):
			l.api.Close()
		case err != nil:
			return nil, nil, fmt.Errorf("on %s: %w", l.nodeName, err)
		case state.Running:
			running = append(running, l)
		default:
			ended = append(ended, l)
		}
	}

	return running, ended, nil
}

func (l *leader) inspect(ctx context.Context) (*container.State, error) {
	result, err := l.api.ContainerInspect(ctx, l.id, client.ContainerInspectOptions{})
	if err != nil {
		return nil, err
	}
	if result.Container.State == nil {
		return nil, errors.New("the daemon tells no state of " + leadName)
	}

	l.id = result.Container.ID
	return result.Container.State, nil
}

// startLead hands a request to a new leading container, on the manager that the client talks to.
func startLead(ctx context.Context, manager client.APIClient, r *request) (*leader, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	info, err := manager.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, err
	}

	l, err := newLeader(manager, info.Info.Swarm.NodeID, info.Info.Name)
	if err != nil {
		return nil, err
	}

	l.id, err = fleet.CreateContainer(ctx, l.api, leadName, fleet.PartLead)
	if errdefs.IsConflict(err) {
		return nil, errors.New("another takeover has just begun: run the command again to follow it")
	} else if err != nil {
		return nil, err
	}

	conn, err := daemon.StartAttached(ctx, l.api, l.id)
	if err != nil {
		return nil, fmt.Errorf("starting the container %s: %w", leadName, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return nil, err
	}

	_, err = io.ReadFull(conn, make([]byte, len(leadReceipt)))
	return l, err
}

// follow prints the container's log until it ends, and removes it. It fails if the container has.
func (l *leader) follow(ctx context.Context, streams command.Streams) error {
	defer l.api.Close()

	stdout := &resumedWriter{w: streams.Out(), shown: len(leadGreeting + leadReceipt)}
	stderr := &resumedWriter{w: streams.Err()}
	for lastSeen := time.Now(); ; {
		state, err := l.copyLog(ctx, stdout, stderr)
		switch {
		case err == nil && !state.Running:
			fleet.RemoveContainer(ctx, l.api, l.id)
			return explainExit(state.ExitCode)
		case state != nil:
			lastSeen = time.Now()
		case time.Since(lastSeen) > followPatience, errdefs.IsNotFound(err):
			return fmt.Errorf("%s\nRun the same command again: it follows the takeover, or goes on with it",
				fill(fmt.Sprintf("lost the takeover on %s: %v", l.nodeName, err), "", ""))
		}

		if err := wait.Sleep(ctx, retryInterval); err != nil {
			fmt.Fprintf(streams.Err(), "\nThe takeover goes on, and the same command follows it. To halt it:\n  %s\n",
				l.haltCommand())
			return err
		}
	}
}

func (l *leader) haltCommand() string { return "shoal --node " + l.nodeName + " kill " + leadName }

// copyLog prints what is new in the log, until the container ends or the connection breaks. It returns the state from
// before, if it has got that, so the log of a container that has ended is complete.
func (l *leader) copyLog(ctx context.Context, stdout, stderr *resumedWriter) (*container.State, error) {
	inspectCtx, cancel := context.WithTimeout(ctx, followPatience)
	defer cancel()

	state, err := l.inspect(inspectCtx)
	if err != nil {
		return nil, err
	}

	options := client.ContainerLogsOptions{ShowStdout: true, ShowStderr: true, Follow: true}
	log, err := l.api.ContainerLogs(ctx, l.id, options)
	if err != nil {
		return nil, err
	}
	defer log.Close()

	stdout.read, stderr.read = 0, 0
	_, err = stdcopy.StdCopy(stdout, stderr, log)
	return state, err
}

func explainExit(code int) error {
	switch code {
	case 0:
		return nil
	case 1:
		return cli.StatusError{StatusCode: 1} // the log has the reason
	}

	return errors.New("the takeover was cut off: run the same command again, or the one for the other way")
}

// resumedWriter passes on what it has not yet shown of a stream that is read again and again.
type resumedWriter struct {
	w           io.Writer
	read, shown int // in bytes
}

func (r *resumedWriter) Write(p []byte) (int, error) {
	known := min(len(p), max(0, r.shown-r.read))
	r.read += len(p)
	r.shown = max(r.shown, r.read)
	_, err := r.w.Write(p[known:])
	return len(p), err
}
