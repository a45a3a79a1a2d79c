// Package volume implements Docker's "local" volume driver.
//
// It validates volume names and options, computes a container's mounts, counts references, and seeds new volumes from
// images. References are held in memory only; the engine restores them at startup.
//
// A [Store] owns its directory: NAME/_data holds a volume's files, NAME/volume.json its metadata, and entries
// starting with a dot are unfinished work that [Open] removes. Volumes are created and removed by a single rename, so
// a crash never leaves a partial one. The store touches nothing outside its directory, except to mount the file
// system given in a volume's options.
//
// A volume that a swarm keeps track of has a [Stamp]. When its data no longer counts, it is put aside as NAME@EPOCH,
// which users can mount and remove but not create.
package volume

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/onefs"
)

const (
	driverName = "local"
	// labelAnonymous is Docker's label for anonymous volumes.
	labelAnonymous = "com.docker.volume.anonymous"

	dataDirName    = "_data"
	recordFileName = "volume.json"
	recordFormat   = durable.Format(1)
	maxNameLen     = 255 // NAME_MAX, in bytes
)

// record is the content of volume.json.
type record struct {
	Name    string
	Created time.Time
	Labels  map[string]string
	Options map[string]string
	Stamp   Stamp `json:"Stamp,omitzero"`
	// WasNamed is the name that it had as an anonymous volume.
	WasNamed string `json:",omitempty"`
	Mark     string `json:",omitempty"`
}

// entry holds a volume and its references. Store.mu guards users. entry.mu guards the fields below it, and is held
// while the volume's files or mount change. Writing Stamp or leaseEnd takes both locks, reading them either.
type entry struct {
	record
	damage   error           // why the record is unusable; such a volume can only be listed and removed
	users    map[string]bool // containers that refer to the volume
	leaseEnd time.Time

	mu        sync.Mutex
	removed   bool
	mountedBy map[string]bool        // containers for which it is mounted
	onMount   func(container string) // see [Store.WatchMounts]
}

// Store holds the volumes of a host. Its methods are safe for concurrent use.
type Store struct {
	dir    string // "" for an in-memory store
	report EventFunc

	mu     sync.Mutex
	byName map[string]*entry
}

// EventFunc receives volume events: create, mount, unmount, destroy and prune.
type EventFunc func(name, action string, attributes map[string]string)

// NewInMemory returns a store that neither writes nor mounts anything, for tests.
func NewInMemory(r EventFunc) *Store { return &Store{report: r, byName: map[string]*entry{}} }

// Open loads the volumes in dir, creating dir if necessary.
func Open(dir string, r EventFunc, onDamage durable.DamageFunc) (*Store, error) {
	s := &Store{dir: dir, report: r, byName: map[string]*entry{}}
	if err := durable.MkdirAll(dir, 0o701); err != nil {
		return nil, err
	}

	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	for _, d := range list {
		if strings.HasPrefix(d.Name(), ".") {
			removeLeftover(s.volumeDir(d.Name()), onDamage)
			continue
		}

		s.loadVolume(d.Name(), onDamage)
	}

	return s, nil
}

// loadVolume adds the volume in the directory of that name, if it holds one.
func (s *Store) loadVolume(name string, onDamage durable.DamageFunc) {
	var rec record
	path := filepath.Join(s.volumeDir(name), recordFileName)
	err := recordFormat.Read(path, &rec)
	switch {
	case errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR):
		return // not ours
	case err == nil && rec.Name == name:
		s.byName[name] = newEntry(rec)
		return
	case err == nil && rec.WasNamed == name:
		err = s.finishNaming(rec)
		if err == nil {
			return
		}
	case err == nil && isAside(name): // PutAside was interrupted
		s.byName[name] = newEntry(rec.asAside(name))
		return
	case err == nil:
		err = fmt.Errorf("%s is damaged: it names the volume %q", path, rec.Name)
	}

	// Its options are unknown, so a container might get the wrong file system.
	effect := fmt.Sprintf("volume %s cannot be used: restore the file and restart the daemon, "+
		"or copy the data out of %s and remove the volume", name, s.dataDir(name))
	onDamage.Report(err, effect, "")

	e := newEntry(record{Name: name})
	e.damage = ledger.Errorf(errdefs.ErrConflict, "%s; %s", err, effect)
	s.byName[name] = e
}

