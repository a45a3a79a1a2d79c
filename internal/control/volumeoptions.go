package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/rollout"
)

// VolumeOptionsAdvice ends the text of a finding about a volume's driver or options.
const VolumeOptionsAdvice = "a volume's options cannot change in place: " +
	"give it a new name, or remove its services and then the volume on every node"

// ListDeclaredVolumes returns the driver of each named volume that the specs define. The mount of an external volume
// defines none: it has neither a stack's label nor a driver's options.
func ListDeclaredVolumes(specs ...swarm.ServiceSpec) map[string]mount.Driver {
	volumes := map[string]mount.Driver{}
	for _, spec := range specs {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			options := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
			driver := *cmp.Or(options.DriverConfig, &mount.Driver{})
			isDeclared := options.Labels[cluster.LabelStack] != "" || len(driver.Options) > 0
			if isDeclared && m.Source != "" {
				volumes[m.Source] = driver
			}
		}
	}
	return volumes
}

// DescribeDriverChanges lists the keys that differ between two drivers, or returns "". The values may hold passwords.
func DescribeDriverChanges(old, next mount.Driver) string {
	var keys []string
	if cmp.Or(old.Name, "local") != cmp.Or(next.Name, "local") {
		keys = append(keys, "driver")
	}

	for _, options := range []map[string]string{old.Options, next.Options} {
		for key := range options {
			if old.Options[key] != next.Options[key] {
				keys = append(keys, "driver_opts."+key)
			}
		}
	}

	slices.Sort(keys)
	return strings.Join(slices.Compact(keys), ", ")
}

// FindChangedVolumes returns a finding for each volume of the deployed services to which the next specs give another
// driver or other options. The nodes that have the volume would keep the old ones, and others would get the new ones.
func FindChangedVolumes(
	deployed rollout.Specs,
	next []swarm.ServiceSpec,
	code shoalapi.FindingCode,
) (found []shoalapi.PlanFinding) {
	wanted := ListDeclaredVolumes(next...)
	for _, spec := range deployed {
		for name, driver := range ListDeclaredVolumes(spec) {
			if DescribeDriverChanges(driver, wanted[name]) == "" {
				delete(wanted, name) // it is deployed already, even if a leftover service disagrees
			}
		}
	}

	for _, service := range slices.Sorted(maps.Keys(deployed)) {
		existing := ListDeclaredVolumes(deployed[service])
		for _, name := range slices.Sorted(maps.Keys(existing)) {
			if driver, isWanted := wanted[name]; isWanted {
				found = append(found, shoalapi.PlanFinding{Code: code, Text: fmt.Sprintf(
					"volume %s of service %s: %s changed, but %s",
					name, service, DescribeDriverChanges(existing[name], driver), VolumeOptionsAdvice)})
			}
		}
	}
	return found
}

// warnOfVolumeOptions returns the findings of [FindChangedVolumes] for the update of a single service. They only warn,
// because Swarm accepts such an update, and scripts rely on that. snap is the cluster state without the update.
func warnOfVolumeOptions(snap *store.Snapshot, s, old *cluster.Service) (warnings []string) {
	isSame := func(a, b mount.Driver) bool { return DescribeDriverChanges(a, b) == "" }
	if maps.EqualFunc(ListDeclaredVolumes(s.Spec), ListDeclaredVolumes(old.Spec), isSame) {
		return nil
	}

	deployed := rollout.Specs{old.Spec.Name: old.Spec}
	if stack := old.Spec.Labels[cluster.LabelStack]; stack != "" {
		deployed = StackSpecs(snap, stack)
	}

	for _, f := range FindChangedVolumes(deployed, []swarm.ServiceSpec{s.Spec}, check.OldVolumeOptions) {
		warnings = append(warnings, f.Text)
	}
	return warnings
}
