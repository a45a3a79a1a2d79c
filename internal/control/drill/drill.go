// Package drill decides what a copy of a running swarm may keep and run. It is an allowlist, so a new feature stays off
// in a drill until it is listed here. See docs/internals/design/backups.md.
package drill

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/privilege"
)

var keptKinds = []cluster.Kind{
	cluster.KindSwarm, cluster.KindAuthority, cluster.KindUnlockKey, cluster.KindClaim, cluster.KindNetwork,
	cluster.KindService, cluster.KindTask, cluster.KindStack, cluster.KindPolicy, cluster.KindAudit,
	cluster.KindSecret, cluster.KindSecretData, cluster.KindConfig, cluster.KindVariables,
	cluster.KindImage, cluster.KindCredentials, cluster.KindRegistryLogin,
	cluster.KindVolume, cluster.KindBackupPlace,
	cluster.KindEdge, cluster.KindCertificate, cluster.KindOwnCertificate, cluster.KindPreview,
}

// Keeps reports whether a drill gets the backup's records of a kind.
func Keeps(k cluster.Kind) bool { return slices.Contains(keptKinds, k) }

// Confine returns the task as a drill's node gets it: without egress and a log server, or else refused.
func Confine(stored *cluster.Task) *cluster.Task {
	t := cluster.ShallowCopy(stored)
	t.Refusal = FindRefusal(t)
	t.Spec.LogDriver = &swarm.Driver{Name: "json-file"}
	if c := t.Spec.ContainerSpec; c != nil && c.Labels[cluster.LabelNetworkOf] != "" {
		return t // it has the limits of the task whose network it joins
	}

	t.Labels = map[string]string{}
	maps.Copy(t.Labels, stored.Labels)
	t.Labels[cluster.LabelEgress] = "none"
	return t
}

// FindRefusal returns why a drill does not run the task, or "".
func FindRefusal(t *cluster.Task) string {
	for _, p := range privilege.OfTask(t) {
		if p.CanLeadOutside {
			return "a drill does not run it, because " + p.Text + " could lead outside"
		}
	}
	return ""
}
