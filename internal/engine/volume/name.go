package volume

import (
	"path/filepath"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
)

// Name gives an anonymous volume a name and labels; see engine.Volumes.
func (s *Store) Name(anonymous, name string, labels map[string]string) error {
	if !validName.MatchString(name) {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "%q is not a valid name of a volume", name)
	}
	if _, err := s.find(name); err == nil {
		return ledger.Errorf(errdefs.ErrAlreadyExists, "there is another volume named %s", name)
	}

	e, err := s.find(anonymous)
	if err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	switch _, isAnonymous := e.Labels[labelAnonymous]; {
	case e.removed || !isAnonymous:
		return ledger.Errorf(errdefs.ErrNotFound, "there is no anonymous volume %s", anonymous)
	case len(e.mountedBy) > 0:
		return ledger.Errorf(errdefs.ErrConflict, "volume %s is in use", anonymous)
	case s.dir == "":
		return ledger.Errorf(errdefs.ErrNotFound, "volume %s has no data", anonymous)
	}

	// If the power fails between these two, finishNaming does the second.
	named := e.record
	named.Name, named.Labels, named.WasNamed = name, labels, anonymous
	if err := recordFormat.Write(filepath.Join(s.volumeDir(anonymous), recordFileName), named); err != nil {
		return err
	}
	return s.moveIn(s.volumeDir(anonymous), newEntry(named), e)
}

// finishNaming completes an interrupted [Store.Name], while the store is opened.
func (s *Store) finishNaming(rec record) error {
	if err := durable.Rename(s.volumeDir(rec.WasNamed), s.volumeDir(rec.Name)); err != nil {
		return err
	}

	s.byName[rec.Name] = newEntry(rec)
	return nil
}
