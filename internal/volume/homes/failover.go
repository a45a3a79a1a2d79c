package homes

import (
	"fmt"
	"maps"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/timespec"
)

// DescribeFailover completes a sentence about what a service may lose in an automatic failover. It returns "" unless
// all of the service's volumes ask for one, and there is another node.
func DescribeFailover(snap *store.Snapshot, svc *cluster.Service) string {
	next := NextTask(svc, 1)
	if !Follows(snap, next) || snap.Count(cluster.KindNode) < 2 {
		return ""
	}

	// The volumes of a task are copied together, whenever one of them is due, and recovered once all are.
	var after, shortest, longest time.Duration
	for name, m := range Mounts(next) {
		s := foreseeSettings(snap, svc, name, cluster.SettingLabels(m))
		if s.RecoverAfter == 0 {
			return ""
		}

		if after == 0 {
			shortest, longest = s.CopyInterval(), s.CopyInterval()
		}
		after = max(after, s.RecoverAfter)
		shortest, longest = min(shortest, ChooseCopyInterval(s, 0)), min(longest, s.CopyInterval())
	}
	if after == 0 {
		return ""
	}

	line := fmt.Sprintf("fails over to a replica of its data (%s) once its node is down for %s, and may then lose ",
		strings.Join(Names(next), ", "), timespec.Format(after))
	line += fmt.Sprintf("about the last %s of writes", timespec.Format(shortest))
	if longest > shortest {
		line += fmt.Sprintf(", or up to %s if the volume is large and busy", timespec.Format(longest))
	}
	return line + ", and whatever its program has not saved to disk"
}

// foreseeSettings returns the settings that a volume will have once the labels of a service's mount are applied.
func foreseeSettings(
	snap *store.Snapshot, svc *cluster.Service, name string, labels map[string]string,
) (s cluster.VolumeSettings) {
	changed := map[string]string{}
	maps.Copy(changed, labels)

	// A label overrides `volume update` only when it changes.
	for v := range snap.VolumesByName(name) {
		if !MountsVolume(svc, v) {
			continue
		}

		s = v.Settings
		for key, value := range v.Declared {
			changed[key] = labels[key]
			if labels[key] == value {
				delete(changed, key)
			}
		}
		break
	}

	_ = s.Apply(changed) // the labels were validated with the spec
	return s
}
