package control

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxRetired is the number of replaced contents that a secret or config remembers.
const maxRetired = 32

// FileVersion is what versions of secrets and of configs have in common.
type FileVersion struct {
	cluster.Versioned
	ID string

	kind, name string
	data       []byte // nil for a secret that a driver provides
}

func secretVersion(snap *store.Snapshot, s *cluster.Secret) FileVersion {
	v := FileVersion{Versioned: s.Versioned, kind: "secret"}
	v.ID, v.name = s.ID, s.BaseName(s.Spec.Name)
	if stored, ok := store.Get[*cluster.SecretData](snap, s.ID); ok {
		v.data = stored.Data
	}
	return v
}

func configVersion(c *cluster.Config) FileVersion {
	v := FileVersion{Versioned: c.Versioned, kind: "config"}
	v.ID, v.name, v.data = c.ID, c.BaseName(c.Spec.Name), c.Spec.Data
	return v
}

// digest identifies a content of v. With the name in it, equal values of two secrets do not show.
func (v FileVersion) digest(data []byte) string {
	sum := sha256.Sum256(slices.Concat([]byte(v.name+"\x00"), data))
	return hex.EncodeToString(sum[:16])
}

// nextLineage returns the lineage of the version with the given content that supersedes v.
func (v FileVersion) nextLineage(snap *store.Snapshot, madeBy string, data []byte) cluster.Lineage {
	retired := v.retiredDigests(snap)
	if madeBy == cluster.MadeByRotate {
		// What a stack's file had stays in front, so that no number of rotations pushes it out.
		at := 0
		if v.Lineage.MadeBy == cluster.MadeByRotate {
			at = min(1, len(retired))
		}

		retired = slices.Insert(retired, at, v.digest(v.data))
	}

	next := v.digest(data)
	retired = slices.DeleteFunc(retired, func(d string) bool { return d == next })
	return cluster.Lineage{MadeBy: madeBy, Retired: retired[:min(len(retired), maxRetired)]}
}

// confirmByDeploy notes that a stack's file has caught up with a rotation, if an update with unchanged data says so.
func confirmByDeploy(l *cluster.Lineage, labels map[string]string, data []byte) {
	if l.MadeBy == cluster.MadeByRotate && labels[cluster.LabelStack] != "" && data != nil {
		l.MadeBy = cluster.MadeByDeploy
	}
}

// retiredDigests returns the digests of the contents that rotations have replaced, up to the latest version v.
func (v FileVersion) retiredDigests(snap *store.Snapshot) []string {
	if v.Lineage.MadeBy != "" || v.VersionNumber() == 1 {
		return slices.Clone(v.Lineage.Retired)
	}

	// Without a lineage, the revisions of its stack tell: a deploy would have saved one that keeps v.
	var deployed FileVersion
	for c := range store.List[*cluster.Config](snap) {
		for id := range c.KeptIDs() {
			kept := FindVersion(snap, id)
			if kept.kind == v.kind && kept.name == v.name && kept.Number >= deployed.Number {
				deployed = kept
			}
		}
	}
	if deployed.ID == "" || bytes.Equal(deployed.data, v.data) {
		return nil
	}

	return []string{v.digest(deployed.data)}
}

// FindVersion returns the secret or config with the given ID, or the zero value.
func FindVersion(snap *store.Snapshot, id string) FileVersion {
	if s, ok := store.Get[*cluster.Secret](snap, id); ok {
		return secretVersion(snap, s)
	}
	if c, ok := store.Get[*cluster.Config](snap, id); ok {
		return configVersion(c)
	}
	return FileVersion{}
}

// hasRetired reports whether a rotation has replaced the content, up to the latest version v.
func (v FileVersion) hasRetired(snap *store.Snapshot, data []byte) bool {
	return data != nil && slices.Contains(v.retiredDigests(snap), v.digest(data))
}

// HasRotatedOut reports whether a rotation has replaced the content of an earlier version, up to the latest version v.
func (v FileVersion) HasRotatedOut(snap *store.Snapshot, earlier FileVersion) bool {
	isRotation := v.Lineage.MadeBy == cluster.MadeByRotate && !bytes.Equal(v.data, earlier.data)
	return isRotation || v.hasRetired(snap, earlier.data)
}

// checkRedeploy returns an error unless an update with these labels and content may supersede v, which has oldLabels.
func (v FileVersion) checkRedeploy(snap *store.Snapshot, oldLabels, labels map[string]string, data []byte) error {
	owner, deployer := oldLabels[cluster.LabelStack], labels[cluster.LabelStack]
	if owner != "" && deployer != "" && owner != deployer && v.VersionOf == "" { // a removal may have kept it
		return invalidArgument("%[1]s: %[2]s %[3]s has another value, from stack %[4]s: choose another name, or, "+
			"if no data needs that value, delete it with 'shoal %[2]s rm %[3]s'", errOnlyLabels(), v.kind, v.name, owner)
	}
	if !isStackRedeploy(oldLabels, labels, v.Versioned) {
		return errOnlyLabels()
	}
	if !v.hasRetired(snap, data) {
		return nil
	}

	return &RetiredValueError{kind: v.kind, name: v.name}
}

// RetiredValueError refuses a deploy that would bring back a value which a rotation has replaced.
type RetiredValueError struct{ kind, name string }

func (e *RetiredValueError) Error() string {
	return fmt.Sprintf(
		"the stack has a value of %[1]s %[2]s that '%[1]s rotate' has replaced: put the current value into its file, "+
			"its variable or its content in the Compose file, or rotate the %[1]s back to the old value", e.kind, e.name)
}

// Unwrap returns the error's class.
func (*RetiredValueError) Unwrap() error { return errdefs.ErrFailedPrecondition }
