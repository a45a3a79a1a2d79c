package stacks

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/check"
	"shoal.dev/shoal/internal/control/doors"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/control/transition"
)

// A user can answer that a database's port is only for 127.0.0.1, although the files publish it to anyone. The stack
// keeps the answer, and the leader applies it to whichever service publishes that port later. See ADRs 125 and 152.

// listLoopbackPorts returns a stack's answers, each with its published port if that is known.
func listLoopbackPorts(snap *store.Snapshot, name string) []cluster.LoopbackPort {
	stack, exists := store.Get[*cluster.Stack](snap, name)
	if !exists {
		return nil
	}

	answers := slices.Clone(stack.LoopbackPorts)
	for i, answer := range answers {
		if s, exists := findInStack(snap, name, answer.Service); exists && answer.Published == 0 {
			if ports := listAnsweredPorts(answer, &s.Spec, false); len(ports) > 0 {
				answers[i].Published = ports[0].PublishedPort
			}
		}
	}
	return answers
}

// describeLoopbackPort returns a port's choice and its state. Docker's client and changes by hand do not apply it.
func describeLoopbackPort(snap *store.Snapshot, stack string, answer cluster.LoopbackPort) string {
	for _, s := range snap.StackServices(stack) {
		for _, port := range listAnsweredPorts(answer, &s.Spec, false) {
			if !isOnlyOnLoopback(&s.Spec, port) {
				return "chosen for 127.0.0.1, but now published on other addresses"
			}
		}
	}
	return "the port is only for 127.0.0.1"
}

// distinctLoopbackPorts returns each of the answers once, in their order.
func distinctLoopbackPorts(answers []cluster.LoopbackPort) (distinct []cluster.LoopbackPort) {
	for _, answer := range answers {
		if !slices.Contains(distinct, answer) {
			distinct = append(distinct, answer)
		}
	}
	return distinct
}

// listAnsweredPorts returns the ports of a spec that an answer is about: the published port, and the same container
// port under another number. If mayBeSuccessor is set, the latter counts even under another service's name.
func listAnsweredPorts(answer cluster.LoopbackPort, spec *swarm.ServiceSpec, mayBeSuccessor bool) []swarm.PortConfig {
	return slices.DeleteFunc(slices.Clone(cluster.PortsOf(spec)), func(p swarm.PortConfig) bool {
		hasNumber := answer.Published != 0 && p.PublishedPort == answer.Published
		hasTarget := p.TargetPort == answer.Target && (spec.Name == answer.Service || mayBeSuccessor)
		return cmp.Or(p.Protocol, "tcp") != "tcp" || (!hasNumber && !hasTarget)
	})
}

// bindLoopbackPorts applies the stack's answers and the submission's to the submitted specs, and lists the ports that
// the user can still be asked about. It leaves all answers that the stack is to keep in s.loopbackPorts.
func (s *submission) bindLoopbackPorts(ctx context.Context, snap *store.Snapshot) error {
	if err := s.applyAnswers(ctx, snap); err != nil {
		return err
	}

	offered := s.findNewlyOpenDatabases(snap)
	for _, port := range s.LoopbackPorts {
		isKept := func(answer cluster.LoopbackPort) bool { return answer.ServicePort == port }
		isChosen := func(open shoalapi.OpenDatabase) bool { return open.ServicePort == port }
		switch i := slices.IndexFunc(offered, isChosen); {
		case i >= 0:
			answer := cluster.LoopbackPort{ServicePort: port, Published: offered[i].Published}
			for j := range s.Services {
				if spec := &s.Services[j].Spec; spec.Name == port.Service {
					bindToLoopback(spec, listAnsweredPorts(answer, spec, false)...)
				}
			}
			s.loopbackPorts, offered = append(s.loopbackPorts, answer), slices.DeleteFunc(offered, isChosen)
		case !slices.ContainsFunc(s.loopbackPorts, isKept):
			return invalidArgument("this deploy does not open a database's port %d of service %.70s, so nothing was "+
				"changed: repeat the command", port.Target, port.Service)
		}
	}

	s.out.OpenDatabases, s.loopbackPorts = offered, distinctLoopbackPorts(s.loopbackPorts)
	return nil
}

// applyAnswers binds the ports that the stack has answers for. An answer moves on with its port, and stays as it is
// while no service publishes that.
func (s *submission) applyAnswers(ctx context.Context, snap *store.Snapshot) error {
	s.loopbackPorts = nil
	for _, answer := range listLoopbackPorts(snap, s.stack) {
		var moved []cluster.LoopbackPort
		stays := s.leavesService(snap, answer.Service)
		isLeftover := stays && s.cause == transition.Deploy && !s.hasInFiles(answer.Service) // renamed without --prune
		isServiceGone := !stays || isLeftover
		for i := range s.Services {
			spec := &s.Services[i].Spec
			live, exists := findInStack(snap, s.stack, spec.Name)

			// A second database that is open already may have clients.
			isNewDatabase := !exists || len(listAnsweredPorts(answer, &live.Spec, true)) == 0
			for _, p := range listAnsweredPorts(answer, spec, isServiceGone && isNewDatabase) {
				if err := s.applyAnswer(ctx, snap, answer, spec, p); err != nil {
					return err
				}

				port := cluster.ServicePort{Service: spec.Name, Target: p.TargetPort}
				moved = append(moved, cluster.LoopbackPort{ServicePort: port, Published: p.PublishedPort})
			}
		}

		if len(moved) == 0 || isLeftover {
			moved = append(moved, answer)
		}
		s.loopbackPorts = append(s.loopbackPorts, moved...)
	}
	return nil
}