func newEntry(rec record) *entry {
	return &entry{record: rec, users: map[string]bool{}, mountedBy: map[string]bool{}}
}

// Create implements engine.Volumes.
func (s *Store) Create(ctx context.Context, r volume.CreateRequest) (*volume.Volume, error) {
	e, err := s.getOrCreate(ctx, r, "", "")
	if err != nil {
		return nil, err
	}
	return s.toAPI(e), nil
}

var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

// isMountableName reports whether name is valid, or is that of data that was put aside.
func isMountableName(name string) bool {
	name, epoch, _ := strings.Cut(name, "@")
	return validName.MatchString(name) && strings.Trim(epoch, "0123456789.") == ""
}

func validateCreate(r volume.CreateRequest) error {
	createError := func(class error, format string, args ...any) error {
		return ledger.Errorf(class, "create %s: %s", r.Name, fmt.Sprintf(format, args...))
	}

	if r.ClusterVolumeSpec != nil {
		return ledger.Errorf(errdefs.ErrNotImplemented,
			"cluster volumes are not supported: they are not implemented by Shoal")
	}
	if r.Driver != "" && r.Driver != driverName {
		return createError(errdefs.ErrNotFound,
			"error looking up volume plugin %s: plugin %q not found", r.Driver, r.Driver)
	}

	switch {
	case len(r.Name) == 1:
		return createError(errdefs.ErrInvalidArgument,
			"volume name is too short, names should be at least two alphanumeric characters")
	case !validName.MatchString(r.Name):
		return createError(errdefs.ErrInvalidArgument,
			"%q includes invalid characters for a local volume name, only %q are allowed. "+
				"If you intended to pass a host directory, use absolute path", r.Name, "[a-zA-Z0-9][a-zA-Z0-9_.-]")
	case len(r.Name) > maxNameLen:
		return createError(errdefs.ErrInvalidArgument,
			"volume name is too long: it has %d characters, the maximum is %d", len(r.Name), maxNameLen)
	}

	if size, ok := r.DriverOpts[optionSize]; ok {
		if _, err := parseSize(size); err != nil {
			return createError(errdefs.ErrInvalidArgument, "%s", err)
		}
		if len(r.DriverOpts) > 1 {
			return createError(errdefs.ErrInvalidArgument, `"size" goes with no other option; a tmpfs takes o=size=…`)
		}

		return nil
	}

	needs := map[string][]string{"type": {"device"}, "device": {"type"}, "o": {"type", "device"}}
	for _, k := range slices.Sorted(maps.Keys(r.DriverOpts)) {
		if needs[k] == nil {
			return createError(errdefs.ErrInvalidArgument, "invalid option: %q", k)
		}

		for _, other := range needs[k] {
			if _, ok := r.DriverOpts[other]; !ok {
				return createError(errdefs.ErrInvalidArgument, "missing required option: %q", other)
			}
		}
	}

	return nil
}

// getOrCreate returns the requested volume, creating it if necessary. If user is a container ID rather than "", it
// adds a reference.
func (s *Store) getOrCreate(ctx context.Context, r volume.CreateRequest, user, mark string) (*entry, error) {
	if r.Name == "" {
		var b [32]byte
		_, _ = rand.Read(b[:]) // never fails
		r.Name = hex.EncodeToString(b[:])
		r.Labels = maps.Clone(r.Labels)
		if r.Labels == nil {
			r.Labels = map[string]string{}
		}

		r.Labels[labelAnonymous] = ""
	}

	invalid := validateCreate(r)
	if invalid != nil && !isAside(r.Name) {
		return nil, invalid
	}

	for {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		s.mu.Lock()
		e := s.byName[r.Name]
		if e != nil {
			if user != "" && e.damage == nil {
				e.users[user] = true
			}
			s.mu.Unlock()

			e.mu.Lock() // wait for a concurrent create or remove
			removed := e.removed
			e.mu.Unlock()
			if removed {
				continue
			}

			return e, e.damage
		}

		if invalid != nil {
			s.mu.Unlock()
			return nil, invalid
		}

		e = newEntry(record{
			Name:    r.Name,
			Created: time.Now().UTC(),
			Labels:  r.Labels,
			Options: r.DriverOpts,
			Mark:    mark,
		})
		if user != "" {
			e.users[user] = true
		}

		e.mu.Lock()
		s.byName[r.Name] = e
		s.mu.Unlock()

		err := s.createDir(&e.record)
		if err != nil {
			e.removed = true
			s.dropEntry(e)
		}
		e.mu.Unlock()
		if err != nil {
			return nil, fmt.Errorf("create %s: %w", r.Name, err)
		}

		s.report(r.Name, "create", map[string]string{"driver": driverName})
		return e, nil
	}
}

