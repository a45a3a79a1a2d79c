package transition

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// Cause is why a service gets another spec. This is the one list of them. Three packages act on a cause: this one says
// what stays when a service goes back, drift which manual changes a revision keeps, and stack how it rolls out.
type Cause int

// The first group gives a service a new spec. The second takes it back automatically, and the third at a user's
// request.
const (
	// Forward is an update of one service. It also stands for the next three in a [Request].
	Forward Cause = iota
	// Deploy comes from a client's files, or from Git.
	Deploy
	// VariableChange is a deploy of the live revision's stored files with other values, as by `env set`.
	VariableChange
	// ImageUpdate is an automatic image update.
	ImageUpdate

	// FailedRevision is the undo of a stack's rollout.
	FailedRevision
	// FailedUpdate is a service's own failure action after its new replicas have failed.
	FailedUpdate
	// FailedHookOrCanary is the same after a hook has failed, and what always follows failed canaries.
	FailedHookOrCanary
	// Withdrawal takes back a template that only a service's hooks or canaries have run, because its revision has
	// ended.
	Withdrawal

	// ServiceRollback is `service rollback`, as in Docker.
	ServiceRollback
	// StackRollback is `stack rollback`. It also stands for the next three in a [Request].
	StackRollback
	// RollbackWithData also takes the volumes back, to data on their nodes.
	RollbackWithData
	// Restore takes them back to backups.
	Restore
	// Comparison is the dry run of a rollback that only shows differences.
	Comparison
)

// IsDeploy reports whether a client has made new specs from Compose files.
func (c Cause) IsDeploy() bool { return c == Deploy || c == VariableChange }

// GoesBack reports whether the spec is an earlier one.
func (c Cause) GoesBack() bool { return c > ImageUpdate }

// ReplacesData reports whether the stack's volumes go back too.
func (c Cause) ReplacesData() bool { return c == RollbackWithData || c == Restore }

// rule says what stays as it is when a service goes back.
type rule struct {
	// keepsPorts is for the causes that pass no checks: another service may have claimed the earlier ports.
	keepsPorts bool
	// keepDrift carries over what another command has changed of the exposure during a rollout.
	keepDrift func(back *swarm.ServiceSpec, s *cluster.Service, c *cluster.ServiceChange) (kept []string)
	// keepsRestrictions means that nothing opens which the spec in force has closed.
	keepsRestrictions bool
}

// rules has a row for each kind of automatic rollback. A rollback that a user asks for has no row, because the check
// for destructive changes judges it.
var rules = map[Cause]rule{
	FailedRevision:     {keepsRestrictions: true, keepDrift: keepClosed},
	FailedUpdate:       {keepsPorts: true, keepsRestrictions: true},
	FailedHookOrCanary: {keepsPorts: true, keepsRestrictions: true},
	Withdrawal:         {keepsPorts: true, keepDrift: keepChangedExposure},
}

// Revert is the automatic rollback of one service to an earlier spec.
type Revert struct {
	Cause Cause
	// To is the earlier spec. It is nil if the failed revision has created the service.
	To *swarm.ServiceSpec
	// Change is what a rollout has done to the service. [FailedRevision] and [Withdrawal] need it.
	Change *cluster.ServiceChange
}

// Spec returns a copy of r.To with all that stays of the service's exposure, and the names of the restrictions in that.
func (r Revert) Spec(s *cluster.Service) (back *swarm.ServiceSpec, kept []string) {
	rule := rules[r.Cause]
	inForce, _ := s.InForce()
	back, current := cluster.CloneSpec(r.To), inForce.Spec

	if rule.keepsPorts {
		keepPorts(back, &s.Spec)
		current.EndpointSpec = s.Spec.EndpointSpec
	}
	if rule.keepDrift != nil {
		kept = rule.keepDrift(back, s, r.Change)
	}
	if rule.keepsRestrictions {
		kept = append(kept, exposure.KeepRestrictions(back, &current)...)
	}
	return back, kept
}

// keepPorts gives back the ports of the failed spec, and the labels that restrict them.
func keepPorts(back, failed *swarm.ServiceSpec) {
	parts := cluster.PartPorts
	if !slices.Equal(cluster.PortsOf(back), cluster.PortsOf(failed)) {
		parts |= cluster.PortAccess
	}
	if cluster.HasPortLists(failed.Labels) {
		parts |= cluster.PartAllowlists
	}
	cluster.ExposureOf(failed).ApplyTo(back, parts)
}

// keepClosed keeps the ports and routes away that another command has taken since the rollout has written the service.
func keepClosed(back *swarm.ServiceSpec, s *cluster.Service, c *cluster.ServiceChange) []string {
	// Otherwise the service differs from the revision without anybody's command.
	if c.Progress != cluster.ChangeMade || IsRollback(s) {
		return nil
	}
	return exposure.KeepClosed(back, c.Spec, &s.Spec)
}

// keepChangedExposure keeps the labels of an exposure that another command has changed before the rollout's last move.
func keepChangedExposure(back *swarm.ServiceSpec, s *cluster.Service, c *cluster.ServiceChange) []string {
	if !c.ExposureWasChanged(&s.Spec) {
		return nil
	}

	// Unlike its ports and routes, the revision's egress list is part of the interim spec.
	current, parts := cluster.ExposureOf(&s.Spec), cluster.AllOfAccess&^cluster.PartPorts
	if current.SameLabels(cluster.ExposureOf(c.Spec), cluster.PartEgress) {
		parts &^= cluster.PartEgress
	}
	current.ApplyTo(back, parts)
	return nil
}
