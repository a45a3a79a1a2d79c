package cluster

import (
	"cmp"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/filelist"
)

// A ./ path that a container can write to, and each path in it, is a lasting folder: a part of a volume. The project's
// files for it reach the node as a delivery, which is an image that the task mounts.

// LabelFill on a mount's volume is the target of the volume's first [FolderDelivery], and begins those of the others.
const LabelFill = "shoal.fill"

// LabelMode on a mount's volume is the octal mode of the volume's top folder. Together with [LabelOwner], it applies
// while that folder is empty, or still has the owner and the mode with which it was created.
const LabelMode = "shoal.mode"

// LabelImported marks a volume into which a deploy has brought files before any task had it.
const LabelImported = "shoal.imported"

// folderTop is where a volume has its folder, unless that is bare.
const folderTop = "files"

// Project is what a stack remembers of the folder from which it is deployed. It outlasts the stack's removal for as
// long as one of its volumes does.
type Project struct {
	// Host and Dir say where the last deploy has read the Compose file. Dir has slashes. A Git deployment has no Host.
	Host, Dir string
	Origin    ProjectOrigin `json:",omitzero"`
	// DirID is what Host knows the folder by, also under another name. It may be empty.
	DirID string `json:",omitempty"`
	// Signature is equal for Compose files with the same services, repositories of images and ./ mounts.
	Signature string `json:",omitempty"`
	// Mounted has the paths of all ./ mounts, and Folders those that last or have lasted.
	Mounted []string `json:",omitempty"`
	Folders []Folder `json:",omitempty"`
	// Ignored has the paths whose version on the node stays, by `shoal files ignore`.
	Ignored []string `json:",omitempty"`
	// BindsOn is the ID of the node whose Dir the services mount directly, by `--mounts bind`.
	BindsOn string `json:",omitempty"`
}

// HasFolderOf reports whether both projects were read from one folder, whatever its name was at the time.
func (p Project) HasFolderOf(other Project) bool {
	isRenamed := p.DirID != "" && p.DirID == other.DirID
	return isRenamed || (p.Host != "" && p.Host == other.Host && p.Dir == other.Dir)
}

// HasRemoteOf reports whether both projects are known to come from one Git repository.
func (p Project) HasRemoteOf(other Project) bool {
	return len(p.Origin.Remotes) > 0 && len(other.Origin.Remotes) > 0 && !p.Origin.IsOtherThan(other.Origin)
}

// Folder is a lasting path of a project.
type Folder struct {
	// Path is relative to the Compose file, clean and with slashes.
	Path   string
	Volume string
	// Subpath is its place in the volume's folder, which is "." for the path after which the volume is named.
	Subpath string
	// LocalID is for Path what [Project.DirID] is for Dir.
	LocalID string `json:",omitempty"`
	// SendsIgnored is true if deploys send the files that Git ignores there. It is nil until the user has decided.
	SendsIgnored *bool `json:",omitempty"`
}

// FindFolder returns the folder at a path, or a zero one.
func (p Project) FindFolder(relative string) Folder {
	if i := slices.IndexFunc(p.Folders, func(f Folder) bool { return f.Path == relative }); i >= 0 {
		return p.Folders[i]
	}
	return Folder{}
}

// MountsImage reports whether a mount shows an image, as a copy and a delivery do.
func MountsImage(m mount.Mount) bool { return m.Type == mount.TypeImage }

// IsBareFolder reports whether a stack's volume has its folder at the top, as version 0.7.0 made for empty paths.
func IsBareFolder(stack, volume string) bool { return strings.HasPrefix(volume, stack+"_bind-") }

// Mount returns a stack's mount of the folder. With hasDeliveries, the task brings its deliveries into the volume.
func (f Folder) Mount(stack, target string, isReadOnly, hasDeliveries bool) mount.Mount {
	options := &mount.VolumeOptions{NoCopy: true, Labels: map[string]string{LabelStack: stack}}
	isBare := IsBareFolder(stack, f.Volume)
	switch {
	case !isBare:
		options.Subpath = path.Join(folderTop, f.Subpath)
	case f.Subpath != ".":
		options.Subpath = f.Subpath
	}

	if hasDeliveries || !isBare {
		options.Labels[LabelFill] = Folder{Volume: f.Volume, Subpath: "."}.DeliveryTarget()
	}
	return mount.Mount{
		Type:          mount.TypeVolume,
		Source:        f.Volume,
		Target:        target,
		ReadOnly:      isReadOnly,
		VolumeOptions: options,
	}
}

