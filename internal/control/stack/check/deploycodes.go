package check

import "shoal.dev/shoal/internal/cluster/shoalapi"

type code = shoalapi.FindingCode

// The codes of what a deploy, a rollback, a restore or the update of a service takes away.
const (
	OtherOrigin        code = "other-origin"        // the files come from another repository or folder
	OtherFiles         code = "other-files"         // the deploy reads other Compose files than the last
	MissingFiles       code = "missing-files"       // the clone lacks deployed files that Git ignores
	OtherValues        code = "other-values"        // variables come from another source than before
	EmptiedValues      code = "emptied-values"      // variables lose their values
	OtherData          code = "other-data"          // a path gets another volume or host folder
	UnmountedData      code = "unmounted-data"      // a path gets no data at all
	ReplacedVolume     code = "replaced-volume"     // the same program gets another volume that no file names
	AbandonedFolder    code = "abandoned-folder"    // the data of a removed service's ./ path stays behind
	OtherProject       code = "other-project"       // another stack has the data of a new ./ mount
	DeletedCheckpoints code = "deleted-checkpoints" // a label deletes a volume's checkpoints
	SharedVolume       code = "shared-volume"       // a service writes beside another stack's service
	SecondWriter       code = "second-writer"       // the same, and both run the same program
	LeftoverWriter     code = "leftover-writer"     // the same, beside a service that has left the files
	ResumedSharing     code = "resumed-sharing"     // a start writes to data that was shared before the stop
	ChangedSecret      code = "changed-secret"      // a secret or stored password of a service with data changes
	ChangedPassword    code = "changed-password"    // the same for a password that a pipeline passes
	PossibleLockout    code = "possible-lockout"    // existing data may need a password that is generated anew
	Lockout            code = "lockout"             // the same, and that password is known to be lost
	LostRoute          code = "lost-route"          // a route disappears
	SharedRoute        code = "shared-route"        // two services claim a route or a middleware
	WiderAccess        code = "wider-access"        // a restriction of who reaches what gets wider
	EscapedPolicy      code = "escaped-policy"      // a renamed stack leaves its policy behind
	HarmsProtected     code = "harms-protected"     // another stack suffers the finding, and is protected
	NewRules           code = "new-rules"           // the finding may come from an upgrade of Shoal
	LaterWrites        code = "later-writes"        // a restore sets aside what was written since its point
	UntestedData       code = "untested-data"       // a rollback starts code on data that it has never run with
	OperatorInput      code = "operator-input"      // an operator's input would take effect with an admin's rights
	LeftoverPort       code = "leftover-port"       // a service that has left the files holds a port
)

// The codes of the other findings of a deploy, a rollback or a restore.
const (
	ServiceSetting    code = "service-setting"    // a setting does less than it says, as in `service create`
	StoredWarning     code = "stored-warning"     // an earlier attempt of the request has stored the warning
	LargeRevision     code = "large-revision"     // the revision cannot keep all files or inputs
	ImageLookup       code = "image-lookup"       // a registry did not confirm an image
	RejectedImage     code = "rejected-image"     // a tag means an image that was rolled back
	ImageVolume       code = "image-volume"       // the data in an image's VOLUME is not kept
	SmallNetwork      code = "small-network"      // a network has fewer addresses than its services need
	NetworkSetting    code = "network-setting"    // a network keeps a setting, or has another than it seems
	AddedEgress       code = "added-egress"       // internal networks give a service an egress label
	KeptClosed        code = "kept-closed"        // a service keeps a restriction that its file lacks
	LockedAddress     code = "locked-address"     // a change would open a lock, or a check has no effect
	AdminLock         code = "admin-lock"         // the same, and the user may not unlock it
	KeptAddress       code = "kept-address"       // a port gets a bind address that its file lacks
	OpenAddress       code = "open-address"       // an address is unlocked, or new and without a check
	FailedRevision    code = "failed-revision"    // a failed revision's code stays, or may have changed data
	RepeatedMigration code = "repeated-migration" // an unchanged service runs its migrations again
	LastingMigration  code = "lasting-migration"  // a rollback leaves a migration in the data
	PostponedJob      code = "postponed-job"      // a job of a stopped stack runs at the next start
	SetupJob          code = "setup-job"          // a new task may lack a finished job's work
	Checkpoint        code = "checkpoint"         // data gets a checkpoint, or gets none
	UndoneChanges     code = "undone-changes"     // what a rollback takes back
	PartialRollback   code = "partial-rollback"   // a rollback leaves a secret, a config or a service as it is
	StoredVariables   code = "stored-variables"   // the stored variables or files differ from those in use
	PreviewSetting    code = "preview-setting"    // a preview differs from its parent
	InMaintenance     code = "in-maintenance"     // the stack stays in maintenance
)

// The codes of what the nodes' volumes mean for a deploy.
const (
	MissingVolume        code = "missing-volume"         // no node has an external volume
	IncompleteVolume     code = "incomplete-volume"      // some nodes that suit its services lack it
	ForeignVolume        code = "foreign-volume"         // an operator would get the data of another stack
	AdoptedVolume        code = "adopted-volume"         // services start on the one node that has a volume
	ScatteredVolume      code = "scattered-volume"       // several nodes have a volume of the file, but not all
	ChangedVolumeOptions code = "changed-volume-options" // a deployed volume would get another driver or options
	OldVolumeOptions     code = "old-volume-options"     // a node keeps a volume with other options
)
