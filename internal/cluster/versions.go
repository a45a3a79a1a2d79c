package cluster

import (
	"cmp"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// LabelKeeps is a config label with the comma-separated IDs of secrets, configs and images to retain even after newer
// versions have replaced them. A stack revision uses it to keep what a rollback needs.
const LabelKeeps = "shoal.keeps"

// LabelRevision marks a config as a revision of its stack, and holds the revision's number.
const LabelRevision = "shoal.stack.revision"

// LabelKept marks a secret that the removal of its stack has kept, because data may need it. Its next use ends that.
const LabelKept = "shoal.kept"

// The values of [LabelKept].
const (
	// KeptForVolumes lasts until the stack's last volume is deleted.
	KeptForVolumes = "volumes"
	// KeptForOtherData is for data that the swarm does not track, as on a file server. It lasts until a user removes
	// the secret.
	KeptForOtherData = "other-data"
)

// LabelStack is the label in which Docker stores the stack name on every object of a stack.
const LabelStack = "com.docker.stack.namespace"

// Versioned holds the version information of a secret or config.
type Versioned struct {
	// Number counts the versions under this name; 0 means 1.
	Number uint64 `json:",omitempty"`
	// VersionOf is the original name of a superseded version, or "" for the latest version.
	VersionOf string `json:",omitempty"`
	// UnusedAt is when a superseded version became unused, in swarm time, or zero while it is in use.
	UnusedAt time.Time `json:"UnusedAt,omitzero"`
	// Lineage is set on the latest version.
	Lineage Lineage `json:",omitzero"`
	// WrittenBy is who has given this version its content, or the admin who has accepted it.
	WrittenBy *InputAuthor `json:",omitempty"`
}

// Lineage tells how a version of a secret or config came about. It outlives the older versions.
type Lineage struct {
	// MadeBy is [MadeByDeploy] or [MadeByRotate]. It is empty for a first version, and if it was not recorded.
	MadeBy string `json:",omitempty"`
	// Retired holds the digests of contents that a rotation has replaced, and that no deploy may bring back.
	Retired []string `json:",omitempty"`
}

// The values of [Lineage.MadeBy].
const (
	MadeByDeploy = "deploy"
	MadeByRotate = "rotate"
)

// VersionNumber returns the version number, starting at 1.
func (v Versioned) VersionNumber() uint64 { return max(v.Number, 1) }

// MatchesName reports whether a reference to name can mean this version. References created before the version was
// superseded still carry its original name.
func (v Versioned) MatchesName(name, currentName string) bool {
	return name == currentName || v.VersionOf != "" && name == v.VersionOf
}

// BaseName returns the name of the latest version, given this version's current name.
func (v Versioned) BaseName(currentName string) string { return cmp.Or(v.VersionOf, currentName) }

// VersionedName returns the name that a version gets when it is superseded.
func VersionedName(name string, number uint64) string { return fmt.Sprintf("%s.v%d", name, number) }

// SecretAndConfigIDs yields the IDs of the secrets and configs that a task spec uses.
func SecretAndConfigIDs(t *swarm.TaskSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		if t.ContainerSpec == nil {
			return
		}

		for _, r := range t.ContainerSpec.Secrets {
			if !yield(r.SecretID) {
				return
			}
		}

		for _, r := range t.ContainerSpec.Configs {
			if !yield(r.ConfigID) {
				return
			}
		}
	}
}

// KeptIDs yields the IDs in the config's [LabelKeeps] label.
func (c *Config) KeptIDs() iter.Seq[string] {
	return func(yield func(string) bool) {
		for id := range strings.SplitSeq(c.Spec.Labels[LabelKeeps], ",") {
			if id != "" && !yield(id) {
				return
			}
		}
	}
}