func (s *Store) dropEntry(e *entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName[e.Name] == e {
		delete(s.byName, e.Name)
	}
}

// createDir atomically creates the volume's directory.
func (s *Store) createDir(rec *record) (err error) {
	if s.dir == "" && rec.Options[optionSize] != "" {
		return errNoQuota
	}
	if s.dir == "" {
		return nil
	}

	tmp, err := os.MkdirTemp(s.dir, ".new-")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(tmp)
		}
	}()

	if err := os.Chmod(tmp, 0o701); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(tmp, dataDirName), 0o755); err != nil {
		return err
	}
	if err := os.Chmod(filepath.Join(tmp, dataDirName), 0o755); err != nil { // override the umask
		return err
	}
	if err := SetQuota(filepath.Join(tmp, dataDirName), rec.Options[optionSize]); err != nil {
		return err
	}

	if err := recordFormat.Write(filepath.Join(tmp, recordFileName), rec); err != nil {
		return err
	}

	return durable.Rename(tmp, s.volumeDir(rec.Name))
}

func (s *Store) volumeDir(name string) string { return filepath.Join(s.dir, name) }
func (s *Store) dataDir(name string) string   { return filepath.Join(s.dir, name, dataDirName) }

func (s *Store) find(name string) (*entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.byName[name]; e != nil {
		return e, nil
	}
	return nil, ledger.Errorf(errdefs.ErrNotFound, "get %s: no such volume", name)
}

// Inspect implements engine.Volumes.
func (s *Store) Inspect(_ context.Context, name string) (*volume.Volume, error) {
	e, err := s.find(name)
	if err != nil {
		return nil, err
	}
	return s.toAPI(e), nil
}

func (s *Store) toAPI(e *entry) *volume.Volume {
	return &volume.Volume{
		Name:       e.Name,
		Driver:     driverName,
		Scope:      "local",
		Mountpoint: s.dataDir(e.Name),
		Labels:     maps.Clone(e.Labels),
		Options:    maps.Clone(e.Options),
		CreatedAt:  e.Created.Format(time.RFC3339),
	}
}

// Remove implements engine.Volumes.
func (s *Store) Remove(_ context.Context, name string, force bool) error {
	e, err := s.find(name)
	if err != nil {
		if force {
			return nil
		}
		return err
	}
	return s.removeIfUnused(e)
}

func (s *Store) removeIfUnused(e *entry) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.removed {
		return ledger.Errorf(errdefs.ErrNotFound, "get %s: no such volume", e.Name)
	}

	s.mu.Lock()
	if len(e.users) > 0 {
		users := slices.Sorted(maps.Keys(e.users))
		s.mu.Unlock()
		return ledger.Errorf(errdefs.ErrConflict,
			"remove %s: volume is in use - [%s]", e.Name, strings.Join(users, ", "))
	}

	s.mu.Unlock()
	return s.removeLocked(e)
}

// removeLocked deletes a volume that is not mounted. e.mu must be held.
func (s *Store) removeLocked(e *entry) error {
	// The name stays taken until the directory is gone. A claim meanwhile waits for e.mu, then creates a new volume.
	if err := s.deleteDir(e); err != nil {
		return fmt.Errorf("remove %s: %w", e.Name, err)
	}

	s.noteRemoval(e)
	e.removed = true
	s.dropEntry(e)
	s.report(e.Name, "destroy", map[string]string{"driver": driverName})
	return nil
}