// leavesService reports whether the stack has a service of that name after the submission.
func (s *submission) leavesService(snap *store.Snapshot, name string) bool {
	_, isSubmitted := s.specs()[name]
	_, exists := findInStack(snap, s.stack, name)
	return isSubmitted || (exists && (!s.Prune || slices.Contains(s.Keep, name)))
}

// applyAnswer binds one port of a submitted spec, unless the spec gives the port an address or an allowlist.
func (s *submission) applyAnswer(
	ctx context.Context,
	snap *store.Snapshot,
	answer cluster.LoopbackPort,
	spec *swarm.ServiceSpec,
	port swarm.PortConfig,
) error {
	live, exists := findInStack(snap, s.stack, spec.Name)
	if exists && len(listAnsweredPorts(answer, &live.Spec, false)) > 0 {
		// Other causes have the service's own spec, which may have been opened by hand. The operator restrictions
		// compare it with the live spec.
		if s.cause.IsDeploy() || s.cause == transition.StackRollback {
			bindToLoopback(spec, port)
		}
		return nil
	}

	number := cmp.Or(port.PublishedPort, port.TargetPort)
	if bindToLoopback(spec, port) {
		s.report(check.KeptClosed,
			"%s keeps port %d only on 127.0.0.1, as chosen earlier: see 'shoal stack restrictions %s'",
			spec.Name, number, s.stack)
	}
	if isOnlyOnLoopback(spec, port) || actsAsAdmin(ctx) {
		return nil
	}

	// An admin may have opened the port since the answer.
	if former, exists := findInStack(snap, s.stack, answer.Service); exists {
		wasPublished := len(listAnsweredPorts(answer, &former.Spec, false)) > 0
		had := doors.List(nil, rollout.Specs{spec.Name: former.Spec})
		if wasPublished && roles.CheckBindAddresses(had, doors.ListOne(spec)) == nil {
			return nil
		}
	}
	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf("service %s needs an admin: publishing port %d on "+
		"other addresses than 127.0.0.1, which was chosen for it.\nSee: shoal stack restrictions %s",
		spec.Name, number, s.stack))
}

// bindToLoopback is [control.BindToLoopback] for a submitted spec, whose labels another attempt starts from.
func bindToLoopback(spec *swarm.ServiceSpec, ports ...swarm.PortConfig) (isBound bool) {
	*spec = *cluster.CloneSpec(spec)
	for _, p := range ports {
		isBound = control.BindToLoopback(spec, p) || isBound
	}
	return isBound
}

func isOnlyOnLoopback(spec *swarm.ServiceSpec, port swarm.PortConfig) bool {
	publishing, _ := cluster.PortPublishingOf(spec.Labels) // the service's write refuses invalid labels
	options, _ := publishing.For(port)
	isElsewhere := func(at netip.Prefix) bool { return !at.Addr().IsLoopback() }
	return options.IsRestricted() && !slices.ContainsFunc(options.At, isElsewhere)
}

// findNewlyOpenDatabases returns the ports that a deploy opens, and that could be on 127.0.0.1 instead. A port that is
// open already, under any service's name, has been asked about, or may have clients.
func (s *submission) findNewlyOpenDatabases(snap *store.Snapshot) (found []shoalapi.OpenDatabase) {
	if !s.cause.IsDeploy() {
		return nil
	}

	var known []shoalapi.OpenDatabase
	for _, live := range snap.StackServices(s.stack) {
		known = append(known, control.FindOpenDatabases(snap, &live.Spec)...)
	}

	for _, service := range s.Services {
		if !cluster.IsComposeMode(service.Spec.Labels) {
			continue
		}

		for _, open := range control.FindOpenDatabases(snap, &service.Spec) {
			isSame := func(other shoalapi.OpenDatabase) bool {
				hasNumber := open.Published != 0 && other.Published == open.Published
				return other.ServicePort == open.ServicePort || hasNumber
			}

			trial, answer := service.Spec, cluster.LoopbackPort{ServicePort: open.ServicePort}
			canBeBound := bindToLoopback(&trial, listAnsweredPorts(answer, &trial, false)...)
			if canBeBound && !slices.ContainsFunc(known, isSame) {
				found, known = append(found, open), append(known, open)
			}
		}
	}
	return found
}

// describeOpenDatabases returns a reminder for each database's port that a stack publishes to anyone.
func describeOpenDatabases(snap *store.Snapshot, stack string) (reminders []string) {
	for _, s := range snap.StackServices(stack) {
		for _, warning := range control.OpenDatabaseWarnings(snap, s) {
			reminders = append(reminders, "Service "+warning+".")
		}
	}
	return reminders
}
