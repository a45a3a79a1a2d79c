package volume

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
)

// CopiesDirName is no valid name of a volume. Copies lie beside the volumes, so that a rename turns one into the other
// even if the store has a file system of its own.
const CopiesDirName = "_copies"

// Stamp ties a volume to a swarm's record. It is stored with the volume, so its limits hold while no manager responds.
type Stamp struct {
	ID    string
	Epoch uint64
	// Closed keeps containers from starting with the volume.
	Closed bool `json:",omitempty"`
	// Leased lets containers start only during a lease; see [Store.SetLease].
	Leased bool `json:",omitempty"`
	// Wanted protects the volume from a prune.
	Wanted bool `json:",omitempty"`
	// HandedOver is when data that was put aside had reached another node whole. A mount clears it.
	HandedOver time.Time `json:"HandedOver,omitzero"`
	// IsUnconnected means that data which was put aside differs from a start copy only by the writes of tasks without any
	// connection. A mount clears it.
	IsUnconnected bool `json:",omitempty"`
}

// mayExpire reports whether the data is known to hold no write that somebody relies on and no other volume has.
func (s Stamp) mayExpire() bool { return !s.HandedOver.IsZero() || s.IsUnconnected }

// Settings holds the choices that move with a volume.
type Settings struct {
	Labels map[string]string `json:",omitempty"`
	// Quota is the option "size".
	Quota string `json:",omitempty"`
	// Mark names the preview for which the volume was created, and with which it is deleted. No request can set it.
	Mark string `json:",omitempty"`
}

// Info describes a volume to the code that copies it.
type Info struct {
	Stamp
	Settings
	Name string
	Dir  string
	// External is set if its options mount another file system.
	External bool
	// Users lists the containers that refer to it, running or not.
	Users []string
}

// Aside reports whether the volume holds data that was put aside.
func (i Info) Aside() bool { return isAside(i.Name) }

func isAside(name string) bool { return strings.Contains(name, "@") }

// CopiesDir returns the directory for copies of other nodes' volumes. The store leaves it alone.
func (s *Store) CopiesDir() string { return filepath.Join(s.dir, CopiesDirName) }

