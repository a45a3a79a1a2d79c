package rollout

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Risk is a change by which a stack would lose data.
type Risk struct {
	// Guard is the name by which a submission allows it, or "" if none does.
	Guard        string
	What, WayOut string
}

// FindRisks compares the services of a submission with those that the stack has.
func FindRisks(deployed, submitted Specs, prunes bool) (risks []Risk) {
	for _, name := range slices.Sorted(maps.Keys(submitted)) {
		spec := submitted[name]
		if old, exists := deployed[name]; exists {
			risks = slices.Concat(risks, findNewPaths(&old, &spec), findEmptiedValues(&old, &spec))
			continue
		}

		for _, other := range slices.Sorted(maps.Keys(deployed)) {
			if _, stays := submitted[other]; stays {
				continue
			}

			left := new(deployed[other])
			if cluster.Repository(cluster.ImageOf(left)) == cluster.Repository(cluster.ImageOf(&spec)) { // its old name
				risks = append(risks, findNewPaths(left, &spec)...)
			}
			if !prunes {
				risks = append(risks, findSecondWriter(left, &spec)...)
			}
		}
	}
	return risks
}

// findSecondWriter looks for a new service that takes over the volume of one which has left the files and would run
// on. Both would write to it, which ruins a database.
func findSecondWriter(left, spec *swarm.ServiceSpec) []Risk {
	if r := left.Mode.Replicated; r != nil && r.Replicas != nil && *r.Replicas == 0 {
		return nil
	}

	before, after := writtenVolumes(left), writtenVolumes(spec)
	for _, path := range slices.Sorted(maps.Keys(before)) {
		if before[path] == after[path] {
			return []Risk{{
				What: fmt.Sprintf("the new service %s would write to volume %s beside %s, "+
					"which is not part of this deploy", spec.Name, before[path], left.Name),
				WayOut: "if it replaces that one, add --prune; otherwise deploy both",
			}}
		}
	}
	return nil
}

// findNewPaths looks for data that its user expects to come along: that of a ./ folder with a new name, and that whose
// volume is, or becomes, one that no file names.
func findNewPaths(old, spec *swarm.ServiceSpec) (risks []Risk) {
	isFromFolder := func(s *swarm.ServiceSpec, volume string) bool {
		return slices.ContainsFunc(s.TaskTemplate.ContainerSpec.Mounts, func(m mount.Mount) bool {
			return m.Source == volume && cluster.IsFromFolder(s.Labels[cluster.LabelStack], m)
		})
	}
	unnamed := slices.Concat(
		cluster.SlotVolumePaths(old.Name, &old.TaskTemplate), cluster.SlotVolumePaths(spec.Name, &spec.TaskTemplate))

	before, after := writtenVolumes(old), writtenVolumes(spec)
	for _, path := range slices.Sorted(maps.Keys(before)) {
		from, to := before[path], after[path]
		isRenamed := to != "" && isFromFolder(old, from) && isFromFolder(spec, to)
		if from == to || to == "" || !isRenamed && !slices.Contains(unnamed, path) {
			continue
		}

		risk := Risk{Guard: shoalapi.AllowNewPaths, WayOut: "keep the old path"}
		risk.What = fmt.Sprintf("the data that %s has at %s stays in volume %s, and ", old.Name, path, from)
		if isRenamed {
			risk.What += "its new ./ path gives it volume " + to
		} else {
			risk.What += spec.Name + " gets volume " + to
			risk.WayOut = "mount a volume with `name: " + from + "` there"
		}

		risk.WayOut += ", or add --allow " + risk.Guard
		risks = append(risks, risk)
	}
	return risks
}

// findEmptiedValues looks for variables that lose their values, as when a .env is missing.
func findEmptiedValues(old, spec *swarm.ServiceSpec) []Risk {
	isEmpty := map[string]bool{}
	for _, variable := range containerOf(spec).Env {
		name, value, _ := strings.Cut(variable, "=")
		isEmpty[name] = value == ""
	}

	var names []string
	for _, variable := range containerOf(old).Env {
		if name, value, _ := strings.Cut(variable, "="); value != "" && isEmpty[name] {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	return []Risk{{
		Guard:  shoalapi.AllowEmptyValues,
		What:   fmt.Sprintf("%s loses the value of %s", spec.Name, listSome(names)),
		WayOut: "set what the file refers to, or add --allow " + shoalapi.AllowEmptyValues,
	}}
}
