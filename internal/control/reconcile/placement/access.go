package placement

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// accessDeniedMessage is the reason given for a task that requests access which the swarm no longer allows.
const accessDeniedMessage = "devices and privileges are not allowed in this swarm, see swarm update --allow-privileged"

// accessDenied reports whether the task requests devices or privileges although the swarm does not allow them.
func accessDenied(snap *store.Snapshot, t *cluster.Task) bool {
	return (t.Access != nil || cluster.FindPrivilegedHook(&t.Spec) != "") && !cluster.AllowsAccess(snap.Swarm())
}

// needsCurrentLevel reports whether the task has a setting that a worker of the release before would ignore.
func needsCurrentLevel(t *cluster.Task) bool {
	hasDeviceRules := t.Access != nil && len(t.Access.DeviceRules) > 0
	return hasDeviceRules || cluster.RunOptionsOf(&t.Spec) != cluster.RunOptions{}
}

// accessPolicyChanged reports whether a swarm event toggles whether devices and privileges are allowed.
func accessPolicyChanged(e store.Event) bool {
	old, _ := e.Old.(*cluster.Swarm)
	s, _ := e.New.(*cluster.Swarm)
	return cluster.AllowsAccess(old) != cluster.AllowsAccess(s)
}
