package shims

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"

	"shoal.dev/shoal/internal/lib/release"
)

// A shim keeps the runtime with which it created a container. One of a daemon without shoal-runc looks for "runc" in
// its PATH at every exec, update and deletion, and cannot be told otherwise. So if the host's runc is uninstalled under
// such containers, a link of that name beside shoal-runc stands in for it until the last of them is gone.

// provideRunc creates the link if the shim of t would find no runc.
func (m *Manager) provideRunc(t *task) {
	if !t.usesHostRunc || m.cfg.CarriedRunc == "" {
		return
	}

	m.standInMu.Lock()
	defer m.standInMu.Unlock()

	if _, err := exec.LookPath(string(release.Runc)); err == nil {
		return
	}

	switch err := os.Symlink(release.Runc.FileName(), m.cfg.standInPath()); {
	case err == nil:
		m.cfg.Log.Info("runc is gone, so a link to shoal-runc serves its containers", "link", m.cfg.standInPath())
	case !errors.Is(err, fs.ErrExist):
		m.cfg.Log.Warn("a container needs runc: install it again", "container", t.bundle.id, "error", err)
	}
}

// withdrawRunc removes the link unless a task may need it.
func (m *Manager) withdrawRunc() {
	if m.cfg.CarriedRunc == "" {
		return
	}

	m.standInMu.Lock()
	defer m.standInMu.Unlock()

	for _, t := range m.tasks.Range {
		if t.(*task).usesHostRunc {
			return
		}
	}

	if target, _ := os.Readlink(m.cfg.standInPath()); target == release.Runc.FileName() {
		_ = os.Remove(m.cfg.standInPath()) // or else the next daemon does
	}
}

func (c *Config) standInPath() string {
	return filepath.Join(filepath.Dir(c.CarriedRunc), string(release.Runc))
}
