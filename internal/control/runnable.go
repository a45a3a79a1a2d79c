package control

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/runnable"
)

// checkRunnable rejects settings that can work on no node. A service may keep the ones it already has, so that it
// can still be scaled and mended step by step. old is nil for a new service.
func checkRunnable(s, old *cluster.Service) error {
	known := map[string]bool{}
	if old != nil {
		for _, err := range runnable.Problems(&old.Spec) {
			known[err.Error()] = true
		}
	}

	for _, err := range runnable.Problems(&s.Spec) {
		if !known[err.Error()] {
			return invalidArgument("service %s: %s", s.Spec.Name, err)
		}
	}

	return nil
}

// checkTaskDefaults rejects a swarm's defaults with which no task could start.
func checkTaskDefaults(d swarm.TaskDefaults) error {
	if err := cluster.CheckTaskDefaultsSupported(d); err != nil {
		return err
	}

	return cmp.Or(runnable.Problems(&swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{LogDriver: d.LogDriver}})...)
}

// warnChangedVolumes returns a warning for each named volume whose driver options an update changes.
func warnChangedVolumes(old, next *swarm.ServiceSpec) (warnings []string) {
	before, after := volumeOptions(old), volumeOptions(next)
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if options, ok := before[name]; ok && len(after[name]) > 0 && !maps.Equal(options, after[name]) {
			warnings = append(warnings, "volume "+name+" keeps its old options on the nodes that have it: "+
				"a volume's options cannot change in place, so give it a new name")
		}
	}

	return warnings
}

// volumeOptions returns the driver options of the service's named volumes.
func volumeOptions(spec *swarm.ServiceSpec) map[string]map[string]string {
	options := map[string]map[string]string{}
	for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		if m.Type == mount.TypeVolume && m.Source != "" {
			driver := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).DriverConfig
			options[m.Source] = cmp.Or(driver, &mount.Driver{}).Options
		}
	}

	return options
}
