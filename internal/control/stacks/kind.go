package stacks

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// submissionKind says which command has made a [submission].
type submissionKind int

const (
	kindDeploy      submissionKind = iota // from a client's files
	kindImageUpdate                       // an automatic image update
	kindRollback
	kindComparison // the dry run of a rollback that only shows differences
	kindRestore    // a rollback that also replaces data
)

// staging says in which stacks the changes of a rollout wait for each other.
type staging int

const (
	stagedNever staging = iota
	stagedInComposeMode
	stagedAlways
)

// kindRules says how the swarm rolls out one kind of submission.
type kindRules struct {
	staging staging
	// runsHooks covers pre-start hooks, services whose completion others await, and canaries.
	runsHooks       bool
	takesCheckpoint bool
	// mayBeUndone allows an automatic rollback. That also needs a staged rollout, which records the way back.
	mayBeUndone bool
}

// rulesByKind leaves all rules off for the kinds that return to an earlier revision: they are the way out of a failure,
// and an old migration must not meet newer tables.
var rulesByKind = map[submissionKind]kindRules{
	kindDeploy: {
		staging:         stagedInComposeMode,
		runsHooks:       true,
		takesCheckpoint: true,
		mayBeUndone:     true,
	},
	kindImageUpdate: {
		staging:         stagedAlways,
		runsHooks:       true,
		takesCheckpoint: true,
		mayBeUndone:     true,
	},
	kindRollback:   {},
	kindComparison: {},
	kindRestore:    {},
}

func (s *submission) rules() kindRules { return rulesByKind[s.kind] }

// goesBack reports whether the specs are those of an earlier revision.
func (s *submission) goesBack() bool {
	return s.kind == kindRollback || s.kind == kindComparison || s.kind == kindRestore
}

// newRollout returns a rollout without changes, with the stored flags that follow from the submission's kind.
func (s *submission) newRollout(author cluster.Author) *cluster.Rollout {
	isComposeMode := slices.ContainsFunc(s.Services, func(service shoalapi.SubmittedService) bool {
		return cluster.BehaviorOf(service.Spec.Labels).DeploysInStages
	})

	rules := s.rules()
	return &cluster.Rollout{
		Author:      author,
		IsStaged:    rules.staging == stagedAlways || (rules.staging == stagedInComposeMode && isComposeMode),
		IsRollback:  !rules.runsHooks,
		FollowsTags: s.kind == kindImageUpdate,
	}
}
