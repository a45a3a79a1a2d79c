package upload

import (
	"cmp"
	"context"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/filelist"
)

// Folder is a lasting path of the project. It holds its own files, and not those of the lasting paths in it, so that an
// edit there does not restart its other services.
type Folder struct {
	cluster.Folder
	// at is its absolute path with slashes, by which it is compared with others.
	at   string
	kind sourceKind
	// nested has the relative paths of the lasting paths in it.
	nested []string

	// hasDeployedCopy means that a service mounts a copy of it so far.
	hasDeployedCopy bool
	// hasWrites means that it is read-only now, and keeps its volume only because containers have written to it.
	hasWrites bool

	// files is nil if the deploy brings nothing from here.
	files *hashedListing
	// undecided names what Git ignores in it, while the user has not said whether to send that.
	undecided []string
	err       error // worded to follow its name
}

func (f *Folder) name() string { return formatPath(f.Path) }

// nameVolumes returns the names that the volume of a path can have. Deployed stacks find their data by them.
// Version 0.7.0 chose bare for an empty path. spare is in case a named volume has the usual name, as `files` does.
func nameVolumes(stack, source string) (bare, usual, spare string) {
	suffix := "-" + cluster.PathInName(source)
	bare = stack + "_bind" + suffix
	if source == "." {
		suffix = ""
	}
	return bare, stack + "_files" + suffix, stack + "_files.seeded" + suffix
}

// locate returns the absolute path of a source.
func (s Stack) locate(source string) string { return path.Join("/", s.Dir, source) }

// localPath returns where this machine has a source.
func (s Stack) localPath(source string) string {
	return filepath.Join(filepath.FromSlash(s.Dir), filepath.FromSlash(source))
}

func (s Stack) inspect(source string) (sourceKind, error) {
	if s.HasNoFolder {
		return missing, nil
	}
	return inspectSource(s.localPath(source))
}

// findFolders returns the lasting paths, each before those in it. One has a volume already if the stack has had one at
// or above it.
func (s Stack) findFolders(ctx context.Context) []*Folder {
	sources := map[string]string{} // by absolute path
	var written []string
	for _, b := range slices.Concat(s.Binds, s.InactiveBinds) {
		at := s.locate(b.Source)
		sources[at] = cmp.Or(sources[at], b.Source)
		if !b.ReadOnly {
			written = append(written, at)
		}
	}

	volumes := s.findVolumes(sources)
	for at, v := range volumes {
		sources[at] = cmp.Or(sources[at], v.Path)
	}

	var all, folders []*Folder
	for _, at := range slices.Sorted(maps.Keys(sources)) {
		f := &Folder{Path: sources[at], at: at}
		f.SendsIgnored = s.Before.FindFolder(f.Path).SendsIgnored
		f.kind, f.err = s.inspect(f.Path)
		for above := at; f.Volume == "" && above != "/"; above = path.Dir(above) {
			f.Volume = volumes[above].Volume
			f.Subpath, _ = filelist.Below(above, at)
		}

		// A folder that no service writes to any more keeps its volume while the files exist only there, or while a
		// service outside this deploy writes to it.
		isAbove := func(dir string) bool { _, isWithin := filelist.Below(dir, at); return isWithin }
		hasOnlyFiles := (f.kind == missing || f.kind == emptyFolder) && !s.hasDeployedCopy(f.Path, true)
		if slices.ContainsFunc(written, isAbove) || (f.Volume != "" && (hasOnlyFiles || s.hasLeftoverWriter(f))) {
			folders = append(folders, f)
		}
		all = append(all, f)
	}

	// A copy must not hide what containers have written. The paths below come first, since each holds its own files.
	for _, f := range slices.Backward(all) {
		f.nested = listBelow(folders, f.at)
		if !slices.Contains(folders, f) && s.wouldBecomeCopy(f) && s.HasWrites(ctx, f) {
			f.hasWrites, folders = true, append(folders, f)
		}
	}

	slices.SortFunc(folders, func(a, b *Folder) int { return strings.Compare(a.at, b.at) })
	for _, f := range folders {
		f.nested = listBelow(folders, f.at)
	}
	return folders
}

// wouldBecomeCopy reports whether a path has been a lasting folder so far, and is now mounted read-only.
func (s Stack) wouldBecomeCopy(f *Folder) bool {
	shows := func(b compose.Bind) bool { _, isWithin := filelist.Below(s.locate(b.Source), f.at); return isWithin }
	hasLasted := s.Before.FindFolder(f.Path).Volume != "" || s.findUse(f.Volume) == usedAsFolder
	return s.hasVolume(f.Volume) && hasLasted && !s.hasDeployedCopy(f.Path, true) && slices.ContainsFunc(s.Binds, shows)
}

// listBelow returns the relative paths of the folders that lie in an absolute path.
func listBelow(folders []*Folder, at string) (nested []string) {
	for _, f := range folders {
		if relative, isWithin := filelist.Below(at, f.at); isWithin && f.at != at {
			nested = append(nested, relative)
		}
	}
	return nested
}

