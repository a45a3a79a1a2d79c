package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/timespec"
)

// LabelData, on a service or the swarm, chooses whether tasks go where their volumes' data is or, as in Swarm, to any
// node.
const (
	LabelData  = "shoal.data"
	DataFollow = "follow"
	DataAny    = "any"
)

// The labels of a mount's volume that hold its [VolumeSettings].
const (
	LabelCopies       = "shoal.copies"
	LabelEvery        = "shoal.every"
	LabelFreeze       = "shoal.freeze"
	LabelRecoverAfter = "shoal.recover-after"
)

const (
	maxCopies           = 8
	defaultCopyInterval = 5 * time.Minute
	defaultFreeze       = 2 * time.Second
	// maxFreeze lets a disk of 100 MB/s read a database of about 10 GB.
	maxFreeze = 2 * time.Minute
	// maxLeasedFreeze is well within [LeaseDuration], because a lease is not renewed during a freeze.
	maxLeasedFreeze = 20 * time.Second
	// minRecoverAfter leaves a lease the time to outlast the election of a leader.
	minRecoverAfter = 10 * time.Second
	// maxVolumeInterval keeps sums and multiples of the settings from overflowing.
	maxVolumeInterval = 365 * 24 * time.Hour
)

// VolumeSettings holds a user's choices for a volume.
type VolumeSettings struct {
	// Copies is the number of other nodes that keep a copy.
	Copies int `json:",omitempty"`
	// Every is the time between copies; see [VolumeSettings.CopyInterval].
	Every time.Duration `json:",omitempty"`
	// Freeze limits the freeze for a copy; see [VolumeSettings.FreezeLimit].
	Freeze time.Duration `json:",omitempty"`
	// RecoverAfter is how long a lost home is waited for before a copy takes over. Zero leaves that to a user.
	RecoverAfter time.Duration `json:",omitempty"`
	// Checkpoint is the value of the label shoal.checkpoint. With zero, deploys take at most a default checkpoint.
	Checkpoint time.Duration `json:",omitempty"`

	Backup BackupSettings `json:"Backup,omitzero"`
}

// CopyInterval returns the longest time between copies. Without Every, an automatic failover shortens that.
func (s VolumeSettings) CopyInterval() time.Duration { return cmp.Or(s.Every, defaultCopyInterval) }

// FreezeLimit returns the longest that containers may stand still for a copy.
func (s VolumeSettings) FreezeLimit() time.Duration { return cmp.Or(s.Freeze, defaultFreeze) }

// MaxFreeze returns the highest Freeze that the other settings allow.
func (s VolumeSettings) MaxFreeze() time.Duration {
	switch {
	case s.ShortLease() > 0:
		return (s.ShortLease() / 3).Truncate(time.Second)
	case s.RecoverAfter > 0:
		return maxLeasedFreeze
	}
	return maxFreeze
}

// ShortLease returns the [Volume.ShortLease] with which a recovery can keep to RecoverAfter, or 0.
func (s VolumeSettings) ShortLease() time.Duration {
	if s.RecoverAfter < LeaseDuration {
		return s.RecoverAfter
	}
	return 0
}

// volumeSetters parses each setting from its label. An empty value restores the default.
var volumeSetters = map[string]func(s *VolumeSettings, value string) error{
	LabelCopies: func(s *VolumeSettings, value string) error {
		n, err := strconv.Atoi(cmp.Or(value, "0"))
		if err != nil || n < 0 || n > maxCopies {
			return fmt.Errorf("must be a number from 0 to %d", maxCopies)
		}

		s.Copies = n
		return nil
	},
	LabelEvery: func(s *VolumeSettings, value string) error {
		return setInterval(&s.Every, value, time.Second)
	},
	LabelFreeze: func(s *VolumeSettings, value string) error {
		if setInterval(&s.Freeze, value, 0) != nil || s.Freeze > maxFreeze {
			return fmt.Errorf("must be a duration of up to %s", maxFreeze)
		}
		return nil
	},
	LabelRecoverAfter: func(s *VolumeSettings, value string) error {
		if strings.EqualFold(value, "never") {
			value = ""
		}
		return setInterval(&s.RecoverAfter, value, minRecoverAfter)
	},
	LabelCheckpoint: func(s *VolumeSettings, value string) error {
		return setInterval(&s.Checkpoint, value, time.Minute)
	},
	LabelBackup:   setBackup,
	LabelKeep:     setKeep,
	LabelLive:     setLive,
	LabelBefore:   func(s *VolumeSettings, value string) error { return setText(&s.Backup.Before, value) },
	LabelBeforeIn: func(s *VolumeSettings, value string) error { return setText(&s.Backup.BeforeIn, value) },
}