// Describe returns a volume, NotFound, or the reason why it cannot be used.
func (s *Store) Describe(name string) (Info, error) {
	e, err := s.find(name)
	if err != nil {
		return Info{}, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.infoLocked(e), e.damage
}

// IsOnlyOfStopped reports whether containers refer to a volume, and none of them has it mounted.
func (s *Store) IsOnlyOfStopped(name string) bool {
	e, err := s.find(name)
	if err != nil {
		return false
	}

	s.mu.Lock()
	hasUsers := len(e.users) > 0
	s.mu.Unlock()

	e.mu.Lock()
	defer e.mu.Unlock()
	return hasUsers && len(e.mountedBy) == 0
}

// Stamped returns the volumes that have a stamp, sorted by name.
func (s *Store) Stamped() []Info {
	s.mu.Lock()
	defer s.mu.Unlock()

	var list []Info
	for _, e := range s.byName {
		if e.Stamp.ID != "" {
			list = append(list, s.infoLocked(e))
		}
	}

	slices.SortFunc(list, func(a, b Info) int { return strings.Compare(a.Name, b.Name) })
	return list
}

func (s *Store) infoLocked(e *entry) Info {
	return Info{
		Stamp:    e.Stamp,
		Name:     e.Name,
		Dir:      s.dataDir(e.Name),
		Settings: Settings{Labels: e.Labels, Quota: e.Options[optionSize], Mark: e.Mark},
		External: e.hasBacking(),
		Users:    slices.Collect(maps.Keys(e.users)),
	}
}

// lockUnchanged returns the locked entry of v, unless it has been removed or stamped since v was described.
func (s *Store) lockUnchanged(v Info) (*entry, error) {
	e, err := s.find(v.Name)
	if err != nil {
		return nil, err
	}

	e.mu.Lock()
	if e.removed || e.damage != nil || e.Stamp != v.Stamp {
		e.mu.Unlock()
		return nil, ledger.Errorf(errdefs.ErrUnavailable, "volume %s has changed meanwhile", v.Name)
	}

	return e, nil
}

// SetStamp replaces the stamp of v.
func (s *Store) SetStamp(v Info, stamp Stamp) error {
	if stamp == v.Stamp {
		return nil
	}

	e, err := s.lockUnchanged(v)
	if err != nil {
		return err
	}
	defer e.mu.Unlock()

	return s.saveStamp(e, stamp)
}

// saveStamp writes the record with a new stamp. e.mu must be held.
func (s *Store) saveStamp(e *entry, stamp Stamp) error {
	rec := e.record
	rec.Stamp = stamp
	if err := recordFormat.Write(filepath.Join(s.volumeDir(e.Name), recordFileName), rec); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	e.Stamp = stamp
	return nil
}

// admit returns an error if the volume's stamp forbids another mount. e.mu must be held.
func (s *Store) admit(e *entry) error {
	switch stamp := e.Stamp; {
	case stamp.Closed:
		return ledger.Errorf(errdefs.ErrUnavailable,
			`volume %s is being moved or restored: "shoal volume ls --swarm" on a manager shows where it is`, e.Name)
	case stamp.Leased && !time.Now().Before(e.leaseEnd):
		return ledger.Errorf(errdefs.ErrUnavailable,
			"volume %s may have been recovered on another node: it can be used once a manager responds", e.Name)
	case stamp.mayExpire():
		stamp.HandedOver, stamp.IsUnconnected = time.Time{}, false
		return s.saveStamp(e, stamp)
	}

	return s.admitDisk(e)
}

// SetLease records when a volume's lease ends; zero means that it needs none. The engine enforces it on the containers
// that are returned, which have the volume mounted.
func (s *Store) SetLease(name string, end time.Time) (containers []string, err error) {
	e, err := s.find(name)
	if err != nil {
		return nil, err
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()

	e.leaseEnd = end
	return slices.Collect(maps.Keys(e.mountedBy)), nil
}

// LeaseEnd returns the time given to [Store.SetLease].
func (s *Store) LeaseEnd(name string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()

	if e := s.byName[name]; e != nil {
		return e.leaseEnd
	}
	return time.Time{}
}

// Pin keeps v from being removed until unpin is called. user is unique, and appears in the error of a removal.
func (s *Store) Pin(v Info, user string) (unpin func(), err error) {
	e, err := s.lockUnchanged(v)
	if err != nil {
		return nil, err
	}
	defer e.mu.Unlock()

	s.mu.Lock()
	defer s.mu.Unlock()

	e.users[user] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(e.users, user)
	}, nil
}

// WatchMounts calls onMount before a container gets the volume, until stop is called. onMount must not block or use the
// store. A volume has only one watcher at a time.
func (s *Store) WatchMounts(name string, onMount func(container string)) (stop func(), err error) {
	e, err := s.find(name)
	if err != nil {
		return nil, err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.onMount != nil {
		return nil, ledger.Errorf(errdefs.ErrConflict, "the mounts of volume %s are watched already", name)
	}

	e.onMount = onMount
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.onMount = nil
	}, nil
}

// WithMounts calls f with the containers that have any of the volumes mounted. Mounts and unmounts wait until it
// returns.
func (s *Store) WithMounts(names []string, f func(containers []string) error) error {
	containers := map[string]bool{}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		e, err := s.find(name)
		if err != nil {
			return err
		}

		e.mu.Lock()
		defer e.mu.Unlock()
		maps.Copy(containers, e.mountedBy)
	}

	return f(slices.Sorted(maps.Keys(containers)))
}

// PutAside renames v, which must not be mounted, to NAME@EPOCH and returns that name. See [Stamp] for handedOver.
func (s *Store) PutAside(v Info, handedOver time.Time) (string, error) {
	e, err := s.lockUnchanged(v)
	if err != nil {
		return "", err
	}
	defer e.mu.Unlock()

	if len(e.mountedBy) > 0 {
		return "", ledger.Errorf(errdefs.ErrConflict, "volume %s is in use - %s",
			e.Name, slices.Sorted(maps.Keys(e.mountedBy)))
	}

	aside := newEntry(e.record.asAside(s.freeAsideName(e.Name, e.Stamp.Epoch)))
	if err := s.moveIn(s.volumeDir(e.Name), aside, e); err != nil {
		return "", err
	}

	// What a user has linked or mounted in place of the data is not Shoal's to delete.
	stamp := Stamp{ID: v.ID, Epoch: v.Epoch}
	if isPlainDir(s.dataDir(aside.Name)) {
		stamp.HandedOver = handedOver
	}

	aside.mu.Lock()
	defer aside.mu.Unlock()
	return aside.Name, s.saveStamp(aside, stamp)
}

