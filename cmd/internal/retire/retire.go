// Package retire takes a node out of a swarm through the Engine API, for `shoal node retire` and for machines that a
// cloud ends. It keeps no state: every step can be repeated, so another caller can continue an interrupted retirement.
package retire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/cluster/intent"
)

const (
	requestTimeout = time.Minute
	// settleTimeout lets an election end before a step fails.
	settleTimeout = 10 * time.Second
)

// Retirement describes how to take one node out.
type Retirement struct {
	// API leads to a manager. DialNode returns a client whose requests the manager passes to the node with this ID.
	API      client.APIClient
	DialNode func(id string) (*client.Client, error)
	Node     swarm.Node
	// Timeout bounds the wait for the node's tasks, and that for its images. With Force tasks need only stop, and not
	// run elsewhere, and images are not waited for.
	Timeout time.Duration
	Force   bool
	// HasNoForceFlag keeps errors from recommending --force.
	HasNoForceFlag bool

	holdsImages bool
	// OnDelay, if set, gets each new reason for which the node's tasks take long to move.
	OnDelay func(reason string)
}

// Step is one part of a retirement.
type Step struct {
	Name string
	Do   func(context.Context) error
}

// The names of the steps that callers treat specially.
const (
	MoveTasks  = "move tasks"
	MoveImages = "move images"
	Leave      = "leave"
	Remove     = "remove"
)

// Steps returns the steps that the node needs, in order. Each has a deadline.
func (r *Retirement) Steps() (steps []Step) {
	add := func(name string, do func(context.Context) error) {
		steps = append(steps, Step{name, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, r.Timeout+requestTimeout)
			defer cancel()

			return do(ctx)
		}})
	}

	add("drain", r.drain)
	add(MoveTasks, r.waitForTasks)
	if r.Node.Spec.Role == swarm.NodeRoleManager {
		add("demote", r.demote)
	}
	if r.holdsImages && !r.Force {
		add(MoveImages, r.waitForImages)
	}
	if !isDown(r.Node) {
		add(Leave, r.leave)
	}
	add(Remove, r.remove)

	return steps
}

func isDown(n swarm.Node) bool { return n.Status.State == swarm.NodeStateDown }

func (r *Retirement) refreshNode(ctx context.Context) error {
	result, err := r.API.NodeInspect(ctx, r.Node.ID, client.NodeInspectOptions{})
	if err == nil {
		r.Node = result.Node
	}

	return err
}

// updateSpec tries again if it fails, since the node's own reports also change the version of its record.
func (r *Retirement) updateSpec(ctx context.Context, change func(*swarm.NodeSpec)) error {
	return setup.Poll(ctx, settleTimeout, func(context.Context) error {
		if err := r.refreshNode(ctx); err != nil {
			return err
		}

		options := client.NodeUpdateOptions{Version: r.Node.Version, Spec: r.Node.Spec}
		change(&options.Spec)
		_, err := r.API.NodeUpdate(ctx, r.Node.ID, options)
		return err
	})
}

func (r *Retirement) drain(ctx context.Context) error {
	return r.updateSpec(ctx, func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityDrain })
}

