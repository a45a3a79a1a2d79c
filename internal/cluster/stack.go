package cluster

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// KindStack is what the swarm knows of a stack's revisions.
const KindStack Kind = "stack"

// Stack holds what became of a stack's revisions, and how far the latest has come. Its ID is the stack's name. Each
// submission and each advance writes it together with the services, so two of them never mix.
type Stack struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	// Outcomes is ordered by number. It lacks the revisions that clients have saved by themselves.
	Outcomes []Outcome
	// MigratedAt is the start of the last rollout whose migrations brought all the stack's data up to date, including
	// data that had been restored.
	MigratedAt time.Time `json:"MigratedAt,omitzero"`
	// PausesImageUpdates is set from a restore to an earlier time, or a key rotation, until the next deploy.
	PausesImageUpdates bool `json:",omitempty"`
	// PausedByRotation means that a key rotation has set PausesImageUpdates.
	PausedByRotation bool `json:",omitempty"`
	// Rollout belongs to the last outcome. It is nil once that is live.
	Rollout *Rollout `json:",omitempty"`
	// IsProtected means that the stack cannot be removed, and refuses changes that take something away from it.
	IsProtected bool `json:",omitempty"`
	// States holds what the stack's restore points name.
	States   []StackState  `json:",omitempty"`
	Replaced *ReplacedData `json:",omitempty"`
	// SavedRestrictions holds the restrictions that were set with `service update` on services that have been removed
	// since. For them, the record outlasts the stack's revisions.
	SavedRestrictions []SavedRestriction `json:"HandRestrictions,omitempty"`
	// LoopbackPorts and Former are from version 0.7.0. The upgrade turns them into [Locks].
	LoopbackPorts []LoopbackPort  `json:",omitempty"`
	Former        []FormerService `json:",omitempty"`
	// Missed names the services that should have been running when they were removed, unless that was planned. A name
	// counts only while its service is absent, and part of the live revision.
	Missed []string `json:",omitempty"`
	// RemovedSpecs has the specs with which removed services have last run, where the revision that has served has
	// others. It is emptied when the next revision goes live.
	RemovedSpecs map[string]swarm.ServiceSpec `json:",omitempty"`
	// RemovedImages has the images of removed services, by service, until the service is part of a live revision again.
	RemovedImages map[string]TagImage `json:",omitempty"`
	// KeepsImages is set from `compose down` until the next deploy. RemovedImages then outlasts the stack's revisions.
	KeepsImages bool `json:",omitempty"`
	// KeptHistory is set from `compose down` until the next deploy. Meanwhile the stack counts as removed.
	KeptHistory *KeptHistory `json:",omitempty"`
	// WithoutRestart names, in order, the services to which their last deploy gave no restart policy. Their specs have
	// "on-failure", and another value there would replace the tasks of an unchanged file. See [Stack.MayBeOneOff].
	WithoutRestart []string `json:",omitempty"`
	// Project is zero for a stack that has never had a ./ mount.
	Project Project `json:",omitzero"`
	// ShownLimitations is a hash of the limitations that a deploy has shown last, which the next need not repeat.
	ShownLimitations string `json:",omitempty"`
}

// TagImage is the image that a tag means for a service of a stack.
type TagImage struct {
	Tag, Image string
	// Since is when the stack took the image, in swarm time.
	Since time.Time
}

// KeptHistory holds the fields of a removed [Stack] that its checkpoints need to go back with their code.
type KeptHistory struct {
	Outcomes     []Outcome
	States       []StackState                 `json:",omitempty"`
	RemovedSpecs map[string]swarm.ServiceSpec `json:",omitempty"`
}

// ServicePort names a TCP port of a service's containers.
type ServicePort struct {
	// Service is the service's full name.
	Service string
	Target  uint32
}

// LoopbackPort is a published TCP port that is only for 127.0.0.1, with the service that has had it last.
type LoopbackPort struct {
	ServicePort
	// Published is 0 if the swarm chooses the number, and in records of version 0.6.0.
	Published uint32 `json:",omitempty"`
}

