package volume

import (
	"context"
	"path/filepath"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/onefs"
)

// CreateMarked creates a volume with a [Settings.Mark]. It leaves one that exists as it is.
func (s *Store) CreateMarked(ctx context.Context, name string, labels map[string]string, mark string) error {
	_, err := s.getOrCreate(ctx, volume.CreateRequest{Name: name, Labels: labels}, "", mark)
	return err
}

// Marked returns the volumes that have a mark.
func (s *Store) Marked() (list []Info) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, e := range s.byName {
		if e.Mark != "" {
			list = append(list, s.infoLocked(e))
		}
	}
	return list
}

// RemoveMarked deletes v if it is still there with its mark, and the notes on it. Stopped containers may refer to it.
func (s *Store) RemoveMarked(v Info) error {
	e, _ := s.find(v.Name)
	if e == nil {
		return nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	switch {
	case e.removed || e.Mark == "" || e.Mark != v.Mark:
		return nil
	case len(e.mountedBy) > 0:
		return ledger.Errorf(errdefs.ErrConflict, "volume %s of an ended preview is still in use", e.Name)
	}

	if err := s.removeLocked(e); err != nil || s.dir == "" || e.Stamp.ID == "" {
		return err
	}
	return onefs.RemoveAll(filepath.Join(s.CopiesDir(), e.Stamp.ID))
}