// SubpathInFolder returns which part of its folder a stack's volume mount shows.
func SubpathInFolder(stack string, m mount.Mount) string {
	subpath := path.Clean(cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Subpath)
	switch {
	case IsBareFolder(stack, m.Source):
		return subpath
	case subpath == folderTop:
		return "."
	}
	return strings.TrimPrefix(subpath, folderTop+"/")
}

// DeliveryTarget returns where a task mounts the folder's delivery.
func (f Folder) DeliveryTarget() string {
	if f.Subpath == "." {
		return "/.shoal/" + f.Volume
	}
	return "/.shoal/" + f.Volume + "@" + url.PathEscape(f.Subpath)
}

// DeliveryMount returns the mount of an image with the folder's files.
func (f Folder) DeliveryMount(image string) mount.Mount {
	return CopyMount(f.Path, image, f.DeliveryTarget())
}

// CopyMount returns the read-only mount of an image with the files of a ./ path.
func CopyMount(relative, image, target string) mount.Mount {
	return mount.Mount{
		Type:         mount.TypeImage,
		Source:       image,
		Target:       target,
		ReadOnly:     true,
		ImageOptions: &mount.ImageOptions{Subpath: PathInImage(relative)},
	}
}

// PathInImage returns where a ./ path lies in its image. By this, a deployed mount tells what it is a copy of.
func PathInImage(relative string) string {
	parts := strings.Split(relative, "/")
	for i, part := range parts {
		if part == "." || part == ".." {
			parts[i] = strings.Repeat("_", len(part))
		}
	}
	return strings.Join(parts, "/")
}

// SpellPathInImage returns the ./ path of a [PathInImage], for a message.
func SpellPathInImage(subpath string) string {
	switch first, rest, _ := strings.Cut(subpath, "/"); first {
	case "_":
		return "./"
	case "__":
		return "../" + strings.ReplaceAll(rest, "__/", "../")
	}
	return "./" + subpath
}

// IsCopyOf reports whether a mount shows an image with the files of a ./ path.
func IsCopyOf(m mount.Mount, relative string) bool {
	return m.Type == mount.TypeImage && m.ImageOptions != nil && m.ImageOptions.Subpath == PathInImage(relative)
}

// FolderDelivery is an image whose changes a task brings into a part of a folder before it starts.
type FolderDelivery struct {
	Volume, Subpath string
	Image, Target   string
}

// ListDeliveries returns those of a template.
func ListDeliveries(t *swarm.TaskSpec) (all []FolderDelivery) {
	mounts := cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{}).Mounts
	for _, image := range mounts {
		first, escaped, _ := strings.Cut(image.Target, "@")
		subpath, err := url.PathUnescape(escaped)
		i := slices.IndexFunc(mounts, func(m mount.Mount) bool { return FilledFrom(m) == first })
		if image.Type == mount.TypeImage && first != "" && err == nil && i >= 0 {
			all = append(all, FolderDelivery{mounts[i].Source, path.Clean(subpath), image.Source, image.Target})
		}
	}
	return all
}

// Covers reports whether a delivery is for the path of another, or for a folder above it.
func (d FolderDelivery) Covers(other FolderDelivery) bool {
	_, isWithin := filelist.Below(d.Subpath, other.Subpath)
	return d.Volume == other.Volume && isWithin
}

// OutdatedFiles has, by service, the targets of the deliveries that a revision has overtaken without updating that
// service. Its tasks leave those out, because they would put earlier files under the folder's other services.
type OutdatedFiles map[string][]string

// ListCurrent returns the deliveries of a spec that are not outdated.
func (o OutdatedFiles) ListCurrent(spec *swarm.ServiceSpec) []FolderDelivery {
	return slices.DeleteFunc(ListDeliveries(&spec.TaskTemplate), func(d FolderDelivery) bool {
		return slices.Contains(o[spec.Name], d.Target)
	})
}