func (s *Store) deleteDir(e *entry) error {
	if s.dir == "" {
		return nil
	}
	if err := s.unmountBacking(e); err != nil { // never delete files on the backing file system
		return err
	}
	if err := s.checkNoMount(e.Name); err != nil {
		return err
	}

	tmp, err := os.MkdirTemp(s.dir, ".gone-")
	if err != nil {
		return err
	}

	err = durable.Rename(s.volumeDir(e.Name), filepath.Join(tmp, "v"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		_ = os.Remove(tmp)
		return err
	}

	return onefs.RemoveAll(tmp)
}

// listFilters holds the filters of GET /volumes. All values of label must match; for other keys, any value.
var listFilters = map[string]func(e *entry, used bool, v string) (bool, error){
	"name": func(e *entry, _ bool, v string) (bool, error) {
		re, err := regexp.Compile(v)
		if err != nil {
			return false, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid filter 'name=%s': %s", v, err)
		}
		return re.MatchString(e.Name), nil
	},
	"label":  func(e *entry, _ bool, v string) (bool, error) { return ledger.MatchLabel(e.Labels, v), nil },
	"driver": func(_ *entry, _ bool, v string) (bool, error) { return v == driverName, nil },
	"dangling": func(_ *entry, used bool, v string) (bool, error) {
		switch v {
		case "true", "1":
			return !used, nil
		case "false", "0":
			return used, nil
		}
		return false, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid filter 'dangling=[%s]'", v)
	},
}

// List implements engine.Volumes.
func (s *Store) List(_ context.Context, f map[string][]string) ([]volume.Volume, error) {
	for k := range f {
		if listFilters[k] == nil {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid filter '%s'", k)
		}
	}

	for k, values := range f { // validate the values even if there are no volumes
		for _, v := range values {
			if _, err := listFilters[k](&entry{}, false, v); err != nil {
				return nil, err
			}
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	list := []volume.Volume{}
	for _, name := range slices.Sorted(maps.Keys(s.byName)) {
		e := s.byName[name]
		passes := true
		for k, values := range f {
			n := 0
			for _, v := range values {
				ok, err := listFilters[k](e, len(e.users) > 0 || s.isProjectFolder(e), v)
				if err != nil {
					return nil, err
				}

				if ok {
					n++
				}
			}

			passes = passes && (n > 0 && k != "label" || n == len(values))
		}

		if passes {
			list = append(list, *s.toAPI(e))
		}
	}

	return list, nil
}

// Prune implements engine.Volumes.
func (s *Store) Prune(ctx context.Context, f map[string][]string) (*volume.PruneReport, error) {
	for k := range f {
		if k != "label" && k != "label!" && k != "all" {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid filter '%s'", k)
		}
	}

	all := false
	for _, v := range f["all"] {
		switch v {
		case "true", "1":
			all = true
		case "false", "0":
		default:
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid filter 'all=[%s]'", v)
		}
	}

	s.mu.Lock()
	var idle []*entry
	for _, name := range slices.Sorted(maps.Keys(s.byName)) {
		e := s.byName[name]
		_, unnamed := e.Labels[labelAnonymous]
		if len(e.users) > 0 || e.damage != nil || e.spared() || (!all && !unnamed) || s.isProjectFolder(e) ||
			slices.ContainsFunc(f["label"], func(v string) bool { return !ledger.MatchLabel(e.Labels, v) }) ||
			slices.ContainsFunc(f["label!"], func(v string) bool { return ledger.MatchLabel(e.Labels, v) }) {
			continue
		}

		idle = append(idle, e)
	}
	s.mu.Unlock()

	r := &volume.PruneReport{VolumesDeleted: []string{}}
	for _, e := range idle {
		if err := ctx.Err(); err != nil {
			return r, err
		}

		size := s.diskSize(e)
		if err := s.removeIfUnused(e); err != nil {
			if errdefs.IsConflict(err) || errdefs.IsNotFound(err) { // used or removed in the meantime
				continue
			}

			return r, err
		}

		r.VolumesDeleted = append(r.VolumesDeleted, e.Name)
		r.SpaceReclaimed += size
	}

	s.report("", "prune", map[string]string{"reclaimed": fmt.Sprint(r.SpaceReclaimed)})
	return r, nil
}

// diskSize returns the number of bytes that removing the volume frees: 0 if another file system backs it.
func (s *Store) diskSize(e *entry) (sum uint64) {
	if s.dir == "" || e.mayHaveBacking() {
		return 0
	}

	_ = filepath.WalkDir(s.dataDir(e.Name), func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil // skip directories and unreadable entries
		}

		if i, err := d.Info(); err == nil {
			sum += uint64(i.Size())
		}

		return nil
	})
	return sum
}
