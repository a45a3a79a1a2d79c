package cluster

import (
	"slices"
	"strings"
)

// Inputs is what a deploy has read besides its Compose files, and where those came from. It holds names, and never a
// value. The next deploy is compared with it; see package control/stack/destructive.
type Inputs struct {
	// Variables lists every variable that the Compose files use, also those that are not set.
	Variables []InputVariable `json:",omitempty"`
	// EnvFiles lists the env files that were read, and the optional env_file entries that were not found.
	EnvFiles []InputFile `json:",omitempty"`
	// IgnoredFiles names what Git ignores in the read-only copies of the project's folders, by source. A folder ends in
	// a slash.
	IgnoredFiles map[string][]string `json:",omitempty"`
	// UsesDefaultFiles means that nothing has named the Compose files, so that an override file would have counted.
	UsesDefaultFiles bool `json:",omitempty"`
	// Origin is zero for a project outside Git, or without a remote.
	Origin ProjectOrigin `json:",omitzero"`
}

// InputSource is where a variable's value comes from.
type InputSource string

// The values of [InputSource].
const (
	InputUnset     InputSource = ""
	InputFromShell InputSource = "shell"
	InputFromFile  InputSource = "file"  // .env, or a file given with --env-file
	InputFromSwarm InputSource = "swarm" // the stack's stored variables
)

// InputVariable is a variable that a stack's Compose files use.
type InputVariable struct {
	Name   string
	Source InputSource `json:",omitempty"`
	// IsEmpty means that it is set to the empty string.
	IsEmpty bool `json:",omitempty"`
	// HasDefault means that each of its uses says what applies without it, as ${NAME:-value} does.
	HasDefault bool `json:",omitempty"`
	// OverridesStored means that the shell or --env-file replaces a different value that the swarm stores.
	OverridesStored bool `json:",omitempty"`
}

// InputFile is an env file of a project.
type InputFile struct {
	// Path is relative to the project's folder, with forward slashes.
	Path string
	// IsForServices marks an env_file entry. The other files supply values for interpolation.
	IsForServices bool `json:",omitempty"`
	// Names lists the variables that an env_file entry sets. It is empty if the file is optional and was not found.
	Names []string `json:",omitempty"`
}

// ProjectOrigin is a project's place in Git.
type ProjectOrigin struct {
	// Remotes has the checkout's remotes as HOST/PATH, without protocol, credentials, port and ".git".
	Remotes []string `json:",omitempty"`
	// Path is the project's folder within the repository, with forward slashes. It is empty for the top.
	Path string `json:",omitempty"`
}

// IsOtherThan reports whether two origins are of unrelated projects. Files without a remote may be any project's.
func (o ProjectOrigin) IsOtherThan(other ProjectOrigin) bool {
	for _, own := range o.Remotes {
		isSame := func(remote string) bool { return strings.EqualFold(withoutHost(remote), withoutHost(own)) }
		if o.Path == other.Path && slices.ContainsFunc(other.Remotes, isSame) {
			return false
		}
	}
	return len(o.Remotes) > 0 && len(other.Remotes) > 0
}

// withoutHost returns the path of a remote. Its host differs between colleagues who use SSH aliases or a mirror.
func withoutHost(remote string) string {
	_, path, _ := strings.Cut(remote, "/")
	return path
}

// Describe names an origin that has a remote, for a message.
func (o ProjectOrigin) Describe() string {
	if o.Path == "" {
		return o.Remotes[0]
	}
	return "folder " + o.Path + " of " + o.Remotes[0]
}

// InputsInForce returns the inputs of the newest revision that was not rolled back automatically, or nil if no deploy
// has reported any.
func (s *Stack) InputsInForce() *Inputs {
	for _, o := range slices.Backward(s.Outcomes) {
		if o.Inputs != nil && !o.WentBack {
			return o.Inputs
		}
	}
	return nil
}
