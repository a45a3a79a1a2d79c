package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// taskGuard is the engine as the API's clients see it. They cannot start a task's container where it could write to a
// volume together with its predecessor or successor, cannot mistake a stop for a lasting one, and do not clean up what
// a sleeping replica keeps.
type taskGuard struct {
	Engine
	// member returns nil unless the swarm looks after the node's tasks, which it does not on a locked or damaged one.
	member func() *member
	// isSuspended reports whether the node is such a one.
	isSuspended func() bool
}

func (n *localNode) guardTasks(e Engine) taskGuard {
	return taskGuard{Engine: e, member: n.member.Load, isSuspended: func() bool { return n.suspended.Load() != nil }}
}

// Prune spares the containers of sleeping replicas. Until the node knows which those are, it spares those of all tasks.
func (g taskGuard) Prune(ctx context.Context, filters map[string][]string) (container.PruneReport, error) {
	spared := slices.Clone(filters["label!"])
	tasks, isKnown := g.listSleepingTasks()
	if !isKnown {
		spared = append(spared, labelTaskID)
	}
	for _, id := range tasks {
		spared = append(spared, labelTaskID+"="+id)
	}

	narrowed := map[string][]string{}
	maps.Copy(narrowed, filters)
	narrowed["label!"] = spared
	return g.Engine.Prune(ctx, narrowed)
}

func (g taskGuard) Remove(ctx context.Context, name string, force bool) error {
	if err := g.checkRemoval(ctx, name, force); err != nil {
		return err
	}
	return g.Engine.Remove(ctx, name, force)
}

func (g taskGuard) Purge(ctx context.Context, name string, force bool) error {
	if err := g.checkRemoval(ctx, name, force); err != nil {
		return err
	}
	return g.Engine.Purge(ctx, name, force)
}

// checkRemoval protects a sleeping replica like a running one, for example from "docker rm $(docker ps -aq)".
func (g taskGuard) checkRemoval(ctx context.Context, name string, force bool) error {
	if force {
		return nil
	}

	c, err := g.Inspect(ctx, name)
	if err != nil || c.State.Running || c.Config.Labels[labelTaskID] == "" {
		return nil // the removal itself reports what is wrong
	}

	if tasks, _ := g.listSleepingTasks(); slices.Contains(tasks, c.Config.Labels[labelTaskID]) {
		return errdefs.ErrConflict.WithMessage("cannot remove container " + name + ": its service may sleep, and " +
			"need its files when it wakes: use --force to remove it anyway")
	}
	return nil
}

// listSleepingTasks is like the agent's method. A node outside a swarm knows that it has no such tasks.
func (g taskGuard) listSleepingTasks() (ids []string, isKnown bool) {
	m := g.member()
	if m == nil {
		return nil, !g.isSuspended()
	}
	if agent := m.agent.Load(); agent != nil {
		return agent.ListSleepingTasks()
	}
	return nil, false
}

func (g taskGuard) Start(ctx context.Context, name string) error {
	if _, err := g.checkStart(ctx, name); err != nil {
		return err
	}

	return g.Engine.Start(ctx, name)
}

func (g taskGuard) Stop(ctx context.Context, name string, o engine.StopOptions) error {
	if err := g.checkStop(ctx, name); err != nil {
		return err
	}
	return g.Engine.Stop(ctx, name, o)
}

// checkStop refuses a stop that would hold under Compose, but not here. Its user may be about to copy the files of a
// database, which the replica's next task opens within seconds. With Swarm's meaning, users want that next task.
func (g taskGuard) checkStop(ctx context.Context, name string) error {
	m := g.member()
	if m == nil {
		return nil
	}
	agent := m.agent.Load()
	c, err := g.Inspect(ctx, name)
	if agent == nil || err != nil || !slices.ContainsFunc(c.Mounts, outlastsTask) {
		return nil // the stop itself reports what is wrong
	}

	t := agent.FindReplica(c)
	if t == nil || !cluster.IsComposeMode(t.Labels) || !mayReturnAfterStop(t) {
		return nil
	}

	stack, verb := t.Labels[cluster.LabelStack], "stop"
	if t.Slot == 0 { // no command stops a global service
		verb = "down"
	}
	return errdefs.ErrConflict.WithMessage(fmt.Sprintf("container %s was not stopped, because service %s "+
		"could start another on the same volumes within seconds: run 'shoal compose -p %s %s %s'",
		name, t.ServiceName, stack, verb, strings.TrimPrefix(t.ServiceName, stack+"_")))
}

// mayReturnAfterStop reports whether a task may get a successor once it is stopped. A job's run does not count, because
// a stop is the way to end it.
func mayReturnAfterStop(t *cluster.Task) bool {
	policy := cmp.Or(t.Spec.RestartPolicy, &swarm.RestartPolicy{})
	return t.WantsToRun() && t.JobIteration == nil && policy.Condition != swarm.RestartPolicyConditionNone
}

func (g taskGuard) Restart(ctx context.Context, name string, o engine.StopOptions) error {
	runsOnce, err := g.checkStart(ctx, name)
	if err != nil {
		return err
	}
	if isReplica, err := g.restartReplica(ctx, name, o); isReplica || err != nil {
		return err
	}

	if runsOnce { // to stop it would end its task, perhaps for good
		return errdefs.ErrConflict.WithMessage("container " + name + " cannot be restarted, because no new task " +
			"would replace it: it runs a hook or a command, or its node has not reached a manager yet")
	}
	return g.Engine.Restart(ctx, name, o)
}

// restartReplica has the swarm replace the container if it is a running replica's, and reports whether it is.
func (g taskGuard) restartReplica(ctx context.Context, name string, o engine.StopOptions) (bool, error) {
	m := g.member()
	if m == nil {
		return false, nil
	}
	agent := m.agent.Load()
	if agent == nil {
		return false, nil
	}

	c, err := g.Inspect(ctx, name)
	if err != nil {
		return false, err
	}
	return agent.RestartTask(ctx, c, o)
}

// checkStart returns an error if the container must not start now, and reports whether it must not after it stops.
func (g taskGuard) checkStart(ctx context.Context, name string) (runsOnce bool, err error) {
	c, err := g.Inspect(ctx, name)
	if err != nil {
		return false, err
	}

	// The label alone proves nothing: an image committed from a task passes it on.
	task := c.Config.Labels[labelTaskID]
	if task == "" || !strings.HasSuffix(c.Name, "."+task) {
		return false, nil
	}

	refuse := func(state string) error {
		return errdefs.ErrConflict.WithMessage("container " + name + " belongs to a task that " + state +
			`: "shoal inspect ` + task + `" on a manager shows its state`)
	}

	runsOnce = g.member() != nil && slices.ContainsFunc(c.Mounts, outlastsTask)
	switch {
	case c.State.Status == container.StateCreated:
		err = refuse("the swarm has not started")
	case runsOnce && !c.State.Running:
		err = refuse("has ended, and whose successor may be using its volumes")
	}

	return runsOnce, err
}

// outlastsTask reports whether a task can write to the mount what its successor sees.
func outlastsTask(m container.MountPoint) bool {
	return m.RW && m.Type != mount.TypeTmpfs && m.Type != mount.TypeImage
}
