package cluster

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"

	"github.com/moby/moby/api/types/swarm"
)

// TemplateVersion returns the version of a task template, such as "3f9a1c". Tasks whose templates are the same by
// [SameTemplate] have the same version, which Task.SpecVersion is not after scaling. The placement does not count: a
// running task may get a new one, and a canary phase goes on with it.
func TemplateVersion(template *swarm.TaskSpec) string {
	runs := WithoutVolumeSettings(*template)
	runs.Placement = nil

	encoded, _ := json.Marshal(runs) // plain data
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:3])
}
