package drift

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/control/transition"
)

// rule is what a command does with one kind of manual change.
type rule int

const (
	undo rule = iota
	keep
	// keepUnlessSet keeps the manual change, unless the command itself changes the same field.
	keepUnlessSet
	// keepUnlessAllStopped keeps a service stopped, unless the whole stack is. Users stop a stack before a restore, and
	// expect it to run afterwards.
	keepUnlessAllStopped

	// The next three rules are for restrictions, and do not apply with [Request.MayWiden].

	// keepNarrowed keeps what was narrowed manually. Losing a later revision's restriction is left to package
	// destructive.
	keepNarrowed
	// keepUnlessNarrower is keepUnlessSet, but widens nothing that is narrower than in the live revision.
	keepUnlessNarrower
	// keepAllLater also keeps the restrictions of later revisions.
	keepAllLater
)

// commandRules is a row of the table.
type commandRules struct{ stop, replicas, restriction, setting rule }

// rulesByCause says which manual changes a revision keeps. A deploy has no row, because its files win. Neither has an
// image update, which makes its specs from the live ones, nor an automatic rollback, which returns to the specs that
// were in force.
var rulesByCause = map[transition.Cause]commandRules{
	transition.VariableChange:   {keep, keepUnlessSet, keepUnlessNarrower, keepUnlessSet},
	transition.StackRollback:    {keep, keepUnlessSet, keepNarrowed, undo},
	transition.RollbackWithData: {keepUnlessAllStopped, keepUnlessSet, keepAllLater, undo},
	transition.Restore:          {keepUnlessAllStopped, undo, keepAllLater, undo},
}

func (r commandRules) forKind(kind shoalapi.DriftKind) rule {
	switch kind {
	case shoalapi.DriftStopped:
		return r.stop
	case shoalapi.DriftReplicas:
		return r.replicas
	case shoalapi.DriftRestriction:
		return r.restriction
	}
	return r.setting
}

// Merges reports whether the specs of a cause need [Apply].
func Merges(cause transition.Cause) bool {
	_, hasRow := rulesByCause[cause]
	return hasRow
}

// KeepsExistence reports whether a service that was added or removed manually stays so.
func KeepsExistence(cause transition.Cause) bool {
	return cause == transition.VariableChange || cause == transition.ImageUpdate
}

// Request is a command with its circumstances.
type Request struct {
	Cause transition.Cause
	// MayWiden is set by --allow restrictions.
	MayWiden bool
	// IsStackStopped means that none of the stack's services has replicas.
	IsStackStopped bool
	// MustNotRun means that the service's spec is that of an old migration, whose replicas were taken on purpose.
	MustNotRun bool
}

// Apply returns next, the spec that a command has for a service, with the manual changes that the command keeps.
// restrictions names those that it has had to carry over, such as "egress list". The result may lack the settings of a
// policy.
func Apply(r Request, s Service, next swarm.ServiceSpec) (_ swarm.ServiceSpec, restrictions []string) {
	if s.Live == nil || !Merges(r.Cause) {
		return next, nil
	}

	rules := rulesByCause[r.Cause]
	merged := next
	if s.Deployed != nil && !s.isUntouched() {
		c := s.compare()
		merged = c.merge(r, s, withoutPolicy(&next))
		if !r.MayWiden {
			restrictions = c.keepRestrictions(&merged, rules.restriction)
		}
	}

	if rules.restriction == keepAllLater && !r.MayWiden {
		merged = *cluster.CloneSpec(withoutPolicy(&merged))
		restrictions = append(restrictions, exposure.KeepRestrictions(&merged, withoutPolicy(s.Live))...)
	}
	return merged, restrictions
}

// merge returns next with the live values of the fields that the table keeps.
func (c comparison) merge(r Request, s Service, spec *swarm.ServiceSpec) swarm.ServiceSpec {
	next, rules := newTree(spec), rulesByCause[r.Cause]
	set := c.deployed.diff(next)

	kept := map[field]bool{}
	for _, change := range c.changes {
		switch rules.forKind(change.Kind) {
		case keep:
			kept[change.field] = true
		case keepUnlessSet, keepUnlessNarrower:
			kept[change.field] = !slices.Contains(set, change.field)
		case keepUnlessAllStopped:
			kept[change.field] = !r.IsStackStopped
		case undo, keepNarrowed, keepAllLater: // see keepRestrictions
		}
	}

	if r.MustNotRun {
		kept[modeField] = false
	}

	// The code of a failed revision stays, because the old program may be unable to read its data. Changing a variable
	// must not bring the old program back.
	var keptPrograms []string
	if s.KeptNewCode && r.Cause == transition.VariableChange {
		keptPrograms = cluster.ListChangedPrograms(&s.Deployed.TaskTemplate, &s.Live.TaskTemplate)
		for _, f := range listCodeFields(s.Live, s.Deployed) {
			kept[f] = !slices.Contains(set, f)
		}
	}

	// The platforms are those of the image.
	if c.deployed.values[imageField] != c.live.values[imageField] || slices.Contains(set, imageField) {
		kept[platformsField] = kept[imageField]
	}

	merged := next.take(c.live, func(f field) bool { return kept[f] })
	takeConfigs(&merged, s.Live, keptPrograms)
	return merged
}
