package control

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	// maxCommands is how many one-off commands a service may have at a time.
	maxCommands = 64
	// maxCommandSize limits a command's words and variables, in bytes, since they go into a record.
	maxCommandSize = 128 << 10
)

// StartCommand creates the side task of a one-off command, from the service's template in force, and returns its ID.
func (c *Control) StartCommand(ctx context.Context, ref string, command shoalapi.Command) (task string, err error) {
	m, err := c.ActiveManager()
	if err != nil {
		return "", err
	}
	if err := checkCommand(command); err != nil {
		return "", err
	}

	if err := c.checkCommandImage(ctx, ref, command.Image); err != nil {
		return "", err
	}

	id := once.RecordID(ctx)
	who, _ := roles.PersonFrom(ctx)
	return id, m.Update(ctx, func(tx *store.Tx) error {
		s, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
		if err != nil {
			return err
		}

		inForce, ok := s.InForce()
		if !ok {
			return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
				"service %s has never run: it is waiting for its pre_start hooks or its dependencies; "+
					"see 'shoal service ps %[1]s'", s.Spec.Name))
		}
		if s.StartsAfterHooks() { // the previous template does not run again, and may name an abandoned database
			inForce = s
		}
		if countCommands(tx.Snapshot, s.ID) >= maxCommands {
			return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
				"service %s has %d one-off commands, and may have no more: wait for one to end",
				s.Spec.Name, maxCommands))
		}

		isIdle := s.Spec.Mode.Replicated != nil && s.Replicas() == 0 &&
			!slices.ContainsFunc(slices.Collect(tx.TasksByService(s.ID)), tx.MayBeRunning) &&
			countCommands(tx.Snapshot, s.ID) == 0
		if len(command.Entrypoint)+len(command.Args) == 0 && !isIdle && cluster.HasWritableData(&inForce.Spec.TaskTemplate) {
			return invalidArgument("service %s has a volume, which a second copy of its program could damage: "+
				"name a command", s.Spec.Name)
		}

		isOtherImage := command.Image != "" && command.Image != cluster.ImageOf(&inForce.Spec)
		inForce, err = admitCommand(tx.Snapshot, copyWithImage(inForce, command.Image))
		if err != nil {
			return err
		}

		side := cluster.Side{Kind: cluster.SideRun, ConsoleSize: command.ConsoleSize}
		t := cluster.NewSideTask(inForce, side, id, m.Store.Now())
		applyCommand(t.Spec.ContainerSpec, command)
		t.Spec.LogDriver = &swarm.Driver{Name: "none"} // viewers read the logs, and `run env` prints the passwords
		spec := &swarm.ServiceSpec{Annotations: s.Spec.Annotations, TaskTemplate: t.Spec}
		if err := template.Check(spec); err != nil {
			return invalidArgument("%s", err)
		}

		if err := settleCommandInputs(ctx, tx, &inForce.Spec, t, command.Allow); err != nil {
			return err
		}

		noteOtherCode(tx, s, isOtherImage, m.Store.Now())
		tx.Write(store.Create(t))
		audit.Write(tx, who, cluster.Audit{
			Action: "run",
			Object: cluster.KindService,
			Name:   s.Spec.Name,
			Stack:  s.Spec.Labels[cluster.LabelStack],
			Detail: "command " + programOf(command), // its arguments may hold a password
		})
		return nil
	})
}

// noteOtherCode sets the [cluster.Outcome.OtherCodeAt] of a service's stack if a command runs an image that is not
// deployed, or was deployed only for commands. After `build`, `run migrate` and `up`, the checkpoint of the old
// revision has the migrated data.
func noteOtherCode(tx *store.Tx, s *cluster.Service, isOtherImage bool, now time.Time) {
	old := tx.StackOf(s)
	if old == nil {
		return
	}

	served := old.LastServed()
	isOtherCode := isOtherImage || (served.IsForCommand && cluster.IsStopped(&s.Spec))
	if !isOtherCode || served.ID == "" || !served.OtherCodeAt.IsZero() {
		return
	}

	stack := old.Clone().(*cluster.Stack)
	i := slices.IndexFunc(stack.Outcomes, func(o cluster.Outcome) bool { return o.ID == served.ID })
	stack.Outcomes[i].OtherCodeAt = now.UTC()
	tx.Write(store.PutSpec(stack))
}

// settleCommandInputs refuses the task of a command that an operator could not start, while its stack has unaccepted
// inputs, unless allow accepts those. spec is the service's, with the task's image.
func settleCommandInputs(
	ctx context.Context,
	tx *store.Tx,
	spec *swarm.ServiceSpec,
	t *cluster.Task,
	allow []string,
) error {
	stack := spec.Labels[cluster.LabelStack]

	var inputs OperatorInputs
	inputs.Find(ctx, StackRequest{
		Stack:   stack,
		Before:  tx.Snapshot,
		After:   tx.Snapshot,
		Changes: []store.Event{{Kind: t.Kind(), ID: t.ID, New: t}},
		Specs:   []*swarm.ServiceSpec{spec},
	})
	if _, err := inputs.Judge(stack, allow, true); err != nil {
		return err
	}

	inputs.Accept(ctx, tx, stack)
	return nil
}