// SavedRestriction is a limit on a service's ports, routes or egress that was set with `service update`. It survives
// the service's removal, so that the next deploy does not open the port again.
type SavedRestriction struct {
	// Service is the service's full name.
	Service string
	// Part is "ports", "routes" or "egress".
	Part string
	// Deployed is that part as the live revision had it, and Manual as the service had it.
	Deployed ExposureSettings
	Manual   ExposureSettings `json:"ByHand"`
}

// ExposureSettings is the stored form of a part of an [Exposure].
type ExposureSettings struct {
	Ports  []swarm.PortConfig `json:",omitempty"`
	Labels map[string]string  `json:",omitempty"`
}

// FormerService is what version 0.7.0 remembers of a service that was removed, or has lost ports or routes.
type FormerService struct {
	// Name is the service's full name.
	Name, Image     string
	Exposure        ExposureSettings
	UsesHostNetwork bool `json:",omitempty"`
	// Lost names the addresses, middlewares and egress list of Exposure that the stack has not had since.
	Lost []string `json:",omitempty"`
	// IsExpected means that the service was removed without leaving the stack's files, as by `compose down`.
	IsExpected bool `json:",omitempty"`
}

// Spec returns a spec with all that is known of the service, which was in the stack.
func (f FormerService) Spec(stack string) swarm.ServiceSpec {
	spec := swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{Ports: f.Exposure.Ports}}
	spec.Name, spec.Labels = f.Name, map[string]string{LabelStack: stack}
	maps.Copy(spec.Labels, f.Exposure.Labels)
	if f.UsesHostNetwork {
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: HostNetwork}}
	}
	return spec
}

// KeepsRestrictions reports whether the stack has restrictions that the next deploy applies beyond its files.
func (s *Stack) KeepsRestrictions() bool { return len(s.SavedRestrictions) > 0 }

// OutlastsRevisions reports whether the record must stay when the stack is removed.
func (s *Stack) OutlastsRevisions() bool {
	return len(s.SavedRestrictions)+len(s.LoopbackPorts)+len(s.Former)+len(s.Project.Mounted) > 0 ||
		s.KeptHistory != nil || (s.KeepsImages && len(s.RemovedImages) > 0)
}

func (*Stack) Kind() Kind                      { return KindStack }
func (s *Stack) Key() string                   { return s.ID }
func (s *Stack) GetMeta() *swarm.Meta          { return &s.Meta }
func (s *Stack) GetStateVersion() *uint64      { return &s.StateVersion }
func (s *Stack) Clone() Object                 { return deepCopy(s) }
func (s *Stack) Subject() (name, stack string) { return s.ID, s.ID }

// MergeState does nothing, because the record has no state part.
func (*Stack) MergeState(Object) {}

// Latest returns the last outcome, or a zero one.
func (s *Stack) Latest() *Outcome {
	if len(s.Outcomes) == 0 {
		return &Outcome{}
	}
	return &s.Outcomes[len(s.Outcomes)-1]
}

// LastLive returns the outcome of the last revision that was live or about to be, or a zero one.
func (s *Stack) LastLive() Outcome {
	for _, o := range slices.Backward(s.Outcomes) {
		if o.WasLive || o.WasWritten {
			return o
		}
	}
	return Outcome{}
}

// LastServed returns the outcome of the revision to which the stack's data belongs, or a zero one. A revision that was
// superseded while it started counts only if none has been live: it may never have served.
func (s *Stack) LastServed() Outcome {
	for _, o := range slices.Backward(s.Outcomes) {
		if o.WasLive || o.Restore.IsDone {
			return o
		}
	}
	return s.LastLive()
}

// FindOutcome returns the outcome of a revision, or a zero one.
func (s *Stack) FindOutcome(number int) Outcome {
	for _, o := range s.Outcomes {
		if o.Number == number {
			return o
		}
	}
	return Outcome{}
}

// IsRollingOut reports whether the latest revision is on its way.
func (s *Stack) IsRollingOut() bool { return s.Rollout != nil && !s.Latest().State.HasEnded() }

