package volume

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
)

// Claim creates the volumes that mounts need and marks them as used by container id until [Store.Release]. It returns
// the mount points for `inspect`. On error it releases everything it has claimed.
func (s *Store) Claim(ctx context.Context, id string, mounts []Mount) ([]container.MountPoint, error) {
	points := make([]container.MountPoint, 0, len(mounts))
	var named []string
	for _, m := range mounts {
		named = append(named, m.Name)
	}

	for _, m := range mounts {
		p := m.MountPoint
		if p.Type == mount.TypeVolume {
			r := volume.CreateRequest{Name: p.Name}
			if o := m.Options; o != nil {
				r.Labels = o.Labels
				if o.DriverConfig != nil {
					r.Driver, r.DriverOpts = o.DriverConfig.Name, o.DriverConfig.Options
				}
			}

			e, err := s.getOrCreate(ctx, r, id, "")
			if err != nil {
				return nil, errors.Join(err, s.Release(ctx, id, points, true, named...))
			}

			p.Name, p.Source, p.Driver = e.Name, s.dataDir(e.Name), driverName
		}

		points = append(points, p)
	}

	return points, nil
}

// RestoreRefs restores the volume references of a container found at startup. It skips volumes that were deleted
// externally; those cause an error when the container starts.
func (s *Store) RestoreRefs(id string, points []container.MountPoint, running bool) {
	for _, p := range points {
		e, err := s.find(p.Name)
		if p.Type != mount.TypeVolume || err != nil {
			continue
		}

		s.mu.Lock()
		e.users[id] = true
		s.mu.Unlock()

		e.mu.Lock()
		if running {
			e.mountedBy[id] = true
		}
		e.mu.Unlock()
	}
}

// SetUserOfAll adds or drops a reference to every existing volume, for a container whose mounts are unknown.
func (s *Store) SetUserOfAll(id string, uses bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, e := range s.byName {
		if uses {
			e.users[id] = true
		} else {
			delete(e.users, id)
		}
	}
}

// UnmountUnused unmounts the volumes that no running container uses, which a crashed daemon may have left mounted.
func (s *Store) UnmountUnused() error {
	s.mu.Lock()
	all := make([]*entry, 0, len(s.byName))
	for _, e := range s.byName {
		all = append(all, e)
	}
	s.mu.Unlock()

	var errs []error
	for _, e := range all {
		e.mu.Lock()
		if len(e.mountedBy) == 0 {
			errs = append(errs, s.unmountBacking(e))
		}
		e.mu.Unlock()
	}

	return errors.Join(errs...)
}

// Release drops the references of a removed container. With removeAnonymous, it also deletes the container's
// anonymous volumes, except those in use elsewhere or listed in named. It continues after errors and joins them.
func (s *Store) Release(
	_ context.Context,
	id string,
	points []container.MountPoint,
	removeAnonymous bool,
	named ...string,
) error {
	var errs []error
	for _, p := range points {
		e, err := s.find(p.Name)
		if p.Type != mount.TypeVolume || err != nil {
			continue
		}

		errs = append(errs, s.unmountOne(e, id))
		s.mu.Lock()
		delete(e.users, id)
		s.mu.Unlock()
		if _, unnamed := e.Labels[labelAnonymous]; !removeAnonymous || !unnamed || slices.Contains(named, p.Name) {
			continue
		}

		if err := s.removeIfUnused(e); err != nil && !errdefs.IsConflict(err) && !errdefs.IsNotFound(err) {
			errs = append(errs, err)
		}
	}

	return errors.Join(errs...)
}

// NamedSources returns the mount sources in h, which include every volume that the container refers to by name.
func NamedSources(h *container.HostConfig) []string {
	var names []string
	for _, b := range h.Binds {
		name, _, _ := strings.Cut(b, ":")
		names = append(names, name)
	}

	for _, m := range h.Mounts {
		names = append(names, m.Source)
	}

	return names
}

