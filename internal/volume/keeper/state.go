package keeper

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// The files in the directory of a [volumeState].
const (
	copyDirName    = "copy"
	restoreDirName = "restore"
	asideDirName   = "aside"
	indexesDirName = "indexes" // one directory for each node that pulls from this one
	notesFileName  = "notes.json"
	notesFormat    = durable.Format(1)
)

// notes holds what a node must remember of a volume even when it has none of its data.
type notes struct {
	// Held is the last epoch in which the node was the home, and Left the last whose data it has put aside.
	Held uint64 `json:",omitempty"`
	Left uint64 `json:",omitempty"`
	// LeftFor is the node that was the home when the data was put aside.
	LeftFor string `json:",omitempty"`
	// Adopted is an epoch that begins with the volume that the node has under the name, and not with its copy.
	Adopted uint64 `json:",omitempty"`
	// DiskNoted means that the engine has been told which directory holds the data. Version 0.2.0 did not do that.
	DiskNoted bool `json:",omitempty"`
	// Settings are those of the home's volume.
	volume.Settings
}

// volumeState is what a node has of one volume besides the engine's volume itself. It outlasts assignments, for as
// long as the node has a part in the volume.
type volumeState struct {
	keeper *Keeper
	id     string
	name   string
	dir    string
	log    *slog.Logger

	notesMu sync.Mutex

	copyMu semaphore
	copy   *treecopy.Copy // nil until it is opened; see lockCopy

	carryMu semaphore // held while a checkpoint is fetched

	sizeMu      semaphore
	size        int64 // of the home's data, as last measured
	sizeExpires time.Time

	received  atomic.Int64 // bytes, since the last move began
	reserved  atomic.Int64 // bytes that are still to be written; see reserveRoom
	files     atomic.Int64 // in the data that is copied, or 0 if that is on another node; see measureSource
	lastPause atomic.Int64 // nanoseconds that the latest frozen pass for the node's copy took, which bounds its pause
	lastExec  string       // the latest command before a backup

	// settingsUnread means that the latest restore could not read the backup's labels and quota.
	settingsUnread atomic.Bool

	// keepUntil holds the uptime at which each handed-over or unvisited volume may go, by name. Only [oldData] uses it.
	keepUntil map[string]time.Duration

	// hadNoConnection means that the latest restore of a checkpoint is to replace only the writes of tasks without a
	// connection. It goes into the stamp of that data, unless a restart comes first.
	hadNoConnection atomic.Bool

	// Keeper.mu guards the rest.
	assignment *assignment // the latest, which may be canceled
	report     cluster.VolumeReport
	turns      map[string]*pullerTurn // by node ID
}

func newVolumeState(k *Keeper, record protocol.Volume) *volumeState {
	return &volumeState{
		keeper: k,
		id:     record.ID,
		name:   record.Name,
		dir:    filepath.Join(k.store.CopiesDir(), record.ID),
		log:    k.cfg.Log.With("volume", record.Name),
		copyMu: make(semaphore, 1),
		sizeMu: make(semaphore, 1),
		report: record.Reports[k.cfg.NodeID],

		carryMu:   make(semaphore, 1),
		turns:     map[string]*pullerTurn{},
		keepUntil: map[string]time.Duration{},
	}
}

// stateIn returns a state for a further copy of the volume, in a folder of this state.
func (s *volumeState) stateIn(path ...string) *volumeState {
	return &volumeState{
		keeper: s.keeper,
		id:     s.id,
		name:   s.name,
		dir:    filepath.Join(s.dir, filepath.Join(path...)),
		log:    s.log,
		copyMu: make(semaphore, 1),
	}
}

func (s *volumeState) readNotes() (n notes, err error) {
	err = notesFormat.Read(filepath.Join(s.dir, notesFileName), &n)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return n, fmt.Errorf("%w; the file holds no data and can be removed", err)
	}
	return n, nil
}

// updateNotes writes the notes if change reports that it has changed them.
func (s *volumeState) updateNotes(change func(*notes) bool) error {
	s.notesMu.Lock()
	defer s.notesMu.Unlock()

	n, err := s.readNotes()
	if err != nil || !change(&n) {
		return err
	}
	if err := durable.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}

	return notesFormat.Write(filepath.Join(s.dir, notesFileName), n)
}

// saveSettings notes the labels and the quota that the copy gets if it becomes the volume.
func (s *volumeState) saveSettings(settings volume.Settings) error {
	return s.updateNotes(func(n *notes) bool {
		changed := !maps.Equal(n.Labels, settings.Labels) || n.Quota != settings.Quota || n.Mark != settings.Mark
		n.Settings = settings
		return changed
	})
}

// prepareQuota lets the volume's quota, if it has one, apply to dir once that becomes its data.
func (s *volumeState) prepareQuota(dir string) error {
	n, err := s.readNotes()
	if err != nil || n.Quota == "" {
		return err
	}
	return volume.PrepareQuota(dir)
}

// lockCopy opens the node's copy for one user at a time, who must call unlockCopy.
func (s *volumeState) lockCopy(ctx context.Context) (err error) {
	if err := s.copyMu.lock(ctx); err != nil {
		return err
	}

	if s.copy == nil {
		err = s.openCopy()
	}
	if err != nil {
		s.copyMu.unlock()
	}
	return err
}

// openCopy opens the locked copy, or creates an empty one.
func (s *volumeState) openCopy() error {
	opened, err := treecopy.OpenCopy(s.copyDir())
	switch {
	case isFull(err):
		return fmt.Errorf("no room for a copy of the volume: %w", err)
	case err != nil:
		return fmt.Errorf("cannot open a copy of the volume, which is made again if you remove %s: %w", s.copyDir(), err)
	}

	s.copy, opened.Room = opened, s.room
	return nil
}

// unlockCopy also reports the version that the copy has now. The home reports none: its copy serves only a backup or
// a restore.
func (s *volumeState) unlockCopy(o orders) {
	defer s.copyMu.unlock()
	s.releaseRoom()

	var v treecopy.Version
	if s.copy != nil && s.copy.Version != nil && !o.isHome() {
		v = *s.copy.Version
	}

	s.updateReport(func(report *cluster.VolumeReport) {
		report.CopyEpoch, report.CopiedAt = v.Epoch, v.At
		if !o.isHome() {
			report.Size = v.Size
		}
	})
}

// abortPasses drops what was not committed. A first copy stays to be resumed, unless it fills the disk. The copy
// must be locked.
func (s *volumeState) abortPasses(cause error) error {
	if s.copy.Version == nil && isFull(cause) {
		return s.removeCopy()
	}
	return s.copy.Rollback()
}

// ListCopies returns the IDs of the volumes that have a copy in the engine's directory for them. It needs no keeper.
func ListCopies(dir string) (ids []string) {
	entries, _ := os.ReadDir(dir) // most machines have none
	for _, e := range entries {
		if files, _ := fs.Glob(os.DirFS(filepath.Join(dir, e.Name(), copyDirName)), "*/*"); len(files) > 0 {
			ids = append(ids, e.Name())
		}
	}
	return ids
}
