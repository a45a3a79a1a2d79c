package destructive

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/stack/check"
)

// location identifies data: a volume with an optional subpath, or a folder of the host.
type location struct{ volume, folder string }

func (l location) String() string {
	if l.volume == "" {
		return "folder " + l.folder
	}
	return "volume " + path.Join(l.volume, l.folder)
}

// storage is the data that a service sees at one path.
type storage struct {
	location
	isWritten bool
	// isFromFolder marks the volume of a ./ mount, and isUnnamed that of an anonymous mount or an image's VOLUME.
	isFromFolder, isUnnamed bool
	// checkpointLabel is the value of the mount's [cluster.LabelCheckpoint].
	checkpointLabel string
}

func deriveData(spec *swarm.ServiceSpec) map[string]storage {
	data := map[string]storage{}
	for _, m := range containerOf(spec).Mounts {
		s := storage{isWritten: !m.ReadOnly}
		switch {
		case strings.HasPrefix(m.Target, "/.shoal/"): // an empty volume that ties a service to its bind's node
			continue
		case m.Type == mount.TypeVolume && m.Source != "":
			s.volume = template.FirstVolumeName(spec, m.Source)
			s.isFromFolder = cluster.IsFromFolder(spec.Labels[cluster.LabelStack], m)
			s.isUnnamed = cluster.IsSlotVolume(spec.Name, m)
			if m.VolumeOptions != nil {
				s.folder, s.checkpointLabel = m.VolumeOptions.Subpath, m.VolumeOptions.Labels[cluster.LabelCheckpoint]
			}
		case m.Type == mount.TypeBind && s.isWritten && path.Ext(m.Source) != ".sock":
			// A read-only bind holds settings or code, which a release may well take from another folder.
			s.folder = path.Clean(m.Source)
		default:
			continue
		}
		data[path.Clean(m.Target)] = s
	}
	return data
}

// compareData finds the paths that get other data, or none.
func compareData(before, after *inventory) (found []Change) {
	for _, old := range before.services {
		for _, target := range sortedKeys(old.data) {
			if change, isLost := comparePath(old, target, before, after); isLost {
				found = append(found, markNewRules(old, after.find(old.name), change)...)
			}
		}
	}
	return found
}

func comparePath(old *service, target string, before, after *inventory) (_ Change, isLost bool) {
	had, same := old.data[target], after.find(old.name)
	successors := findSuccessors(old, before, after)
	if slices.ContainsFunc(successors, func(s *service) bool { return s.data[target].location == had.location }) {
		return Change{}, false
	}

	stays := fmt.Sprintf("the data that %s has at %s stays in %s, and ", old.name, target, had)
	change := Change{Code: check.OtherData, Kind: shoalapi.AllowData, Advice: "mount the old data there"}
	for _, s := range successors {
		gets, isMounted := s.data[target]

		// No file names these volumes, so the user cannot see that the data does not come along.
		isRenamedFolder := had.isFromFolder && gets.isFromFolder
		isImplicit := isRenamedFolder || had.isUnnamed || gets.isUnnamed
		if !isMounted || (s != same && !isImplicit) {
			continue
		}

		change.Text = stays + s.name + " gets " + gets.String()
		if isRenamedFolder {
			change.Text, change.Advice = stays+"its new ./ path gives it "+gets.String(), "keep the old path"
		} else if had.volume != "" && had.volume != gets.volume {
			change.Advice = "mount a volume with `name: " + had.volume + "` there"
		}

		isCertain := s == same || runsSameProgram(old.spec, s.spec)
		if isImplicit && isCertain && had.isWrittenVolume() && gets.isWrittenVolume() {
			change.Code, change.Kind = check.ReplacedVolume, shoalapi.AllowNewPaths
		}
		return change, true
	}

	if after.MayLackMounts {
		return Change{}, false
	}

	change.Code = check.UnmountedData
	if same != nil {
		change.Text = stays + "that path is no longer mounted"
		return change, !same.isLeftover
	}

	// A removed service leaves nothing behind if it has only read the data, or another service still writes to it.
	change.Text, change.Advice = stays+"the service is removed", "keep the service"
	return change, had.isWritten && !after.writes(had.location)
}

func (s storage) isWrittenVolume() bool { return s.isWritten && s.volume != "" }

func (v *inventory) writes(l location) bool {
	return slices.ContainsFunc(v.services, func(s *service) bool { return s.writes(l) })
}

func (s *service) writes(l location) bool {
	for _, d := range s.data {
		if d.isWritten && d.location == l {
			return true
		}
	}
	return false
}

// hasWriterFor reports whether the named service only continues what its stack does at a location. Another service that
// is stopped does not count, because a neighbor may have taken its data over. [CompareStart] checks its own start.
func (v *inventory) hasWriterFor(name string, l location) bool {
	return slices.ContainsFunc(v.services, func(s *service) bool {
		return s.writes(l) && (s.name == name || !cluster.IsStopped(s.spec))
	})
}