// Specs yields the specs that the rollout may yet give to services.
func (s *Stack) Specs() iter.Seq[*swarm.ServiceSpec] {
	return func(yield func(*swarm.ServiceSpec) bool) {
		if s.Rollout == nil {
			return
		}

		for _, c := range slices.Concat(s.Rollout.Changes, s.Rollout.Undo) {
			for _, spec := range []*swarm.ServiceSpec{c.Spec, c.Before} {
				if spec != nil && !yield(spec) {
					return
				}
			}
		}
	}
}

// SpecsInUse yields [Stack.Specs] and the specs of the restore points. The images, secrets and configs that they name
// must stay.
func (s *Stack) SpecsInUse() iter.Seq[*swarm.ServiceSpec] {
	specs, kept := slices.Collect(s.Specs()), cmp.Or(s.KeptHistory, &KeptHistory{})
	removed := []StackState{{Services: s.RemovedSpecs}, {Services: kept.RemovedSpecs}}
	for _, state := range slices.Concat(s.States, kept.States, removed) {
		for _, name := range slices.Sorted(maps.Keys(state.Services)) {
			specs = append(specs, new(state.Services[name]))
		}
	}
	return slices.Values(specs)
}

// FindState returns the state with an ID, or nil.
func (s *Stack) FindState(id string) *StackState {
	if i := slices.IndexFunc(s.States, func(state StackState) bool { return state.ID == id }); i >= 0 {
		return &s.States[i]
	}
	return nil
}

// RevisionState is how far a revision has come.
type RevisionState string

// The states of a revision.
const (
	RevisionMigrating  RevisionState = "migrating"  // its hooks have yet to succeed
	RevisionCanary     RevisionState = "trial"      // its canaries have yet to be promoted
	RevisionRolling    RevisionState = "rolling"    // services are being updated, or taken back
	RevisionLive       RevisionState = "live"       // all its services have come up, and no later revision has
	RevisionFailed     RevisionState = "failed"     // it has stopped, or was taken back
	RevisionSuperseded RevisionState = "superseded" // by a later revision, or by a manual change
)

// HasEnded reports whether the swarm has finished its work on a revision in this state.
func (s RevisionState) HasEnded() bool {
	return slices.Contains([]RevisionState{RevisionLive, RevisionFailed, RevisionSuperseded}, s)
}