// asAside returns the record for the same data after it was put aside.
func (r record) asAside(name string) record {
	r.Name = name
	r.Stamp = Stamp{ID: r.Stamp.ID, Epoch: r.Stamp.Epoch}
	return r
}

func (s *Store) freeAsideName(volume string, epoch uint64) string {
	first := fmt.Sprintf("%.*s@%d", maxNameLen-30, volume, epoch)
	for n, name := 2, first; ; n++ {
		if _, err := os.Lstat(s.volumeDir(name)); err != nil {
			return name
		}

		name = fmt.Sprintf("%s.%d", first, n)
	}
}

func isPlainDir(dir string) bool {
	info, statErr := os.Lstat(dir)
	mounted, err := isMounted(dir)
	return statErr == nil && err == nil && info.IsDir() && !mounted
}

// Install turns dir, whose subdirectory _data is on the disk and has any quota, into a volume. The name must be free.
func (s *Store) Install(dir, name string, settings Settings, stamp Stamp) error {
	if !validName.MatchString(name) {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "%q is not a valid name of a volume", name)
	}
	return s.adoptFolder(dir, newInstalledEntry(name, settings, stamp))
}

// InstallAside is [Store.Install] for a copy of v's files, which gets the name that [Store.PutAside] would give to v.
func (s *Store) InstallAside(dir string, v Info) (string, error) {
	name, settings := s.freeAsideName(v.Name, v.Epoch), Settings{Labels: v.Labels, Mark: v.Mark}
	return name, s.adoptFolder(dir, newInstalledEntry(name, settings, Stamp{ID: v.ID, Epoch: v.Epoch}))
}

func newInstalledEntry(name string, settings Settings, stamp Stamp) *entry {
	e := newEntry(record{
		Name:    name,
		Created: time.Now().UTC(),
		Labels:  settings.Labels,
		Mark:    settings.Mark,
		Stamp:   stamp,
	})
	if settings.Quota != "" {
		e.Options = map[string]string{optionSize: settings.Quota}
	}
	return e
}

func (s *Store) adoptFolder(dir string, e *entry) error {
	err := errors.Join(os.Chmod(dir, 0o701), recordFormat.Write(filepath.Join(dir, recordFileName), e.record))
	if err != nil {
		return err
	}

	return s.moveIn(dir, e, nil)
}

// moveIn renames dir to the directory of the new volume e. from is the locked volume that has had dir, or nil.
func (s *Store) moveIn(dir string, e, from *entry) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	if err := s.addEntry(e); err != nil {
		return err
	}

	err := durable.Rename(dir, s.volumeDir(e.Name))
	if _, statErr := os.Lstat(dir); statErr == nil { // otherwise only the sync can have failed
		e.removed = true
		s.dropEntry(e)
		return err
	}

	if from != nil {
		from.removed = true
		s.dropEntry(from)
		s.report(from.Name, "destroy", map[string]string{"driver": driverName})
	}

	s.report(e.Name, "create", map[string]string{"driver": driverName})
	return err
}

// addEntry takes the name of the new, locked volume e.
func (s *Store) addEntry(e *entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.byName[e.Name] != nil {
		return ledger.Errorf(errdefs.ErrConflict, "there is another volume named %s", e.Name)
	}

	s.byName[e.Name] = e
	return nil
}

// Discard removes data that was put aside, if its stamp allows that. If into is not empty, the files replace that empty
// directory.
func (s *Store) Discard(v Info, into string) error {
	e, err := s.lockUnchanged(v)
	if err != nil {
		return err
	}
	defer e.mu.Unlock()

	if !e.Stamp.mayExpire() || len(e.mountedBy) > 0 {
		return ledger.Errorf(errdefs.ErrConflict, "volume %s may hold writes that no other node has", e.Name)
	}

	if into != "" {
		if err := s.checkNoMount(e.Name); err != nil { // the mount would move into the copy
			return err
		}
		if err := durable.Rename(v.Dir, into); err != nil {
			return err
		}
	}

	return s.removeLocked(e)
}

// spared reports whether a prune must leave the volume alone. Store.mu must be held.
func (e *entry) spared() bool {
	return e.Stamp.Wanted || isAside(e.Name) && e.Stamp.HandedOver.IsZero()
}