// findSecondWriters finds the services that begin to write to the data of a leftover or of a neighbor, at the same
// path. That is most likely the same program twice, which corrupts a database.
func findSecondWriters(before, after *inventory) (found []Change) {
	for _, s := range after.services {
		for _, target := range sortedKeys(s.data) {
			d := s.data[target]
			if !d.isWritten {
				continue
			}

			if before.find(s.name) == nil && d.volume != "" {
				found = append(found, findLeftoverWriter(s, target, after)...)
			}

			isPerTask := strings.Contains(d.volume, "{{.Task.")
			if !isPerTask && !before.hasWriterFor(s.name, d.location) {
				found = append(found, findNeighborWriters(s, target, after.neighbors()...)...)
			}
		}
	}
	return found
}

func (s *service) writesAt(target string, l location) bool {
	return s.data[target].isWritten && s.data[target].location == l
}

func findLeftoverWriter(s *service, target string, after *inventory) []Change {
	l := s.data[target].location
	for _, left := range after.services {
		// Such as a tool with volumes_from, which `compose run` deploys without replicas.
		isIdleTool := cluster.IsStopped(s.spec) && !mayRunSameProgram(s.spec, left.spec)
		if left.isLeftover && !cluster.IsStopped(left.spec) && !isIdleTool && left.writesAt(target, l) {
			return []Change{{
				Code: check.LeftoverWriter,
				Text: fmt.Sprintf("the new service %s would write to %s beside %s, which is not part of this deploy",
					s.name, l, left.name),
				Advice: "if it replaces that one, add --prune; otherwise deploy both",
				Action: shoalapi.ActionPrune,
			}}
		}
	}
	return nil
}

func findNeighborWriters(s *service, target string, neighbors ...*service) (found []Change) {
	l := s.data[target].location
	for _, n := range neighbors {
		isOutOfTheWay := cluster.IsStopped(n.spec) && !n.isProtected
		if !n.writesAt(target, l) || isOutOfTheWay || cluster.AllowsOverlap(n.spec) {
			continue
		}

		// Unrelated programs share folders of the host on purpose, such as /var/log.
		isCopy := s.shortName() == n.shortName() && mayRunSameProgram(s.spec, n.spec)
		if l.volume == "" && !isCopy {
			continue
		}

		code := check.SharedVolume
		if isCopy && l.volume != "" {
			code = check.SecondWriter
		}

		found = append(found, Change{
			Code:   chooseCode(code, n.isProtected),
			Kind:   shoalapi.AllowData,
			Text:   fmt.Sprintf("%s would write to %s beside %s, which can corrupt the data", s.name, l, n.name),
			Advice: "if both are one project, name its stack with -p; otherwise give this one its own data",
		})
	}
	return found
}

// CompareStart finds the data that a stopped service, when it starts with spec, would write to beside a running copy of
// its program. hasTakenOver means that the copy was created after the stop. Otherwise the two have shared the data
// before, which the code of the finding says.
func CompareStart(stopped, spec *swarm.ServiceSpec, n Neighbor, hasTakenOver bool) (found []Change) {
	if cluster.IsStopped(n.Spec) || !mayRunSameProgram(spec, n.Spec) {
		return nil
	}

	had, s := deriveData(stopped), &service{spec: spec, name: spec.Name, data: deriveData(spec)}
	other := &service{
		spec:        n.Spec,
		name:        n.describe(),
		isProtected: n.IsProtected,
		data:        deriveData(n.Spec),
	}

	for _, target := range sortedKeys(s.data) {
		d := s.data[target]
		isKept := had[target].isWritten && had[target].location == d.location // findSecondWriters has the others
		if !d.isWritten || !isKept || strings.Contains(d.volume, "{{.Task.") {
			continue
		}

		for _, change := range findNeighborWriters(s, target, other) {
			change.Advice = "first stop the other service, or give this one its own data"
			if !hasTakenOver {
				change.Code = check.ResumedSharing
			}
			found = append(found, change)
		}
	}
	return found
}

// runsSameProgram reports whether two services have images of one repository, or the very same built image.
func runsSameProgram(a, b *swarm.ServiceSpec) bool {
	imageA, imageB := cluster.ImageOf(a), cluster.ImageOf(b)
	id := cluster.SwarmImageID(imageA)
	isBuilt := strings.Trim(strings.TrimPrefix(id, "sha256:"), "0") != "" // a plan has zeros until the build
	isSameBuild := isBuilt && id == cluster.SwarmImageID(imageB)
	return isSameBuild || cluster.Repository(imageA) == cluster.Repository(imageB)
}

// mayRunSameProgram also accepts any two built images, whose repositories are named after their services.
func mayRunSameProgram(a, b *swarm.ServiceSpec) bool {
	areBuilt := cluster.IsSwarmImage(cluster.ImageOf(a)) && cluster.IsSwarmImage(cluster.ImageOf(b))
	return areBuilt || runsSameProgram(a, b)
}