// checkCommandImage returns an error unless the image is empty, or another version of the service's image that the
// person in ctx could also deploy.
func (c *Control) checkCommandImage(ctx context.Context, service, image string) error {
	if image == "" {
		return nil
	}

	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return err
	}
	s, err := findTarget(ctx, snap, "service", service, serviceName)
	if err != nil {
		return err
	}

	stack := s.Spec.Labels[cluster.LabelStack]
	who, _ := roles.PersonFrom(ctx)
	if err := who.Check(roles.Deploy, stack); err != nil {
		return err
	}

	isVersion := cluster.Repository(image) == cluster.Repository(currentImage(s))
	if cluster.IsSwarmImage(image) {
		build, exists := snap.ImageByRef(image)
		isVersion = exists && build.BelongsTo(stack)
	}
	if _, digest := cluster.SplitDigest(image); digest == "" || !isVersion {
		return invalidArgument("service %s cannot run a command in image %s: "+
			"name a digest of its own repository or of its stack's builds, or deploy that image first", s.Spec.Name, image)
	}

	task := cluster.NewSideTask(s, cluster.Side{Kind: cluster.SideRun}, "", s.UpdatedAt)
	return c.CheckDebugImage(ctx, snap, task, image)
}

// copyWithImage returns a copy of the service with another image, or s if image is empty.
func copyWithImage(s *cluster.Service, image string) *cluster.Service {
	if image == "" {
		return s
	}

	changed := s.Clone().(*cluster.Service)
	changed.Spec.TaskTemplate.ContainerSpec.Image = image
	return changed
}

func checkCommand(c shoalapi.Command) error {
	all := strings.Join(slices.Concat(c.Entrypoint, c.Args, c.Env, []string{c.User, c.WorkingDir}), " ")
	switch {
	case len(all) > maxCommandSize:
		return invalidArgument("the command has %d bytes, and may have %d: pass long texts on standard input",
			len(all), maxCommandSize)
	case strings.ContainsRune(all, 0):
		return invalidArgument("the command contains a NUL character")
	case c.WorkingDir != "" && !path.IsAbs(c.WorkingDir):
		return invalidArgument("the working directory '%s' is invalid, it needs to be an absolute path", c.WorkingDir)
	}

	for _, variable := range c.Env {
		if name, _, ok := strings.Cut(variable, "="); !ok || name == "" {
			return invalidArgument("invalid environment variable %q: it must be NAME=VALUE", variable)
		}
	}

	return nil
}

func countCommands(snap *store.Snapshot, service string) (n int) {
	for t := range snap.SideTasks(service) {
		if t.IsOneOff() && t.WantsToRun() && !t.Ended() {
			n++
		}
	}
	return n
}

func applyCommand(c *swarm.ContainerSpec, command shoalapi.Command) {
	if len(command.Entrypoint) > 0 {
		c.Command = command.Entrypoint
	}
	if len(command.Entrypoint)+len(command.Args) > 0 {
		c.Args = command.Args
	}

	for _, variable := range command.Env {
		name, _, _ := strings.Cut(variable, "=")
		c.Env = slices.DeleteFunc(c.Env, func(v string) bool { return strings.HasPrefix(v+"=", name+"=") })
		c.Env = append(c.Env, variable)
	}

	c.User = cmp.Or(command.User, c.User)
	c.Dir = cmp.Or(command.WorkingDir, c.Dir)
	c.Init = &command.Init
	c.TTY, c.OpenStdin = command.TTY, command.Stdin

	if c.Labels == nil {
		c.Labels = map[string]string{}
	}
	c.Labels[cluster.LabelSide] = string(cluster.SideRun)
}

func programOf(command shoalapi.Command) string {
	return cmp.Or(slices.Concat(command.Entrypoint, command.Args, []string{"of the service"})...)
}

// StopCommand stops the task of a one-off command, unless that has ended.
func (c *Control) StopCommand(ctx context.Context, task string) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		old, err := findTarget(ctx, tx.Snapshot, "task", task, taskName)
		switch {
		case err != nil:
			return err
		case !old.IsOneOff():
			return invalidArgument("task %s is no one-off command", old.Name())
		case old.Ended() || !old.WantsToRun():
			return nil
		}

		t := old.Clone().(*cluster.Task)
		t.DesiredState = swarm.TaskStateShutdown
		tx.Write(store.PutSpec(t))
		return nil
	})
}

// AllowForward checks that the person in ctx may reach a port of the task, as with a shell, and records that they did.
func (c *Control) AllowForward(ctx context.Context, task string, port uint16) error {
	return c.allowInside(ctx, task, "port-forward", fmt.Sprint("port ", port))
}

// AllowDebug checks that the person in ctx may open a shell in the task, and records that they run an image beside it.
func (c *Control) AllowDebug(ctx context.Context, task, image string) error {
	return c.allowInside(ctx, task, audit.ActionDebug, "image "+image)
}