func setInterval(into *time.Duration, value string, least time.Duration) error {
	d, err := timespec.Duration(cmp.Or(value, "0"))
	switch {
	case err != nil:
		return errors.New("must be a duration such as 90s, 10m or 1d")
	case d != 0 && d < least, d > maxVolumeInterval:
		return fmt.Errorf("must be between %s and a year, or 0", least)
	}

	*into = d
	return nil
}

// Apply changes the settings that the labels name. After an error, some of them may have changed.
func (s *VolumeSettings) Apply(labels map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		set := volumeSetters[key]
		if set == nil {
			return invalidArgument("unknown setting %q: there are %s",
				key, strings.Join(slices.Sorted(maps.Keys(volumeSetters)), ", "))
		}
		if err := set(s, strings.TrimSpace(labels[key])); err != nil {
			return invalidArgument("invalid value %q of %s: %v", labels[key], key, err)
		}
	}

	if s.RecoverAfter > 0 && s.Copies == 0 {
		return invalidArgument("%s needs a volume replica to recover from: set %s too", LabelRecoverAfter, LabelCopies)
	}
	if s.Freeze > s.MaxFreeze() {
		return invalidArgument("%s is %s, but %s allows at most %s: lower the first, or remove the second",
			LabelFreeze, s.Freeze, LabelRecoverAfter, s.MaxFreeze())
	}

	return nil
}

// SettingLabels returns the labels of a mount's volume that are [VolumeSettings].
func SettingLabels(m mount.Mount) map[string]string {
	if m.VolumeOptions == nil {
		return nil
	}

	return OnlySettings(m.VolumeOptions.Labels)
}

// OnlySettings returns those of the labels that are [VolumeSettings].
func OnlySettings(labels map[string]string) map[string]string {
	labels = maps.Clone(labels)
	maps.DeleteFunc(labels, func(key, _ string) bool { return volumeSetters[key] == nil })
	return labels
}

// CheckVolumeLabels returns an error for an invalid setting among a volume's labels, and a warning for each label that
// looks like a setting but is none.
func CheckVolumeLabels(volume string, labels map[string]string) (warnings []string, err error) {
	return LabelWarnings(labels, OnVolume, "volume "+volume), new(VolumeSettings).Apply(OnlySettings(labels))
}

// WithoutVolumeSettings returns the template without the labels of its mounts that are [VolumeSettings]. They are for
// the volume's record, and make no difference to a task.
func WithoutVolumeSettings(spec swarm.TaskSpec) swarm.TaskSpec {
	if spec.ContainerSpec == nil || len(spec.ContainerSpec.Mounts) == 0 {
		return spec
	}

	container := *spec.ContainerSpec
	container.Mounts = slices.Clone(container.Mounts)
	for i, m := range container.Mounts {
		container.Mounts[i].VolumeOptions = withoutSettings(m.VolumeOptions)
	}

	spec.ContainerSpec = &container
	return spec
}

// withoutSettings returns nil for whatever is empty then, since clients differ in what they send for nothing.
func withoutSettings(options *mount.VolumeOptions) *mount.VolumeOptions {
	if options == nil {
		return nil
	}

	rest := *options
	rest.Labels = maps.Clone(rest.Labels)
	maps.DeleteFunc(rest.Labels, func(key, _ string) bool { return volumeSetters[key] != nil })
	if len(rest.Labels) == 0 {
		rest.Labels = nil
	}
	if d := rest.DriverConfig; d != nil && d.Name == "" && len(d.Options) == 0 {
		rest.DriverConfig = nil
	}

	if reflect.ValueOf(rest).IsZero() {
		return nil
	}
	return &rest
}

// FollowsData reports whether the service's tasks go where their data is. sw may be nil.
func (s *Service) FollowsData(sw *Swarm) bool {
	if sw == nil || s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
		return false
	}

	return s.DataPolicy(sw) == DataFollow
}

// DataPolicy returns the value of [LabelData] that applies to the service, or "" if there is none.
func (s *Service) DataPolicy(sw *Swarm) string {
	return cmp.Or(s.Spec.Labels[LabelData], sw.Spec.Labels[LabelData], s.DefaultData)
}

const stackOwnerPrefix = "stack "

// StackOwner returns the [DataOwner] of a stack's services.
func StackOwner(stack string) string { return stackOwnerPrefix + stack }

// DataOwner returns the scope in which volumes of one name hold the same data: the service's stack, or else the
// service.
func DataOwner(spec *swarm.ServiceSpec) string {
	if stack := spec.Labels[LabelStack]; stack != "" {
		return StackOwner(stack)
	}
	return "service " + spec.Name
}

// HasWritableData reports whether the template mounts a volume or a host's folder that its tasks can write to.
func HasWritableData(t *swarm.TaskSpec) bool {
	return t.ContainerSpec != nil && slices.ContainsFunc(t.ContainerSpec.Mounts, func(m mount.Mount) bool {
		return !m.ReadOnly && m.Type != mount.TypeTmpfs && m.Type != mount.TypeImage
	})
}
