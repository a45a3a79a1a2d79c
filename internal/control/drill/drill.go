// Package drill says what a copy of a living swarm may keep and run. It lists what is allowed, so whatever is added to
// Shoal stays out of a drill until somebody has thought about it. See ADR 81.
package drill

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

var (
	keptKinds = []cluster.Kind{
		cluster.KindSwarm, cluster.KindAuthority, cluster.KindUnlockKey, cluster.KindClaim, cluster.KindNetwork,
		cluster.KindService, cluster.KindTask, cluster.KindStack, cluster.KindPolicy, cluster.KindAudit,
		cluster.KindSecret, cluster.KindSecretData, cluster.KindConfig, cluster.KindVariables,
		cluster.KindImage, cluster.KindCredentials, cluster.KindRegistryLogin,
		cluster.KindVolume, cluster.KindBackupPlace,
		cluster.KindEdge, cluster.KindCertificate, cluster.KindOwnCertificate, cluster.KindPreview,
	}

	// harmlessCapabilities has those that every container gets, and those that databases ask for.
	harmlessCapabilities = strings.Fields(`AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE
		NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT IPC_LOCK SYS_NICE SYS_RESOURCE`)
	// harmlessBinds are neither a socket nor a share.
	harmlessBinds = []string{"/etc/localtime", "/etc/timezone", "/etc/ssl/certs", "/usr/share/zoneinfo"}
)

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
	if way := findWayOut(t); way != "" {
		return "a drill does not run it, because " + way + " could lead outside"
	}
	return ""
}

func findWayOut(t *cluster.Task) string {
	switch {
	case cluster.UsesNetwork(&t.Spec, cluster.HostNetwork):
		return "the host's network"
	case t.Access != nil:
		return "its privileges or devices"
	}

	c := cmp.Or(t.Spec.ContainerSpec, &swarm.ContainerSpec{})
	for _, name := range c.CapabilityAdd {
		if !slices.Contains(harmlessCapabilities, strings.TrimPrefix(strings.ToUpper(name), "CAP_")) {
			return "the capability " + name
		}
	}

	for _, m := range c.Mounts {
		if !staysInside(m) {
			return "its mount at " + m.Target
		}
	}
	return ""
}

func staysInside(m mount.Mount) bool {
	switch m.Type {
	case mount.TypeTmpfs, mount.TypeImage:
		return true
	case mount.TypeVolume:
		return homes.HasLocalDriver(m)
	case mount.TypeBind:
		return slices.Contains(harmlessBinds, path.Clean(m.Source))
	}
	return false
}