// Mount prepares a container's volumes for bind mounting until [Store.Unmount]. On error it undoes its work.
func (s *Store) Mount(ctx context.Context, id string, points []container.MountPoint) error {
	for i, p := range points {
		if p.Type != mount.TypeVolume {
			continue
		}
		if err := s.mountOne(ctx, id, p); err != nil {
			return errors.Join(err, s.Unmount(id, points[:i]))
		}
	}

	return nil
}

func (s *Store) mountOne(ctx context.Context, id string, p container.MountPoint) error {
	e, err := s.find(p.Name)
	if err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.removed {
		return ledger.Errorf(errdefs.ErrNotFound, "get %s: no such volume", p.Name)
	}

	if e.damage != nil {
		return e.damage
	}
	if err := s.admit(e); err != nil {
		return err
	}

	s.mu.Lock()
	e.users[id] = true // the container may be older than the volume, if that has moved away and back
	s.mu.Unlock()

	if len(e.mountedBy) == 0 {
		if err := s.mountBacking(ctx, e); err != nil {
			return err
		}
	}

	if !e.mountedBy[id] {
		e.mountedBy[id] = true
		if e.onMount != nil {
			e.onMount(id)
		}

		s.report(p.Name, "mount", map[string]string{
			"driver":      driverName,
			"container":   id,
			"destination": p.Destination,
			"read/write":  fmt.Sprint(p.RW),
			"propagation": string(p.Propagation),
		})
	}

	return nil
}

// Unmount releases the mounts of a container that has exited.
func (s *Store) Unmount(id string, points []container.MountPoint) error {
	var errs []error
	for _, p := range points {
		if e, err := s.find(p.Name); p.Type == mount.TypeVolume && err == nil {
			errs = append(errs, s.unmountOne(e, id))
		}
	}
	return errors.Join(errs...)
}

// unmountOne drops container id's mount reference and unmounts the volume if it was the last.
func (s *Store) unmountOne(e *entry, id string) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	if !e.mountedBy[id] {
		return nil
	}

	delete(e.mountedBy, id)
	s.report(e.Name, "unmount", map[string]string{"driver": driverName, "container": id})
	if len(e.mountedBy) > 0 {
		return nil
	}

	return s.unmountBacking(e)
}

// mountBacking mounts the file system given in the volume's options, if any. e.mu must be held.
func (s *Store) mountBacking(ctx context.Context, e *entry) error {
	if s.dir == "" {
		return nil
	}

	if e.hasBacking() {
		if ok, err := isMounted(s.dataDir(e.Name)); err != nil || ok {
			return err
		}
	}

	if _, err := os.Stat(s.dataDir(e.Name)); err != nil {
		return ledger.Errorf(errdefs.ErrNotFound, "the directory of volume %s is missing: %s", e.Name, err)
	}
	if !e.hasBacking() {
		return nil
	}

	m, err := mountFromOptions(ctx, e.Options, net.DefaultResolver.LookupNetIP)
	if err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument,
			"failed to mount local volume: error resolving passed in network volume address: %s", err)
	}

	if host := remoteServer(m); host != "" {
		err = mountRemote(ctx, host, m, s.dataDir(e.Name))
	} else {
		err = mountDirect(m, s.dataDir(e.Name))
	}
	if err != nil {
		for i, o := range m.Options {
			if strings.HasPrefix(o, "password=") {
				m.Options[i] = "password=********"
			}
		}

		return ledger.Errorf(errdefs.ErrInvalidArgument,
			"failed to mount local volume: mount %s:%s, type: %s, data: %s: %s",
			m.Source, s.dataDir(e.Name), m.Type, strings.Join(m.Options, ","), err)
	}

	return nil
}

