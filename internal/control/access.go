package control

import (
	"fmt"
	"reflect"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkAccess rejects a service that requests host access unless the swarm allows it. A service may keep access that
// it already had, so that it can still be scaled down or changed after the setting is turned off; its new tasks stay
// pending. old is nil for a new service.
func checkAccess(snap *store.Snapshot, s, old *cluster.Service) error {
	want, err := cluster.ParseAccess(s.Spec.Labels)
	if err != nil || cluster.AllowsAccess(snap.Swarm()) {
		return err
	}

	var what, label string
	hook := cluster.FindPrivilegedHook(&s.Spec.TaskTemplate)
	switch {
	case hook != "" && (old == nil || cluster.FindPrivilegedHook(&old.Spec.TaskTemplate) == ""):
		what, label = "a privileged hook", hook
	case want == nil, old != nil && reflect.DeepEqual(want, cluster.AccessOf(old)):
		return nil
	case want.Privileged:
		what, label = "privileged containers", cluster.LabelPrivileged
	case len(want.Devices) == 0:
		what, label = "devices of its nodes", cluster.LabelDeviceRules
	default:
		what, label = "devices of its nodes", cluster.LabelDevices
	}

	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
		"service %s asks for %s (label %s), which this swarm does not allow: its setting %s is off. "+
			"\"shoal swarm update --allow-privileged\" turns it on; "+
			"anyone who can create services then has root on the nodes",
		s.Spec.Name, what, label, cluster.LabelAllowPrivileged))
}