// findVolumes returns the volumes that the stack has for paths, by absolute path. sources has the mounted ones.
func (s Stack) findVolumes(sources map[string]string) map[string]cluster.Folder {
	volumes := map[string]cluster.Folder{}
	for _, f := range s.Before.Folders {
		if f.Subpath == "." && (s.hasVolume(f.Volume) || s.findUse(f.Volume) == usedAsFolder) {
			volumes[s.locate(f.Path)] = f
		}
	}

	// A stack of version 0.7.0 has only the names to go by. Most of them can be turned back into their paths.
	candidates := slices.Collect(maps.Values(sources))
	for _, m := range slices.Concat(slices.Collect(maps.Values(s.Deployed))...) {
		if m.Type == mount.TypeVolume && cluster.IsNamedLikeFolder(s.Name, m.Source) {
			_, inName, _ := strings.Cut(strings.TrimPrefix(m.Source, s.Name), "-")
			candidates = append(candidates, path.Clean(strings.ReplaceAll(inName, ".", "/")))
		}
	}

	for _, source := range candidates {
		at := s.locate(source)
		if volume := s.findVolumeByName(source, sources[at] != ""); volume != "" && volumes[at].Volume == "" {
			volumes[at] = cluster.Folder{Path: source, Volume: volume, Subpath: "."}
		}
	}

	// A file cannot take the place of a bare volume's top.
	maps.DeleteFunc(volumes, func(_ string, f cluster.Folder) bool {
		kind, _ := s.inspect(f.Path)
		return kind == regularFile && cluster.IsBareFolder(s.Name, f.Volume)
	})
	return volumes
}

// findVolumeByName returns the volume that is named after a source and has its files, or "". Unless the files mount the
// source, only a deployed service's mount shows that.
func (s Stack) findVolumeByName(source string, isMounted bool) string {
	bare, usual, spare := nameVolumes(s.Name, source)
	for _, name := range []string{bare, usual, spare} {
		if s.findUse(name) == usedAsFolder {
			return name
		}
	}

	for _, name := range []string{spare, bare, usual} {
		isAbandoned := name == bare && s.hasDeployedCopy(source, false) // the copy has taken its place
		if isMounted && s.hasVolume(name) && s.findUse(name) == unused && !isAbandoned {
			return name
		}
	}
	return ""
}

func (s Stack) hasVolume(name string) bool {
	return slices.ContainsFunc(s.Volumes, func(v cluster.VolumeStatus) bool { return v.Name == name })
}

// volumeUse is what the deployed services mount a volume as. The named volume bind-x is named like that of ./x.
type volumeUse int

const (
	unused volumeUse = iota
	usedAsNamed
	usedAsFolder
)

func (s Stack) findUse(volume string) (use volumeUse) {
	for service, mounts := range s.Deployed {
		for _, m := range mounts {
			if m.Type != mount.TypeVolume || m.Source != volume {
				continue
			}

			isFolder := m.VolumeOptions != nil && m.VolumeOptions.NoCopy && m.VolumeOptions.Subpath != ""
			if cluster.IsBareFolder(s.Name, volume) {
				isFolder = !slices.ContainsFunc(s.listMounts(service), func(declared mount.Mount) bool {
					return isNamedVolume(declared, volume) && path.Clean(declared.Target) == path.Clean(m.Target)
				})
			}
			if isFolder {
				return usedAsFolder
			}
			use = usedAsNamed
		}
	}
	return use
}

// isNamedVolume reports whether a mount is that of a volume which the files define. An external one with a
// folder's name is meant to be that folder.
func isNamedVolume(m mount.Mount, name string) bool {
	isVolume := m.Type == mount.TypeVolume && m.Source == name
	return isVolume && m.VolumeOptions != nil && m.VolumeOptions.Labels[cluster.LabelStack] != ""
}

func (s Stack) declaresVolume(name string) bool {
	for service := range s.Specs {
		if slices.ContainsFunc(s.listMounts(service), func(m mount.Mount) bool { return isNamedVolume(m, name) }) {
			return true
		}
	}
	return false
}

// hasDeployedCopy reports whether a service has a copy of a source that is read-only, or else one that is writable.
func (s Stack) hasDeployedCopy(source string, isReadOnly bool) bool {
	return slices.ContainsFunc(slices.Concat(slices.Collect(maps.Values(s.Deployed))...), func(m mount.Mount) bool {
		return isPlainCopyOf(m, source) && m.ReadOnly == isReadOnly
	})
}

// isPlainCopyOf reports whether a mount shows a copy of a source, and is not the delivery of a folder.
func isPlainCopyOf(m mount.Mount, source string) bool {
	return cluster.IsCopyOf(m, source) && !strings.HasPrefix(m.Target, "/.shoal/")
}

// hasLeftoverWriter reports whether a deployed service that the files lack writes to a folder, or above it.
func (s Stack) hasLeftoverWriter(f *Folder) bool {
	for service, mounts := range s.Deployed {
		_, isInFiles := s.Specs[service]
		writes := func(m mount.Mount) bool {
			_, isWithin := filelist.Below(cluster.SubpathInFolder(s.Name, m), f.Subpath)
			return m.Source == f.Volume && !m.ReadOnly && isWithin
		}
		if !isInFiles && slices.ContainsFunc(mounts, writes) {
			return true
		}
	}
	return false
}

// assignVolumes gives a volume to each folder that has none: that of the folder above it, or a new one.
func (s Stack) assignVolumes(folders []*Folder) {
	for i, f := range folders {
		if f.Volume != "" {
			continue
		}

		group := slices.DeleteFunc(slices.Clone(folders[i:]), func(other *Folder) bool {
			_, isWithin := filelist.Below(f.at, other.at)
			return !isWithin || other.Volume != ""
		})

		_, volume, spare := nameVolumes(s.Name, f.Path)
		if s.declaresVolume(volume) || s.findUse(volume) == usedAsNamed {
			volume = spare
		}

		for _, member := range group {
			member.Volume = volume
			member.Subpath, _ = filelist.Below(f.at, member.at)
		}
	}
}

// hasFiles reports whether the folder brings more than itself, or has done so as a copy.
func (f *Folder) hasFiles() bool {
	return f.hasDeployedCopy || (f.files != nil && len(f.files.tree.Entries) > 0)
}