func (r *Retirement) demote(ctx context.Context) error {
	return r.updateSpec(ctx, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
}

func (r *Retirement) waitForTasks(ctx context.Context) error {
	// Remember the node's slots, since the swarm may keep no history of tasks.
	slots := map[slot]bool{}
	began, reported := time.Now(), ""
	return setup.Poll(ctx, r.Timeout, func(ctx context.Context) error {
		tasks, err := r.API.TaskList(ctx, client.TaskListOptions{})
		if err != nil {
			return err
		}

		for _, t := range tasks.Items {
			if t.NodeID == r.Node.ID && t.Slot != 0 && !r.Force {
				slots[slot{t.ServiceID, t.Slot}] = true
			}
		}

		unsettled := slices.DeleteFunc(tasks.Items, func(t swarm.Task) bool { return !holdsUp(t, r.Node, slots) })
		if len(unsettled) == 0 {
			return nil
		}

		verdicts, err := FetchVerdicts(ctx, r.API)
		if err != nil {
			return err
		}

		i := slices.IndexFunc(unsettled, func(t swarm.Task) bool {
			return t.NodeID == r.Node.ID || !isAsFarAsIntended(t, verdicts[t.ServiceID].Intent)
		})
		if i < 0 {
			return nil
		}

		reason := r.describeTask(ctx, unsettled[i])
		if r.OnDelay != nil && time.Since(began) > usualMoveTime && reason.Error() != reported {
			reported = reason.Error()
			r.OnDelay(reported)
		}
		return reason
	})
}

// usualMoveTime is how long tasks may take to move before the user is told why they wait.
const usualMoveTime = 15 * time.Second

// slot identifies a replica of a service.
type slot struct {
	serviceID string
	number    int
}

// holdsUp reports whether t has yet to stop on the drained node n, or to start elsewhere in one of n's slots.
func holdsUp(t swarm.Task, n swarm.Node, slots map[slot]bool) bool {
	switch t.Status.State {
	case swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateFailed, swarm.TaskStateRejected,
		swarm.TaskStateOrphaned, swarm.TaskStateRemove:
		return false
	}

	if t.NodeID == n.ID {
		return t.ServiceID != "" && !isDown(n) // a node that is down reports nothing
	}

	isWanted := t.DesiredState != swarm.TaskStateShutdown && t.DesiredState != swarm.TaskStateRemove
	return isWanted && slots[slot{t.ServiceID, t.Slot}] && t.Status.State != swarm.TaskStateRunning
}

// isAsFarAsIntended reports whether a task that does not run is not meant to, as in a stack that sleeps.
func isAsFarAsIntended(t swarm.Task, in intent.Intent) bool {
	switch in.Effects().Nodes {
	case intent.NodesAwaitNothing:
		return true
	case intent.NodesAwaitPreparation: // only then is it certain that the new node has the image and the data
		return t.Status.State == swarm.TaskStateReady
	}
	return false
}

func (r *Retirement) describeTask(ctx context.Context, t swarm.Task) error {
	result, err := r.API.ServiceInspect(ctx, t.ServiceID, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}

	service := result.Service.Spec.Name
	if t.NodeID == r.Node.ID {
		return fmt.Errorf("a task of %s has not stopped; see: shoal service ps %[1]s", service)
	}

	return fmt.Errorf("%s.%d does not run elsewhere: %s\nsee 'shoal service explain %[1]s'%[4]s",
		service, t.Slot, cmp.Or(t.Status.Err, string(t.Status.State)), r.suggestForce())
}

func (r *Retirement) suggestForce() string {
	if r.HasNoForceFlag {
		return ""
	}
	return ", or add --force"
}

// leave asks the node to leave until the managers see it go. It refuses while it still acts as a manager, and leaving
// cuts off its response.
func (r *Retirement) leave(ctx context.Context) error {
	api, err := r.DialNode(r.Node.ID)
	if err != nil {
		return err
	}
	defer api.Close()

	return setup.Poll(ctx, requestTimeout, func(ctx context.Context) error {
		result, err := r.API.NodeInspect(ctx, r.Node.ID, client.NodeInspectOptions{})
		if err != nil || isDown(result.Node) {
			return err
		}

		_, err = api.SwarmLeave(ctx, client.SwarmLeaveOptions{})
		return errors.Join(errors.New("it is still in the swarm"), err)
	})
}

// remove removes the node, which has left, even if it was the home of volumes. Their tasks then wait for a recovery.
func (r *Retirement) remove(ctx context.Context) error {
	if err := r.refreshNode(ctx); err != nil {
		return err
	}

	_, err := r.API.NodeRemove(ctx, r.Node.ID, client.NodeRemoveOptions{Force: isDown(r.Node)})
	return err
}