// Outcome is what became of a [Revision].
type Outcome struct {
	Number int
	// ID is that of its config. Numbers begin anew after `stack rm`.
	ID string
	// Origin says who or what has made it, such as "anna", "commit 1a2b3c4", "tag shop:1" or "rollback to 3".
	Origin   string   `json:",omitempty"`
	Warnings []string `json:",omitempty"`
	// Inputs is kept only for the latest revision, and for the one that applies again if that is rolled back
	// automatically.
	Inputs *Inputs `json:",omitempty"`
	// DataMark is the last migration that its code needs: its own once that has succeeded, or else that of an earlier
	// revision.
	DataMark DataMark `json:"DataMark,omitzero"`
	// IsForCommand means that it has only prepared a service for a one-off command.
	IsForCommand bool `json:",omitempty"`
	// OtherCodeAt is when a one-off command first ran other code than its services, and so may have migrated its data.
	// It is in swarm time.
	OtherCodeAt time.Time `json:"OtherCodeAt,omitzero"`

	State RevisionState
	// Reason says why it has failed or was superseded, and Service names the service at fault, if there is one.
	Reason  string `json:",omitempty"`
	Service string `json:",omitempty"`
	// WentBack means that the services which it had changed have their earlier specs again, but for those in Stayed.
	WentBack bool     `json:",omitempty"`
	Stayed   []string `json:",omitempty"`
	// Working names those of Stayed that have kept the new version because it works, and the data may have moved on.
	Working []string `json:",omitempty"`
	// ChangedFiles holds some of the files that the services in Stayed have changed in their volumes.
	ChangedFiles []string `json:",omitempty"`
	// SetAside names the data that unvisited tasks had changed, and that the rollback has replaced with start copies.
	SetAside []string `json:",omitempty"`
	// LeftFiles holds some of the files whose changes have stayed although their services went back. HasOnlyAppended
	// means that all those changes are appended text.
	LeftFiles       []string `json:",omitempty"`
	HasOnlyAppended bool     `json:",omitempty"`
	// OtherWriters names the services whose unchanged or older tasks could write wherever the failed tasks' files have
	// changed. A node sees what has changed, but not who has changed it.
	OtherWriters []string `json:",omitempty"`
	// HostFolders holds some of the host folders in which its tasks may have done more than append text. No checkpoint
	// has those.
	HostFolders []string `json:",omitempty"`
	// Connected names the services whose new tasks or hooks had opened a connection when it failed, in a stack where
	// that may have reached data.
	Connected []string `json:",omitempty"`
	// LeftDataAlone means that it has failed, and that its tasks and hooks are known to have left nothing in a volume, and
	// not to have connected to a service that has one.
	LeftDataAlone bool `json:",omitempty"`
	// KeptCode has, by service, the [CodeOf] an earlier failed revision that has stayed in place of its own. Pruned
	// names its services that such a revision has removed, and that have stayed away.
	KeptCode map[string]string `json:",omitempty"`
	Pruned   []string          `json:",omitempty"`
	// OutdatedFiles names the services that follow the files of others in a lasting folder.
	OutdatedFiles OutdatedFiles `json:",omitempty"`
	// Restore is set if it also replaces the stack's data.
	Restore RestoreOutcome `json:"Restore,omitzero"`
	// Migrated names the services whose migrations had succeeded when it failed. No rollback undoes a migration.
	Migrated []string `json:",omitempty"`
	// KeptRestrictions describes its restrictions that stay in force although it went back, because an automatic rollback
	// opens nothing.
	KeptRestrictions []string `json:",omitempty"`
	// NoCheckpoint says why the revision went on without a checkpoint, although it may have changed the data.
	NoCheckpoint string `json:",omitempty"`
	// WasLive means that all its services have run. A rollback looks for such a revision.
	WasLive bool `json:",omitempty"`
	// WasTakenDown means that `compose down` has removed its services since, so no failed deploy can leave it running.
	WasTakenDown bool `json:",omitempty"`
	// LiveAt is when it went live, in swarm time, and Changed names the services that it gave a new template. Only the
	// latest revision keeps them.
	LiveAt  time.Time `json:"LiveAt,omitzero"`
	Changed []string  `json:",omitempty"`
	// WasWritten means that it was superseded with nothing failed, and nothing left to do but to start tasks.
	WasWritten bool `json:",omitempty"`
}

// Rollout takes a stack's services to a revision.
type Rollout struct {
	// Author is whose roles each change needs, also when its turn comes.
	Author Author
	// IsStaged means that the changes wait for each other. Otherwise they are made side by side.
	IsStaged bool `json:",omitempty"`
	// IsRollback means that no pre-start hook runs, and no canary.
	IsRollback bool `json:",omitempty"`
	// FollowsUnsafeAttempt means that an earlier rollout of the same revision has not [Outcome.LeftDataAlone].
	FollowsUnsafeAttempt bool `json:",omitempty"`
	// FollowsTags means that checks of tags have begun it.
	FollowsTags bool `json:",omitempty"`

	// Preparation is set until the nodes have the new images. Until then no service changes.
	Preparation *Preparation `json:",omitempty"`
	// Checkpoint and Restore also come before the first change.
	Checkpoint *CheckpointStage `json:",omitempty"`
	Restore    *DataRestore     `json:",omitempty"`
	// Changes has each service behind those that it depends on.
	Changes []*ServiceChange
	// Unchanged names the revision's other services. They too must be up for it to be live.
	Unchanged []string `json:",omitempty"`
	// Healthy names the unchanged services that were up at the submission. If one of them fails, the revision has broken
	// it. Recheck is set once their tasks have been asked for a health check.
	Healthy []string `json:",omitempty"`
	Recheck *Recheck `json:",omitempty"`
	// RouteChecks has the services with routes that must still answer.
	RouteChecks []*RouteCheck `json:",omitempty"`
	// WriteCheck is set between a failure and its undo, if tasks may have changed their volumes.
	WriteCheck *WriteCheck `json:",omitempty"`
	// Undo is set while a revision that has failed is being taken back.
	Undo []*ServiceChange `json:",omitempty"`

	StartedAt time.Time
	// BaseIndex is the last entry of the log before the submission.
	BaseIndex uint64
}

