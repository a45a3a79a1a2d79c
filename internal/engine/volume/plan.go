package volume

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Mount is a mount requested by a container.
type Mount struct {
	container.MountPoint
	// Options holds the volume options of --mount, or nil. Options.Subpath also applies to image mounts.
	Options *mount.VolumeOptions
	nocopy  bool
}

// Host holds the lookups that [PlanMounts] needs.
type Host struct {
	// Exists reports whether a host path exists. If nil, all paths are assumed to.
	Exists func(path string) bool
	// Container looks up a container for --volumes-from.
	Container func(name string) (*ledger.Container, error)
	// OverlapsDataRoot reports whether a host path contains the daemon's data or lies in it. If nil, none does.
	OverlapsDataRoot func(path string) bool
}

// defaultPropagation returns the propagation of a bind that names none. As in Docker, one that overlaps the daemon's
// data follows the host: it would otherwise keep the file systems of removed containers mounted, and miss new ones.
func (h Host) defaultPropagation(source string) mount.Propagation {
	if h.OverlapsDataRoot != nil && h.OverlapsDataRoot(source) {
		return mount.PropagationRSlave
	}
	return mount.PropagationRPrivate
}

// PlanMounts validates a container's mount settings and returns its mounts, applying Docker's order of precedence.
// cfg must include the image's volumes. Anonymous volumes have no name yet.
func PlanMounts(cfg *container.Config, h *container.HostConfig, host Host) ([]Mount, error) {
	if h.VolumeDriver != "" && h.VolumeDriver != driverName {
		return nil, ledger.Errorf(errdefs.ErrNotFound,
			"error looking up volume plugin %s: plugin %q not found", h.VolumeDriver, h.VolumeDriver)
	}

	inherited, err := inheritedMounts(h.VolumesFrom, host)
	if err != nil {
		return nil, err
	}

	var own []Mount
	for _, b := range h.Binds {
		m, err := parseBind(b, host)
		if err != nil {
			return nil, err
		}

		own = append(own, m)
	}

	for i := range h.Mounts {
		m, err := parseMount(&h.Mounts[i], host)
		if err != nil {
			return nil, err
		}

		own = append(own, m)
	}

	taken := map[string]bool{} // by destination
	for _, m := range own {
		if taken[m.Destination] {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "Duplicate mount point: %s", m.Destination)
		}

		taken[m.Destination] = true
	}

	for dest := range h.Tmpfs {
		if path.Clean(dest) == "/" {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid specification: destination can't be '/'")
		}
		if !path.IsAbs(dest) {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
				"invalid mount path: '%s' mount path must be absolute", dest)
		}
		if taken[path.Clean(dest)] {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "Duplicate mount point: %s", dest)
		}
	}

	list := slices.DeleteFunc(inherited, func(m Mount) bool { return taken[m.Destination] })
	for _, m := range list {
		taken[m.Destination] = true
	}

	list = append(list, own...)
	for _, dest := range slices.Sorted(maps.Keys(cfg.Volumes)) {
		clean := path.Clean(dest)
		if !path.IsAbs(dest) || clean == "/" {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
				"invalid volume specification: '%s': invalid mount path: '%s' mount path must be absolute", dest, dest)
		}
		if _, tmpfs := h.Tmpfs[dest]; tmpfs || taken[clean] {
			continue
		}

		taken[clean] = true
		list = append(list, Mount{MountPoint: container.MountPoint{
			Type:        mount.TypeVolume,
			Driver:      driverName,
			Destination: clean,
			RW:          true,
		}})
	}

	return list, nil
}

// inheritedMounts returns the mounts for --volumes-from. If destinations collide, the last container wins.
func inheritedMounts(names []string, host Host) ([]Mount, error) {
	var list []Mount
	for _, spec := range names {
		name, mode, hasMode := strings.Cut(spec, ":")
		if name == "" || hasMode && !slices.Contains([]string{"ro", "rw", "z", "Z"}, mode) {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid volumes-from specification: '%s'", spec)
		}

		c, err := host.Container(name)
		if err != nil { // not NotFound, which would make clients pull the image
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err)
		}

		for _, m := range c.Mounts {
			if m.Type != mount.TypeVolume && m.Type != mount.TypeBind {
				continue
			}

			m.RW = m.RW && mode != "ro"
			list = slices.DeleteFunc(list, func(o Mount) bool { return o.Destination == m.Destination })
			n := Mount{MountPoint: m, nocopy: true}
			if sub := c.Subpaths[m.Destination]; sub != "" {
				n.Options = &mount.VolumeOptions{Subpath: sub}
			}

			list = append(list, n)
		}
	}

	return list, nil
}

