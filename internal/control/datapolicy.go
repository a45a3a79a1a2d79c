package control

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/volume/homes"
)

// dataFlagLabels are the labels that say, by true or false, how a service's tasks can share their files.
var dataFlagLabels = []string{cluster.LabelOverlap, cluster.LabelCompatible}

// applyDataPolicy validates what the service says about its volumes, and sets its DefaultData. A new service follows
// its data; one that was stored without a default only once its user asks for that or for a volume setting.
func applyDataPolicy(tx *store.Tx, s, old *cluster.Service) error {
	if err := checkDataLabel(s.Spec.Labels); err != nil {
		return err
	}

	for _, label := range dataFlagLabels {
		value, isSet := s.Spec.Labels[label]
		if _, err := strconv.ParseBool(value); isSet && err != nil {
			return invalidArgument("invalid value %q of label %s: must be true or false", value, label)
		}
	}

	configured, err := checkVolumeLabels(s)
	if err != nil {
		return err
	}
	if err := checkBackupLabels(tx.Snapshot, s, old); err != nil {
		return err
	}

	asked := configured || s.Spec.Labels[cluster.LabelData] == cluster.DataFollow

	isNew := old == nil || (!hasFollowableData(old) && hasFollowableData(s))

	if asked || isNew {
		s.DefaultData = cluster.DataFollow // outlasts the label, which the next `stack deploy` may remove
	}

	return nil
}

// hasFollowableData reports whether the service has volumes that its tasks could follow.
func hasFollowableData(s *cluster.Service) bool {
	return s.Spec.Mode.Global == nil && s.Spec.Mode.GlobalJob == nil && len(homes.Names(homes.NextTask(s, 1))) > 0
}

func checkDataLabel(labels map[string]string) error {
	if v, ok := labels[cluster.LabelData]; ok && v != cluster.DataFollow && v != cluster.DataAny {
		return invalidArgument("invalid value %q of label %s: must be %s or %s",
			v, cluster.LabelData, cluster.DataFollow, cluster.DataAny)
	}
	return nil
}

// checkVolumeLabels validates the settings on the service's mounts, and reports whether there are any.
func checkVolumeLabels(s *cluster.Service) (configured bool, err error) {
	var local []mount.Mount
	for _, m := range homes.Mounts(homes.NextTask(s, 1)) {
		local = append(local, m)
	}

	for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
		labels := cluster.SettingLabels(m)
		onlyDeclines := len(labels) == 1 && cluster.DeclinesBackups(labels) && !homes.HasLocalDriver(m)
		if len(labels) == 0 || onlyDeclines { // only the backup status reads that label
			continue
		}
		if err := new(cluster.VolumeSettings).Apply(labels); err != nil {
			return false, invalidArgument("volume at %s: %v", m.Target, err)
		}
		if !slices.ContainsFunc(local, func(other mount.Mount) bool { return reflect.DeepEqual(other, m) }) {
			return false, invalidArgument("volume at %s: Shoal's labels need a local volume without options, "+
				"whose name depends on neither the node nor the task's ID", m.Target)
		}

		configured = true
	}

	return configured, nil
}

// dataWarnings tells the user where a service's volumes behave other than in Swarm, or than their labels suggest.
// old is nil for a new service.
func dataWarnings(view visible.View, snap *store.Snapshot, s, old *cluster.Service) []string {
	created := old == nil
	names := homes.Names(homes.NextTask(s, 1))
	if len(names) == 0 {
		return nil
	}

	if !s.FollowsData(snap.Swarm()) {
		if configured, _ := checkVolumeLabels(s); configured {
			return []string{fmt.Sprintf("service %s is global or has %s=%s, so its volumes get no replicas or backups",
				s.Spec.Name, cluster.LabelData, cluster.DataAny)}
		}
		return nil
	}

	var warnings []string
	isNewSingle := created && s.Spec.Mode.Replicated != nil && s.Replicas() == 1
	isInPlan := cluster.IsComposeMode(s.Spec.Labels)
	if isNewSingle && s.Spec.Labels[cluster.LabelData] == "" && !isInPlan {
		warnings = []string{s.Spec.Name + " " + homes.DescribeStay(snap, s)}
	}

	if !created {
		names = slices.DeleteFunc(names, strlist.Among(homes.Names(homes.NextTask(old, 1))))
	}
	for _, name := range names {
		v := homes.FindForeignData(snap, s, name)
		if v == nil {
			continue
		}

		owner := v.Owners[0]
		if !view.Sees(snap, v) {
			owner = "another stack or service"
		}

		warnings = append(warnings, fmt.Sprintf("volume %s on %s belongs to %s; %s",
			name, homes.Hostname(snap, v.Home), owner, homes.DescribeBorrowing(snap, v, s)))
	}

	return warnings
}

// VolumeElsewhere is the result of [Control.FindVolumeElsewhere].
type VolumeElsewhere = homes.Elsewhere

// FindVolumeElsewhere returns [homes.FindElsewhere]. It does not wait for a leader, and only a manager knows any.
func (c *Control) FindVolumeElsewhere(_ context.Context, name, nodeID string) (VolumeElsewhere, error) {
	snap := c.Replica()
	if snap == nil {
		return VolumeElsewhere{}, nil
	}
	return homes.FindElsewhere(snap, name, nodeID), nil
}
