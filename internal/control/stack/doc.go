// Package stack takes the requests about a whole stack, plans them and commits them. The packages below it each answer
// one question on the way.
//
// # A deploy
//
//  1. A client submits all of a stack's services, networks, secrets and configs ([Controller.SubmitStack]). A rollback
//     (stackrollback.go), a restore (restore.go) and an automatic image update (tags.go) are submissions too, which the
//     leader makes itself.
//  2. The leader validates the specs, and asks registries and nodes about their images (submitimages.go) and volumes
//     (volumesearch.go). No later step asks them, because each may run again after a conflict.
//  3. It makes the plan (plan.go). For that it rehearses the deploy: it gives every service its final spec on a copy of
//     the cluster state, which it throws away (rehearse.go). After a refusal, nothing has been written.
//  4. It commits one group of changes: the networks, secrets and configs, the revision, the rollout that lists the
//     changes of services in order, and the first of those changes (submit.go). From here on the client only watches.
//  5. Package executor makes the other changes in the order that package rollout chooses.
//
// # Start, stop, restart and remove
//
// [Controller.Operate] has package operation plan these, tries the steps on a copy, and stores the plan with its first
// stage (operations.go, operationsteps.go). [Controller.RunOperations] makes the other steps (operationjob.go).
//
// # The packages
//
//	check          Is a finding of the plan a note, a warning, a question or a refusal?
//	destructive    What does a change take away: data, a route, a password?
//	exposure       Who can reach a service, and does a change open a locked address?
//	drift          What was changed without a deploy, and does a command keep that?
//	limitations    Which of a deploy's promises does the Compose file rule out?
//	operation      What are the steps of a start, a stop, a restart or a removal?
//	rollout        Which service changes next, and has the revision failed?
//	readiness      When is a task ready?
//	datasafety     May a failed release go back, given what it has written?
//	restorepoint   To which code and data can a stack go back?
//	passwords      Would data lose the password that it was created with?
//	history        Which revisions does a stack have, and what has become of them?
//	previewpolicy  How open may a preview be?
//	redact         Which secret values must a stored message hide?
//
// Those packages only decide. The packages executor, imageprep, variables, previews, gitops and maintenance also act.
//
// # The boundary with package control
//
// Package control owns the rules for a single service, network, secret or config, and does not import this package. A
// deploy makes its requests to a [control.Draft]. So it gets the validation, permission checks and audit entries of
// single requests, and still commits all of them or none. Writes of single services pass through here too, because a
// stack may have saved restrictions for them (savedrestrictions.go).
package stack