func parseMount(m *mount.Mount, host Host) (Mount, error) {
	invalid := func(format string, args ...any) (Mount, error) {
		return Mount{}, ledger.Errorf(errdefs.ErrInvalidArgument,
			"invalid mount config for type %q: %s", string(m.Type), fmt.Sprintf(format, args...))
	}

	if m.Target == "" {
		return invalid("field Target must not be empty")
	}
	if !path.IsAbs(m.Target) || path.Clean(m.Target) == "/" {
		return invalid("invalid mount target, must be an absolute path other than /: %s", m.Target)
	}

	p := Mount{MountPoint: container.MountPoint{
		Type:        m.Type,
		Source:      m.Source,
		Destination: path.Clean(m.Target),
		RW:          !m.ReadOnly,
	}}

	for _, o := range []struct {
		set  bool
		name string
		kind mount.Type
	}{
		{m.BindOptions != nil, "BindOptions", mount.TypeBind},
		{m.VolumeOptions != nil, "VolumeOptions", mount.TypeVolume},
		{m.TmpfsOptions != nil, "TmpfsOptions", mount.TypeTmpfs},
		{m.ImageOptions != nil, "ImageOptions", mount.TypeImage},
	} {
		if o.set && m.Type != o.kind {
			return invalid("field %s must not be specified", o.name)
		}
	}

	switch m.Type {
	case mount.TypeBind:
		if m.Source == "" {
			return invalid("field Source must not be empty")
		}
		if !path.IsAbs(m.Source) {
			return invalid("invalid mount path: '%s' mount path must be absolute", m.Source)
		}
		if (m.BindOptions == nil || !m.BindOptions.CreateMountpoint) && host.Exists != nil && !host.Exists(m.Source) {
			return invalid("bind source path does not exist: %s", m.Source)
		}

		p.Propagation = host.defaultPropagation(m.Source)
		if m.BindOptions != nil && m.BindOptions.Propagation != "" {
			p.Propagation = m.BindOptions.Propagation
			if !slices.Contains(mount.Propagations, p.Propagation) {
				return invalid("invalid propagation mode: %s", p.Propagation)
			}
		}

		if o := m.BindOptions; o != nil && o.ReadOnlyNonRecursive && o.ReadOnlyForceRecursive {
			return invalid("mount options conflict: ReadOnlyNonRecursive && ReadOnlyForceRecursive")
		}

		return p, nil
	case mount.TypeTmpfs:
		if m.Source != "" {
			return invalid("field Source must not be specified")
		}

		if m.TmpfsOptions != nil {
			for _, o := range m.TmpfsOptions.Options {
				if len(o) < 1 || len(o) > 2 {
					return invalid("invalid option array length")
				}
				if !tmpfsOption.MatchString(strings.Join(o, "=")) {
					return invalid("invalid option: %s", o[0])
				}
			}
		}

		return p, nil
	case mount.TypeVolume:
		p.Name, p.Source = m.Source, ""
		p.Driver = driverName
		p.Mode = "z"
		p.Options = m.VolumeOptions
		if o := m.VolumeOptions; o != nil {
			p.nocopy = o.NoCopy
			if o.Subpath != "" && m.Source == "" {
				return invalid("must not set Subpath when using anonymous volumes")
			}
			if invalidSubpath(o.Subpath) {
				return invalid("invalid mount options: %q: subpath must be a relative path within the volume",
					o.Subpath)
			}
			if d := o.DriverConfig; d != nil && d.Name != "" && d.Name != driverName {
				return Mount{}, ledger.Errorf(errdefs.ErrNotFound,
					"create %s: error looking up volume plugin %s: plugin %q not found", m.Source, d.Name, d.Name)
			}
		}

		if m.Source != "" && !isMountableName(m.Source) {
			return invalid("%q includes invalid characters for a local volume name, only %q are allowed. "+
				"If you intended to pass a host directory, use absolute path", m.Source, "[a-zA-Z0-9][a-zA-Z0-9_.-]")
		}

		return p, nil
	case mount.TypeImage:
		if m.Source == "" {
			return invalid("field Source must not be empty")
		}

		if o := m.ImageOptions; o != nil {
			if invalidSubpath(o.Subpath) {
				return invalid("invalid mount options: %q: subpath must be a relative path within the image", o.Subpath)
			}

			p.Options = &mount.VolumeOptions{Subpath: o.Subpath}
		}

		return p, nil
	case mount.TypeCluster:
		return Mount{}, ledger.Errorf(errdefs.ErrNotImplemented,
			"not implemented yet: mounts of type %q", string(m.Type))
	}

	return Mount{}, ledger.Errorf(errdefs.ErrInvalidArgument, "mount type unknown: %q", string(m.Type))
}