// Recheck is a rollout's request for a health check of the services that it has not changed.
type Recheck struct {
	// Number is the [Task.Recheck] of the tasks that were asked.
	Number  uint32
	AskedAt time.Time
}

// Author is the person behind a [Rollout]. The zero value is the swarm itself.
type Author struct {
	Name   string  `json:",omitempty"`
	Via    string  `json:",omitempty"`
	Grants []Grant `json:",omitempty"`
	// Accounts names the accounts that gave the grants. The rollout stops when they lose the role. It is empty for users
	// of the Engine API, who have no account.
	Accounts []string `json:",omitempty"`
}

// Stage is a place in the order of a staged [Rollout].
type Stage string

// The stages, in their order.
const (
	StagePreparation  Stage = "preparation"  // nodes pull the new images
	StageCheckpoint   Stage = "checkpoint"   // nodes copy the volumes
	StageFetch        Stage = "fetch"        // a restore fetches the data,
	StageStop         Stage = "stop"         // stops the services,
	StageSwap         Stage = "swap"         // and replaces the volumes' data
	StageDependencies Stage = "dependencies" // what the hooks depend on
	StageHooks        Stage = "steps"        // pre_start, and services whose completion others await
	StageCanaries     Stage = "canaries"     // with what they depend on
	StageServices     Stage = "services"
	StagePruning      Stage = "pruning"
)

// Progress is how much of a [ServiceChange] has been made.
type Progress int

// The values of [Progress], in their order.
const (
	ChangeWaits Progress = iota
	// ChangeInHooks and ChangeInCanary mean that the service has the new template, for its hooks or its canaries, and
	// still its earlier ports, routes and replicas.
	ChangeInHooks
	ChangeInCanary
	ChangeMade
)

// ServiceChange is one service's part in a [Rollout].
type ServiceChange struct {
	Name string
	// ID is empty until the service exists.
	ID string `json:",omitempty"`
	// Spec is nil for a removal.
	Spec *swarm.ServiceSpec `json:",omitempty"`
	// Before is the spec to go back to. A removal has it from the start, and an update in a staged rollout once it has
	// begun.
	Before *swarm.ServiceSpec `json:",omitempty"`
	// Login is an X-Registry-Auth header. The API never shows it.
	Login string `json:",omitempty"`
	// SingleFiles has the targets of those mounts of the project's files that are one file; see [CompareProgram].
	SingleFiles []string `json:",omitempty"`
	// Returns means that a removed service is created again if the revision fails.
	Returns bool `json:",omitempty"`
	// Repeats means that the service is updated even if it has the spec: a job runs, or a paused update resumes.
	Repeats bool `json:",omitempty"`

	// Stage is when the service's replicas get the spec. Its own hooks run before that.
	Stage       Stage
	HasHooks    bool `json:"HasSteps,omitempty"`
	HasCanaries bool `json:",omitempty"`
	// IsAwaited means that other services wait for this one to complete.
	IsAwaited bool `json:",omitempty"`
	// After names the changed services that it depends on, directly or through unchanged ones.
	After []string `json:",omitempty"`

	Progress Progress `json:",omitempty"`
	// MovedAt is when Progress last advanced, in swarm time.
	MovedAt time.Time `json:"MovedAt,omitzero"`
	// AccessDigest is a hash of the service's ports, routes and egress list as the rollout found or last wrote them. It
	// shows whether another command has changed them since.
	AccessDigest string `json:",omitempty"`
}
