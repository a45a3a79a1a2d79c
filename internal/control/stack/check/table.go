package check

import "shoal.dev/shoal/internal/cluster/shoalapi"

// The codes of the findings of start, stop, restart and remove.
const (
	ProtectedStack    shoalapi.FindingCode = "protected-stack"    // a removal of a protected stack's services
	BeingRemoved      shoalapi.FindingCode = "being-removed"      // the stack's removal is still under way
	NamedJob          shoalapi.FindingCode = "named-job"          // a job cannot be started, stopped or restarted
	ScheduledJob      shoalapi.FindingCode = "scheduled-job"      // a job keeps to its schedule
	GlobalService     shoalapi.FindingCode = "global-service"     // a global service cannot be stopped
	NoReplicas        shoalapi.FindingCode = "no-replicas"        // the revision gives a stopped service no replicas
	NothingToStart    shoalapi.FindingCode = "nothing-to-start"   // the same for all services of a start
	NothingToRemove   shoalapi.FindingCode = "nothing-to-remove"  // no service is stopped
	FailedMigration   shoalapi.FindingCode = "failed-migration"   // a migration has the code of a failed revision
	InactiveProfile   shoalapi.FindingCode = "inactive-profile"   // a profile leaves a service out of an operation
	MissingVariables  shoalapi.FindingCode = "missing-variables"  // the caller's folder lacks values that a removal deletes
	UnstoredVariables shoalapi.FindingCode = "unstored-variables" // the same for a caller without a folder
	AdminSettings     shoalapi.FindingCode = "admin-settings"     // an operator could not deploy a service again
	KeptObject        shoalapi.FindingCode = "kept-object"        // a removal keeps a secret, a config or variables
	KeptRestrictions  shoalapi.FindingCode = "kept-restrictions"  // a later deploy keeps something closed
	KeptVolumes       shoalapi.FindingCode = "kept-volumes"       // a removal keeps the stack's data
	LostRevisions     shoalapi.FindingCode = "lost-revisions"     // a removal deletes files that no deploy brings back
	UnreachableVolume shoalapi.FindingCode = "unreachable-volume" // a removal cannot delete a volume now
	DownNode          shoalapi.FindingCode = "down-node"          // a node that is down keeps a removed stack's volumes
)

const (
	note     = shoalapi.SeverityNote
	warning  = shoalapi.SeverityWarning
	question = shoalapi.SeverityQuestion
	refusal  = shoalapi.SeverityRefusal

	// mayAsk is a question for a [Caller] that takes questions, and a warning for others.
	mayAsk shoalapi.Severity = "may ask"
)

// row has the severity of a finding for each kind of [Caller].
type row struct{ docker, usual, protected shoalapi.Severity }

var table = map[shoalapi.FindingCode]row{
	ProtectedStack:    {refusal, refusal, refusal},
	BeingRemoved:      {refusal, refusal, refusal},
	NamedJob:          {refusal, refusal, refusal},
	ScheduledJob:      {note, note, note},
	GlobalService:     {refusal, refusal, refusal},
	NoReplicas:        {warning, warning, warning},
	NothingToStart:    {refusal, refusal, refusal},
	NothingToRemove:   {note, note, note},
	FailedMigration:   {warning, warning, warning},
	InactiveProfile:   {note, note, note},
	MissingVariables:  {question, refusal, refusal},
	UnstoredVariables: {warning, warning, warning},
	AdminSettings:     {warning, warning, warning},
	KeptObject:        {note, note, note},
	KeptRestrictions:  {note, note, note},
	KeptVolumes:       {note, note, note},
	LostRevisions:     {note, note, note},
	UnreachableVolume: {refusal, refusal, refusal},
	DownNode:          {warning, warning, warning},

	OtherOrigin:        {mayAsk, mayAsk, refusal},
	OtherFiles:         {mayAsk, mayAsk, refusal},
	MissingFiles:       {mayAsk, mayAsk, refusal},
	OtherValues:        {mayAsk, mayAsk, refusal},
	EmptiedValues:      {mayAsk, refusal, refusal},
	OtherData:          {mayAsk, mayAsk, refusal},
	UnmountedData:      {mayAsk, mayAsk, refusal},
	ReplacedVolume:     {mayAsk, refusal, refusal},
	AbandonedFolder:    {mayAsk, mayAsk, refusal},
	OtherProject:       {mayAsk, refusal, refusal},
	DeletedCheckpoints: {mayAsk, mayAsk, refusal},
	SharedVolume:       {mayAsk, mayAsk, refusal},
	SecondWriter:       {mayAsk, refusal, refusal},
	LeftoverWriter:     {mayAsk, refusal, refusal},
	ResumedSharing:     {warning, warning, warning}, // a backup script must be able to start a site again
	ChangedSecret:      {mayAsk, mayAsk, refusal},
	ChangedPassword:    {warning, warning, warning}, // pipelines rotate passwords, and rely on the exit code
	PossibleLockout:    {mayAsk, mayAsk, refusal},
	Lockout:            {mayAsk, refusal, refusal},
	LostRoute:          {mayAsk, mayAsk, refusal},
	SharedRoute:        {mayAsk, mayAsk, refusal},
	WiderAccess:        {mayAsk, mayAsk, refusal},
	EscapedPolicy:      {mayAsk, mayAsk, refusal},
	HarmsProtected:     {refusal, refusal, refusal},
	NewRules:           {refusal, refusal, refusal}, // the user may have changed nothing, and would not look
	LaterWrites:        {mayAsk, mayAsk, refusal},
	UntestedData:       {question, question, question}, // a rollback is how a user recovers from a failure
	OperatorInput:      {refusal, refusal, refusal},
	LeftoverPort:       {refusal, refusal, refusal},

	ServiceSetting:    {warning, warning, warning},
	StoredWarning:     {warning, warning, warning},
	LargeRevision:     {warning, warning, warning},
	ImageLookup:       {warning, warning, warning},
	RejectedImage:     {warning, warning, warning},
	ImageVolume:       {warning, warning, warning},
	SmallNetwork:      {warning, refusal, refusal},
	NetworkSetting:    {warning, warning, warning},
	AddedEgress:       {note, note, note},
	KeptClosed:        {warning, warning, warning},
	LockedAddress:     {refusal, refusal, refusal},
	KeptAddress:       {note, note, note},
	AdminLock:         {refusal, refusal, refusal},
	OpenAddress:       {note, note, note},
	FailedRevision:    {warning, warning, warning},
	RepeatedMigration: {warning, warning, warning},
	LastingMigration:  {warning, warning, warning},
	PostponedJob:      {note, note, note},
	SetupJob:          {note, note, note},
	Checkpoint:        {note, note, note},
	UndoneChanges:     {note, note, note},
	PartialRollback:   {warning, warning, warning},
	StoredVariables:   {warning, warning, warning},
	PreviewSetting:    {warning, warning, warning},
	InMaintenance:     {warning, warning, warning},

	MissingVolume:        {refusal, refusal, refusal},
	IncompleteVolume:     {refusal, refusal, refusal},
	ForeignVolume:        {refusal, refusal, refusal},
	AdoptedVolume:        {note, note, note},
	ScatteredVolume:      {warning, warning, warning},
	ChangedVolumeOptions: {refusal, refusal, refusal},
	OldVolumeOptions:     {warning, warning, warning}, // it can be intended, and a rollback must go through
}