// invalidSubpath reports whether sub is absolute, is not clean, or escapes its volume or image.
func invalidSubpath(sub string) bool {
	return sub != "" && (path.IsAbs(sub) || sub != path.Clean(sub) || sub == ".." || strings.HasPrefix(sub, "../"))
}

// parseBind parses the short form of --volume: SOURCE:TARGET[:OPTIONS], where SOURCE is a path or a volume name.
func parseBind(b string, host Host) (Mount, error) {
	f := strings.Split(b, ":")
	if len(f) < 2 || len(f) > 3 || f[0] == "" || f[1] == "" {
		return Mount{}, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid volume specification: '%s'", b)
	}

	m := Mount{MountPoint: container.MountPoint{
		Type:        mount.TypeBind,
		Source:      path.Clean(f[0]),
		Destination: path.Clean(f[1]),
		RW:          true,
	}}
	if !path.IsAbs(f[0]) {
		if !isMountableName(f[0]) {
			return m, ledger.Errorf(errdefs.ErrInvalidArgument,
				"create %s: %q includes invalid characters for a local volume name, only %q are allowed. "+
					"If you intended to pass a host directory, use absolute path",
				f[0], f[0], "[a-zA-Z0-9][a-zA-Z0-9_.-]")
		}

		m.Type = mount.TypeVolume
		m.Name, m.Source = f[0], ""
		m.Driver = driverName
		m.Mode = "z"
	} else {
		m.Propagation = host.defaultPropagation(m.Source)
	}

	if !path.IsAbs(f[1]) || path.Clean(f[1]) == "/" {
		return m, ledger.Errorf(errdefs.ErrInvalidArgument,
			"invalid volume specification: '%s': invalid mount config for type %q: "+
				"invalid mount path: '%s' mount path must be absolute", b, string(m.Type), f[1])
	}
	if len(f) < 3 {
		return m, nil
	}

	m.Mode = f[2]
	for o := range strings.SplitSeq(f[2], ",") {
		switch {
		case o == "ro":
			m.RW = false
		case o == "nocopy" && m.Type == mount.TypeVolume:
			m.nocopy = true
		case o == "rw", o == "z", o == "Z", o == "nocopy", o == "cached", o == "delegated", o == "consistent":
		case m.Type == mount.TypeBind && slices.Contains(mount.Propagations, mount.Propagation(o)):
			m.Propagation = mount.Propagation(o)
		default:
			return m, ledger.Errorf(errdefs.ErrInvalidArgument,
				"invalid volume specification: '%s': invalid mode: %s", b, f[2])
		}
	}

	return m, nil
}

// Subpaths returns the subpaths of mounts, keyed by destination, or nil if there are none.
func Subpaths(mounts []Mount) map[string]string {
	var out map[string]string
	for _, m := range mounts {
		if m.Options != nil && m.Options.Subpath != "" {
			if out == nil {
				out = map[string]string{}
			}

			out[m.Destination] = m.Options.Subpath
		}
	}

	return out
}

// tmpfsOption matches the options of a tmpfs mount. Docker takes an owner only with --tmpfs, which services lack.
var tmpfsOption = regexp.MustCompile(`^((no)?exec=?|[ug]id=\d{1,9})$`)