// mountFromOptions converts a volume's options to a mount. The kernel does not resolve hostnames, so it replaces the
// server's name with its address: in addr= or, for CIFS without addr=, in the device. lookup is
// [net.Resolver.LookupNetIP].
func mountFromOptions(
	ctx context.Context,
	options map[string]string,
	lookup func(ctx context.Context, network, host string) ([]netip.Addr, error),
) (ctrmount.Mount, error) {
	resolve := func(host string) (string, error) {
		if a, err := netip.ParseAddr(host); err == nil {
			return a.String(), nil
		}

		addrs, err := lookup(ctx, "ip", host)
		if err != nil {
			return "", err
		}

		for i := range addrs {
			addrs[i] = addrs[i].Unmap()
		}

		if i := slices.IndexFunc(addrs, netip.Addr.Is4); i >= 0 { // prefer IPv4, as Docker does
			return addrs[i].String(), nil
		}

		return addrs[0].String(), nil
	}

	m := ctrmount.Mount{Type: options["type"], Source: options["device"]}
	hasAddr := false
	for o := range strings.SplitSeq(options["o"], ",") {
		if host, ok := strings.CutPrefix(o, "addr="); ok && host != "" {
			ip, err := resolve(host)
			if err != nil {
				return m, err
			}

			o = "addr=" + ip
			hasAddr = true
		}

		if o != "" {
			m.Options = append(m.Options, o)
		}
	}

	if rest, ok := strings.CutPrefix(m.Source, "//"); ok && m.Type == "cifs" && !hasAddr {
		host, share, _ := strings.Cut(rest, "/")
		ip, err := resolve(host)
		if err != nil {
			return m, err
		}

		m.Source = "//" + ip + "/" + share
	}

	return m, nil
}

// hasBacking reports whether the volume's options name a file system to mount.
func (e *entry) hasBacking() bool { return len(e.Options) > 0 && e.Options[optionSize] == "" }

// mayHaveBacking reports whether another file system may be mounted on the volume.
func (e *entry) mayHaveBacking() bool { return e.hasBacking() || e.damage != nil }

// unmountBacking undoes mountBacking. e.mu must be held.
func (s *Store) unmountBacking(e *entry) error {
	if s.dir == "" || !e.mayHaveBacking() {
		return nil
	}
	if ok, err := isMounted(s.dataDir(e.Name)); err != nil || !ok {
		return err
	}
	if err := unix.Unmount(s.dataDir(e.Name), unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount volume %s: %w", e.Name, err)
	}

	return nil
}

// isMounted reports whether dir is a mount point. It never accesses dir itself, which would block if its server is
// down.
func isMounted(dir string) (bool, error) {
	parent, err := filepath.EvalSymlinks(filepath.Dir(dir))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(filepath.Join(parent, filepath.Base(dir))))
	return len(mounts) > 0, err
}

// BindSubpath bind mounts subpath of the volume at dir onto target, which it creates. Until cleanup is called, target
// refers to the same file no matter how containers change the volume.
func BindSubpath(dir, subpath, target string) (cleanup func() error, err error) {
	fd, err := openSubpath(dir, subpath)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, err
	}

	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.MkdirAll(target, 0o700)
	} else {
		err = os.MkdirAll(filepath.Dir(target), 0o700)
		if err == nil {
			err = os.WriteFile(target, nil, 0o600)
		}
	}
	if err != nil {
		return nil, err
	}
	if err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", fd), target, "", unix.MS_BIND, ""); err != nil {
		return nil, errors.Join(fmt.Errorf("mount %s: %w", filepath.Join(dir, subpath), err), os.Remove(target))
	}

	return func() error { return errors.Join(unix.Unmount(target, unix.MNT_DETACH), os.Remove(target)) }, nil
}

// openSubpath returns an O_PATH descriptor for subpath of the volume at dir. No symlink leads it out of the volume.
func openSubpath(dir, subpath string) (int, error) {
	base, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(base)

	fd, err := rootfs.OpenConfined(base, subpath, &unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS,
	})
	if errors.Is(err, unix.EXDEV) {
		err = errors.New("path concatenation escapes the base directory")
	}
	if err != nil {
		return -1, ledger.Errorf(errdefs.ErrInvalidArgument,
			"cannot access path %s: %s", filepath.Join(dir, subpath), err)
	}

	return fd, nil
}