// With returns o together with those of a spec's deliveries for which newer ones bring other files. It leaves o as it
// is.
func (o OutdatedFiles) With(spec *swarm.ServiceSpec, newer []FolderDelivery) OutdatedFiles {
	var targets []string
	for _, d := range o.ListCurrent(spec) {
		covers := func(other FolderDelivery) bool { return other.Covers(d) }
		if !slices.Contains(newer, d) && slices.ContainsFunc(newer, covers) {
			targets = append(targets, d.Target)
		}
	}
	if len(targets) == 0 {
		return o
	}

	out := OutdatedFiles{}
	maps.Copy(out, o)
	out[spec.Name] = slices.Concat(o[spec.Name], targets)
	return out
}

// HasDeliveryTo reports whether a template brings the project's files into a volume.
func HasDeliveryTo(t *swarm.TaskSpec, volume string) bool {
	return slices.ContainsFunc(ListDeliveries(t), func(d FolderDelivery) bool { return d.Volume == volume })
}

// FilledFrom returns a mount's [LabelFill], or "".
func FilledFrom(m mount.Mount) string {
	if m.Type != mount.TypeVolume || m.VolumeOptions == nil {
		return ""
	}
	return m.VolumeOptions.Labels[LabelFill]
}

// IsFromFolder reports whether a mount is what a deploy of the stack has made of a relative bind.
func IsFromFolder(stack string, m mount.Mount) bool {
	if m.Type == mount.TypeImage {
		return strings.HasPrefix(m.Source, StackImageName(stack, "files")+"@")
	}
	return FilledFrom(m) != "" || m.Type == mount.TypeVolume && IsBareFolder(stack, m.Source)
}

// IsNamedLikeFolder reports whether a volume has a name that a deploy of the stack gives to a relative bind.
func IsNamedLikeFolder(stack, volume string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(volume, stack+prefix) }
	return volume == stack+"_files" || slices.ContainsFunc([]string{"_bind-", "_files-", "_files.seeded"}, hasPrefix)
}

// WithLastingCopies returns a spec in which the folders replace the writable copies of version 0.7.0. Otherwise a
// rollback to such a spec would hide all that its tasks have written. It returns spec itself if that has no such copy.
func (p Project) WithLastingCopies(spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return spec
	}

	stack, out := spec.Labels[LabelStack], spec
	for i, m := range spec.TaskTemplate.ContainerSpec.Mounts {
		k := slices.IndexFunc(p.Folders, func(f Folder) bool { return IsCopyOf(m, f.Path) })
		if k < 0 || m.ReadOnly || !IsFromFolder(stack, m) {
			continue
		}

		out = CloneSpec(out)
		f, c := p.Folders[k], out.TaskTemplate.ContainerSpec
		c.Mounts[i] = f.Mount(stack, m.Target, false, true)
		if !slices.ContainsFunc(c.Mounts, func(other mount.Mount) bool { return other.Target == f.DeliveryTarget() }) {
			c.Mounts = append(c.Mounts, f.DeliveryMount(m.Source))
		}
	}
	return out
}

// withoutFileVersions returns a template's container without what an edit in the project's folder changes.
func withoutFileVersions(t *swarm.TaskSpec) *swarm.ContainerSpec {
	if t.ContainerSpec == nil {
		return nil
	}

	c, stack, deliveries := *t.ContainerSpec, t.ContainerSpec.Labels[LabelStack], ListDeliveries(t)
	c.Mounts = nil
	for _, m := range t.ContainerSpec.Mounts {
		isEmptyCopy := m.Type == mount.TypeTmpfs && m.ReadOnly
		switch isOwn := IsFromFolder(stack, m); {
		case slices.ContainsFunc(deliveries, func(d FolderDelivery) bool { return d.Target == m.Target }):
		case isOwn && m.Type == mount.TypeVolume:
			c.Mounts = append(c.Mounts, mount.Mount{Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly})
		case (isOwn && m.ReadOnly) || isEmptyCopy:
			c.Mounts = append(c.Mounts, mount.Mount{Target: m.Target})
		default:
			c.Mounts = append(c.Mounts, m)
		}
	}
	return &c
}
