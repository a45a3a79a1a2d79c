// Package volume implements Docker's "local" volume driver.
//
// It validates volume names and options, computes a container's mounts, counts references, and seeds new volumes from
// images. References are held in memory only; the engine restores them at startup.
//
// A [Store] owns its directory: NAME/_data holds a volume's files, NAME/volume.json its metadata, and entries
// starting with a dot are unfinished work that [Open] removes. Volumes are created and removed by a single rename, so
// a crash never leaves a partial one. The store touches nothing outside its directory, except to mount the file
// system given in a volume's options.
package volume

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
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
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine/ledger"
)

const (
	driverName = "local"
	// labelAnonymous is Docker's label for anonymous volumes.
	labelAnonymous = "com.docker.volume.anonymous"

	dataDirName    = "_data"
	recordFileName = "volume.json"
	maxNameLen     = 255 // NAME_MAX, in bytes
)

// record is the content of volume.json.
type record struct {
	Name    string
	Created time.Time
	Labels  map[string]string
	Options map[string]string
}

// entry holds a volume and its references. Store.mu guards users. entry.mu guards the fields below it, and is held
// while the volume's files or mount change.
type entry struct {
	record
	users map[string]bool // containers that refer to the volume

	mu        sync.Mutex
	removed   bool
	mountedBy map[string]bool // containers for which it is mounted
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
func Open(dir string, r EventFunc) (*Store, error) {
	s := &Store{dir: dir, report: r, byName: map[string]*entry{}}
	if err := os.MkdirAll(dir, 0o701); err != nil {
		return nil, err
	}

	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	for _, d := range list {
		if strings.HasPrefix(d.Name(), ".") {
			if err := os.RemoveAll(filepath.Join(dir, d.Name())); err != nil {
				return nil, err
			}

			continue
		}

		b, err := os.ReadFile(filepath.Join(dir, d.Name(), recordFileName))
		if errors.Is(err, fs.ErrNotExist) {
			continue // not ours
		}
		if err != nil {
			return nil, err
		}

		var rec record
		if err := json.Unmarshal(b, &rec); err != nil || rec.Name != d.Name() {
			return nil, fmt.Errorf("the record of the volume %s in %s cannot be read: restore or remove it",
				d.Name(), dir)
		}

		s.byName[rec.Name] = newEntry(rec)
	}

	return s, nil
}

func newEntry(rec record) *entry {
	return &entry{record: rec, users: map[string]bool{}, mountedBy: map[string]bool{}}
}

// Create implements engine.Volumes.
func (s *Store) Create(ctx context.Context, r volume.CreateRequest) (*volume.Volume, error) {
	e, err := s.getOrCreate(ctx, r, "")
	if err != nil {
		return nil, err
	}
	return s.toAPI(e), nil
}

var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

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

	needs := map[string][]string{"type": {"device"}, "device": {"type"}, "o": {"type", "device"}}
	for _, k := range slices.Sorted(maps.Keys(r.DriverOpts)) {
		if k == "size" {
			return createError(errdefs.ErrInvalidArgument, "quota size requested but no quota support")
		}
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
func (s *Store) getOrCreate(ctx context.Context, r volume.CreateRequest, user string) (*entry, error) {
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

	if err := validateCreate(r); err != nil {
		return nil, err
	}

	for {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		s.mu.Lock()
		e := s.byName[r.Name]
		if e != nil {
			if user != "" {
				e.users[user] = true
			}
			s.mu.Unlock()

			e.mu.Lock() // wait for a concurrent create or remove
			removed := e.removed
			e.mu.Unlock()
			if removed {
				continue
			}

			return e, nil
		}

		e = newEntry(record{
			Name:    r.Name,
			Created: time.Now().UTC(),
			Labels:  r.Labels,
			Options: r.DriverOpts,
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
	if s.dir == "" {
		return nil
	}

	b, err := json.Marshal(rec)
	if err != nil {
		return err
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

	f, err := os.OpenFile(filepath.Join(tmp, recordFileName), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	_, err = f.Write(b)
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		return err
	}
	if err := os.Rename(tmp, s.volumeDir(rec.Name)); err != nil {
		return err
	}

	return syncDir(s.dir)
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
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

	// A claim that has already found e waits for e.mu, then retries and creates a new volume.
	delete(s.byName, e.Name)
	s.mu.Unlock()

	if err := s.deleteDir(e); err != nil {
		s.mu.Lock()
		s.byName[e.Name] = e
		s.mu.Unlock()
		return fmt.Errorf("remove %s: %w", e.Name, err)
	}

	e.removed = true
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

	tmp, err := os.MkdirTemp(s.dir, ".gone-")
	if err != nil {
		return err
	}

	if err := os.Rename(s.volumeDir(e.Name), filepath.Join(tmp, "v")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		_ = os.Remove(tmp)
		return err
	}

	return os.RemoveAll(tmp)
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
				ok, err := listFilters[k](e, len(e.users) > 0, v)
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
		if len(e.users) > 0 || !all && !unnamed ||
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
	if s.dir == "" || len(e.Options) > 0 {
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
