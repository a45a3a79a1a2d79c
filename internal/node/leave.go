package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/node/manager"
)

// leaveTimeout bounds leaving the swarm, including the removal of all tasks.
const leaveTimeout = 3 * time.Minute

// Leave leaves the swarm. It stops the node's tasks and deletes its swarm state.
func (n *localNode) Leave(ctx context.Context, force bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	if err := n.checkLeave(force); err != nil {
		return err
	}
	if n.suspended.Load() != nil {
		return n.leaveSuspended(ctx)
	}

	m := n.member.Load()

	// Finish even if the client disconnects: a node that stopped halfway would be neither in the swarm nor out.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()

	if m.manager != nil {
		if err := m.manager.Resign(ctx); err != nil {
			n.log.Warn("failed to leave the Raft group: this manager still counts towards the quorum",
				"node", m.state.NodeID, "error", err)
		}
	}

	n.leaveNetworks(ctx)
	n.control.Deactivate(control.NotInSwarm)
	m.cancel()
	select {
	case <-m.done:
	case <-ctx.Done():
		return errdefs.ErrUnavailable.WithMessage(
			"leaving the swarm did not finish within " + leaveTimeout.String() + ": run the command again")
	}

	if m.manager != nil {
		m.manager.ReleaseFloatingAddresses()
	}

	n.member.Store(nil)
	if err := m.announceLeave(ctx, n); err != nil {
		n.log.Info("failed to notify the managers; they will notice the missing heartbeats",
			"node", m.state.NodeID, "error", err)
	}

	return n.removeSwarmState(ctx)
}

// checkLeave returns an error unless this node may leave its swarm. n.mu must be held.
func (n *localNode) checkLeave(force bool) error {
	switch m, st := n.member.Load(), n.suspended.Load(); {
	case st == nil && m == nil:
		return errdefs.ErrUnavailable.WithMessage("This node is not part of a swarm")
	case force:
	case st != nil && st.damage != "":
		return errdefs.ErrUnavailable.WithMessage(st.damage)
	case st != nil:
		return errdefs.ErrUnavailable.WithMessage(
			"Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.")
	case m.manager != nil:
		return errdefs.ErrUnavailable.WithMessage(leaveWarning(m.manager))
	}
	return nil
}

// removeSwarmState removes the task containers, the swarm's networks and the swarm directory's contents.
func (n *localNode) removeSwarmState(ctx context.Context) error {
	return errors.Join(
		n.removeTasks(ctx),
		n.releaseVolumes(ctx),
		n.adoptImages(ctx),
		hostNetwork{n}.Apply(ctx, network.Desired{}),
		clearSwarmDir(n.swarmDir()),
		os.RemoveAll(n.historyDir()),
	)
}

// leaveWarning returns the error text for a manager that leaves without --force.
func leaveWarning(m *manager.Manager) string {
	message := "You are attempting to leave the swarm on a node that is participating as a manager. "
	if rest := len(m.Managers()) - 1; rest > 0 {
		return message + fmt.Sprintf(
			"With `--force` it hands over and leaves %s, of which %d must be reachable for changes.",
			text.Count(rest, "manager"), rest/2+1)
	}
	return message + "Removing the last manager erases all current state of the swarm. " +
		"Use `--force` to ignore this message. "
}

// removeTasks removes all task containers.
func (n *localNode) removeTasks(ctx context.Context) error {
	list, err := n.engine.List(ctx, taskContainers)
	if err != nil {
		return err
	}

	var errs []error
	for _, c := range list {
		if err := n.engine.Purge(ctx, c.ID, true); err != nil && !errdefs.IsNotFound(err) {
			errs = append(errs, err)
		}
	}

	return errors.Join(errs...)
}

// clearSwarmDir empties the swarm directory, except for what was set aside. state.json goes first: without it the node
// is in no swarm, whatever else a crash leaves.
func clearSwarmDir(dir string) error {
	if err := durable.Remove(statePath(dir)); err != nil {
		return err
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	var errs []error
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), setAsidePrefix) {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}

	return errors.Join(errs...)
}

const (
	// goodbyeTimeout bounds notifying the managers that the node has left, or that its daemon stops.
	goodbyeTimeout   = 2 * time.Second
	maxParallelKills = 8
)

// announceLeave kills the node's tasks and notifies the managers, so that they reschedule them at once. The agent
// must have stopped. An error is harmless: the managers then notice the missing heartbeats.
func (m *member) announceLeave(ctx context.Context, n *localNode) error {
	// Kill first, so that a task never runs alongside its replacement.
	if err := n.killTasks(ctx); err != nil {
		return err
	}

	return m.sayFarewell(ctx, n, protocol.PathGoodbye)
}

// sayFarewell posts the node's last message to another manager, if there is one.
func (m *member) sayFarewell(ctx context.Context, n *localNode, path string) error {
	addrs := m.otherManagerAddrs()
	if len(addrs) == 0 {
		return nil
	}

	// Through another manager than its own, the message could overtake the last heartbeat.
	if last := m.link.Load(); last != nil {
		if i := slices.Index(addrs, last.RemoteAddr().String()); i > 0 {
			addrs[0], addrs[i] = addrs[i], addrs[0]
		}
	}

	ctx, cancel := context.WithTimeout(ctx, goodbyeTimeout)
	defer cancel()

	config := link.DialConfig{
		Identity: m.identity,
		Boot:     m.announcedBoot(n),
		Dial:     n.machine.Dial,
		Log:      n.log,
	}
	l, err := dialFirst(ctx, addrs, func(ctx context.Context, addr string) (*link.Link, error) {
		return link.Dial(ctx, addr, config)
	})
	if err != nil {
		return err
	}

	return errors.Join(protocol.Post(ctx, l, path, struct{}{}), l.Close())
}

// killTasks sends SIGKILL to all running task containers.
func (n *localNode) killTasks(ctx context.Context) error {
	list, err := n.engine.List(ctx, taskContainers)
	if err != nil {
		return err
	}

	var group errgroup.Group
	group.SetLimit(maxParallelKills)
	for _, c := range list {
		if c.State != container.StateRunning {
			continue
		}

		group.Go(func() error {
			err := n.engine.Kill(ctx, c.ID, "SIGKILL")
			if errdefs.IsConflict(err) || errdefs.IsNotFound(err) {
				return nil // already exited
			}

			return err
		})
	}

	return group.Wait()
}

// taskContainers selects all containers that belong to tasks.
var taskContainers = engine.ListOptions{All: true, Filters: map[string][]string{"label": {labelTaskID}}}
