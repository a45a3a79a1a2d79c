package shoalapi

const (
	// PathRestrictions returns the [KeptRestriction]s of all stacks that the caller operates. The query stack=NAME
	// selects one stack.
	PathRestrictions = Prefix + "/restrictions"
	// PathStackRestrictions takes a DELETE with the query name=NAME, which ends that [KeptRestriction].
	PathStackRestrictions Pattern = Prefix + "/stacks/{id}/restrictions"
)

// RestrictionMaintenance is the name of the [KeptRestriction] that stands for a maintenance.
const RestrictionMaintenance = "maintenance"

// KeptRestriction is something that a person has closed outside a stack's files, and that later deploys keep closed,
// also after the stack's removal.
type KeptRestriction struct {
	Stack string
	// Name identifies it within the stack, such as "web/ports" or "maintenance".
	Name string
	// Text describes it, without the values of labels.
	Text string
}
