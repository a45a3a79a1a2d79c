package shoalapi

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// PathStackVariables returns a stack's [Variables], with their values if the query has values=1. A POST of a
// [cluster.VariableChange] stores it without deploying, and returns the result without values. DELETE removes all
// variables and generated secrets. The query previews=1 selects the set for the stack's previews, which is also what a
// GET for a preview returns.
const PathStackVariables Pattern = Prefix + "/stacks/{id}/variables"

// PathVariableSets returns a list of [VariableSetSummary], for the stacks that the caller sees.
const PathVariableSets Pattern = Prefix + "/variables"

// VariableSetSummary describes what the swarm stores for one stack, or for its previews.
type VariableSetSummary struct {
	Stack       string
	ForPreviews bool `json:",omitempty"`
	// IsDeployed is false before the stack's first deploy, and after its removal.
	IsDeployed                  bool `json:",omitempty"`
	Variables, GeneratedSecrets int
	UpdatedAt                   time.Time
}

// Variables describes what the swarm stores for a stack.
type Variables struct {
	cluster.VariableSet
	// GeneratedSecrets has the full names of the secrets whose values the swarm has created.
	GeneratedSecrets []string `json:",omitempty"`
	// Unaccepted lists what operators other than the caller have stored or removed, and no admin since. A client must not
	// let these variables choose a command, or a file outside the project.
	Unaccepted cluster.Unaccepted `json:",omitempty"`
	// AwaitsAcceptance lists the variables, also the caller's own, that keep an admin to an operator's rights.
	AwaitsAcceptance []cluster.VariableID `json:",omitempty"`
	// Acceptance is the fingerprint of Unaccepted, for [cluster.VariableChange.Accepts]. Only an admin gets it.
	Acceptance string `json:",omitempty"`
}

// VariableEdit is a change of variables as `shoal env` makes it.
type VariableEdit struct {
	cluster.VariableChange
	// Import is the content of an env file, whose variables are added to Set.
	Import []byte `json:",omitempty"`
	// OnlyStores leaves the services as they are. Otherwise the live revision, if any, is deployed with the change.
	OnlyStores bool `json:",omitempty"`
	// ForPreviews changes the set for the stack's previews, and implies OnlyStores.
	ForPreviews bool `json:",omitempty"`
}
