package previews

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/volume/homes"
)

// parentVolume describes a local volume that a stack's first replicas mount.
type parentVolume struct {
	services    []string // full names
	hasDumpHook bool
	createdAt   time.Time // zero until a task has mounted it
}

// listParentVolumes returns the volumes of a stack that previews could copy, by short name.
func listParentVolumes(snap *store.Snapshot, parent string) map[string]parentVolume {
	volumes := map[string]parentVolume{}
	for _, s := range snap.StackServices(parent) {
		s, _ = s.InForce()
		for name, m := range homes.Mounts(homes.NextTask(s, 1)) {
			if cluster.IsAnchor(name) {
				continue
			}

			short := preview.ShortVolumeName(parent, name)
			v := volumes[short]
			v.services = append(v.services, s.Spec.Name)
			v.hasDumpHook = v.hasDumpHook || cluster.SettingLabels(m)[cluster.LabelBefore] != ""
			for record := range snap.VolumesByName(name) {
				v.hasDumpHook = v.hasDumpHook || record.Settings.Backup.Before != ""
				v.createdAt = record.CreatedAt
			}
			volumes[short] = v
		}
	}
	return volumes
}

// fixVolumes returns the rules with the list of volumes that previews copy. The list is made when data is first
// allowed, and never grows. For the rules of 0.4.0, it has the volumes that existed when these were last used.
func fixVolumes(snap *store.Snapshot, parent string, rules cluster.PreviewSpec) cluster.PreviewSpec {
	old, exists := store.Get[*cluster.PreviewRules](snap, parent)
	wasAllowed := exists && len(old.Spec.Scrub) > 0

	rules.Volumes = nil
	switch {
	case len(rules.Scrub) == 0:
	case wasAllowed && len(old.Spec.Volumes)+len(old.Spec.Copy) > 0:
		rules.Volumes = withoutDumps(old.Spec.Volumes, listParentVolumes(snap, parent))
	default:
		for name, v := range listParentVolumes(snap, parent) {
			isLater := wasAllowed && v.createdAt.After(old.UpdatedAt)
			if !v.hasDumpHook && !isLater {
				rules.Volumes = strlist.AddSorted(rules.Volumes, name)
			}
		}
	}
	return rules
}

// withoutDumps returns the names without the volumes that have a dump hook by now.
func withoutDumps(names []string, volumes map[string]parentVolume) []string {
	rest := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return volumes[name].hasDumpHook })
	if len(rest) == 0 {
		return names // an empty list would be made anew, with later volumes; planCopies skips the dumps
	}
	return rest
}

// checkCopiedVolumes refuses a new --copy or --scrub that would have no effect.
func checkCopiedVolumes(snap *store.Snapshot, parent string, rules cluster.PreviewSpec) error {
	old, volumes := snap.PreviewRules(parent), listParentVolumes(snap, parent)
	for _, name := range rules.Copy {
		switch _, isMounted := volumes[name]; {
		case slices.Contains(old.Copy, name):
		case !isMounted:
			return apierr.Refusal("stack %s mounts no volume %.70q: deploy it, or change --copy", parent, name)
		case len(rules.Scrub) == 0:
			return apierr.Refusal("previews get a copy of volume %s only with a scrub script: add --scrub SERVICE=FILE",
				name)
		case preview.IsLeftEmpty(parent, rules, name):
			return apierr.Refusal("volume %s is listed in both --copy and --empty: choose one", name)
		}
	}

	for _, service := range slices.Sorted(maps.Keys(rules.Scrub)) {
		isMounted := func(name string) bool { return slices.Contains(volumes[name].services, parent+"_"+service) }
		if old.Scrub[service] == "" && !slices.ContainsFunc(preview.AllowedVolumes(parent, rules), isMounted) {
			return apierr.Refusal("previews copy no volume of service %s, so its scrub script would have no data: "+
				"add --copy VOLUME", service)
		}
	}
	return nil
}

// ListUnscrubbed returns the preview's copies that hold a dump, or that no scrub script mounts. Until the scripts
// start, and for a preview of 0.4.0, it assumes today's scripts.
func ListUnscrubbed(snap *store.Snapshot, p *cluster.Preview) (names []string) {
	if p.IsDerived {
		return p.Unscrubbed
	}

	scripts, volumes := snap.PreviewRules(p.Parent).Scrub, listParentVolumes(snap, p.Parent)
	hasScript := func(service string) bool { return scripts[p.ShortName(service)] != "" }
	for _, name := range p.Copied {
		if v := volumes[p.ShortName(name)]; v.hasDumpHook || !slices.ContainsFunc(v.services, hasScript) {
			names = append(names, name)
		}
	}
	return names
}

// listPreviewWarnings says where a preview is more open than a new one would be: it was made by 0.4.0, or its parent
// has changed since.
func listPreviewWarnings(snap *store.Snapshot, p *cluster.Preview) (warnings []string) {
	if !p.KeepsVolumes() {
		return nil
	}

	rules, volumes := snap.PreviewRules(p.Parent), listParentVolumes(snap, p.Parent)
	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		if volumes[name].hasDumpHook && slices.Contains(p.Copied, p.ID+"_"+name) && !slices.Contains(rules.Copy, name) {
			warnings = append(warnings, fmt.Sprintf("preview %s holds a copy of production's dump in volume %s: "+
				"remove the preview with 'shoal stack rm %[1]s'", p.ID, name))
		}
	}
	return warnings
}
