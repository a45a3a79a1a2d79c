package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/release"
)

const (
	unitFile = "/etc/systemd/system/shoal.service"

	// An archive has these templates.
	unitTemplate   = "share/shoal/shoal.service"
	configTemplate = "share/shoal/daemon.json"
)

// installation is one attempt to replace a machine's programs. They keep their paths, because containers remember
// where their shim and init are.
type installation struct {
	*Machine
	request  Request
	prefix   string
	incoming string // directory of the received files
	previous string // directory of hard links to the replaced programs
}

// Install brings the machine to the requested state. If the new daemon does not come up, it restores the one that was
// running. It ignores the cancellation of ctx, so that a lost client never leaves a machine between two versions.
func (m *Machine) Install(ctx context.Context, r Request, file io.Reader) error {
	ctx = context.WithoutCancel(ctx)
	if r.Version == "" {
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()

		if err := m.configure(ctx, r); err != nil {
			return err
		}

		return m.reloadLabels(ctx, r.Labels)
	}

	prefix := m.path(packagePrefix)
	if m.format() == release.Archive {
		prefix = m.path(archivePrefix)
	}

	in := installation{
		Machine:  m,
		request:  r,
		prefix:   prefix,
		incoming: filepath.Join(prefix, ".shoal-incoming"),
		previous: filepath.Join(prefix, ".shoal-previous"),
	}
	defer in.removeWorkDirs()

	return in.apply(ctx, file)
}

func (m *Machine) configure(ctx context.Context, r Request) error {
	if err := m.grantAccess(ctx); err != nil {
		return err
	}

	return m.setLabels(r.Labels)
}

func (in *installation) removeWorkDirs() error {
	return errors.Join(os.RemoveAll(in.incoming), os.RemoveAll(in.previous))
}

func (in *installation) apply(ctx context.Context, file io.Reader) error {
	ctx, cancel := context.WithTimeout(ctx, InstallTimeout+in.request.Timeout)
	defer cancel()

	prepare, activate := in.preparePackage, in.activatePackage
	if in.format() == release.Archive {
		prepare, activate = in.prepareArchive, in.activateArchive
	}

	if err := in.removeWorkDirs(); err != nil { // left by a power cut
		return err
	}
	if err := prepare(ctx, file); err != nil {
		return err
	}
	if err := in.configure(ctx, in.request); err != nil {
		return err
	}
	if err := linkPrograms(filepath.Join(in.prefix, "bin"), in.previous); err != nil {
		return err
	}

	old, _ := in.daemonInfo(ctx) // zero if none is running
	began := time.Now()
	if err := activate(ctx); err != nil {
		err = fmt.Errorf("version %s did not come up\n%w", in.request.Version, in.withJournal(ctx, began, err))
		return errors.Join(err, in.rollBack(context.WithoutCancel(ctx), old.ServerVersion))
	}
	if in.format() != release.Archive {
		return nil
	}

	return in.installSharedFiles(ctx)
}

// replacePrograms installs the programs in dir. After a power cut, each is whole: old or new.
func (in *installation) replacePrograms(dir string) error {
	return moveFiles(dir, filepath.Join(in.prefix, "bin"), durable.Rename)
}

// rollBack restores the previous programs, which have this version. Its result, never nil, describes the outcome.
func (in *installation) rollBack(ctx context.Context, version string) error {
	if version == "" {
		return errors.New("its files stay installed; see: journalctl -u shoal")
	}

	err := in.replacePrograms(in.previous)
	if err == nil {
		err = in.startDaemon(ctx, "restart", Request{
			Version:   version,
			Timeout:   max(in.request.Timeout, time.Minute),
			UnlockKey: in.request.UnlockKey,
		})
	}

	switch {
	case err != nil:
		return fmt.Errorf("going back to %s failed too: %w\nsee: journalctl -u shoal", version, err)
	case in.format() != release.Archive:
		return fmt.Errorf("version %s is running again, though the package manager may list the new one", version)
	}

	return fmt.Errorf("version %s is running again", version)
}

// prepareArchive does everything that does not affect an installed version.
func (in *installation) prepareArchive(ctx context.Context, file io.Reader) error {
	if err := unpackArchive(file, in.incoming); err != nil {
		return fmt.Errorf("unpacking the archive: %w", err)
	}
	if err := in.installPrerequisites(ctx); err != nil {
		return err
	}
	if !in.hasProgram("shoald") && !in.hasProgram("restic") {
		_ = in.installPackages(ctx, "restic") // optional: not every distribution has it
	}
	if _, err := in.run(ctx, filepath.Join(in.incoming, "bin/shoald"), "--validate"); err != nil {
		return fmt.Errorf("version %s would not start, so it was not installed\n%w", in.request.Version, err)
	}

	for template, path := range map[string]string{configTemplate: configFile, unitTemplate: unitFile} {
		if in.exists(path) {
			continue
		}
		if err := in.copyTemplate(template, path); err != nil {
			return err
		}
	}

	return nil
}

func (in *installation) copyTemplate(template, path string) error {
	data, err := os.ReadFile(filepath.Join(in.incoming, template))
	if err != nil {
		return err
	}

	return replaceFile(in.path(path), data)
}

func (in *installation) activateArchive(ctx context.Context) error {
	if err := in.replacePrograms(filepath.Join(in.incoming, "bin")); err != nil {
		return err
	}
	if in.hasProgram("restorecon") { // a moved file keeps the SELinux label of its first directory
		_, _ = in.run(ctx, "restorecon", "-R", filepath.Join(in.prefix, "bin"))
	}
	if _, err := in.run(ctx, "systemctl", "enable", "shoal"); err != nil { // also loads the unit
		return err
	}

	return in.startDaemon(ctx, "restart", in.request)
}

// installSharedFiles installs manuals, completions and templates. It updates the unit only if that is known to be
// unedited.
func (in *installation) installSharedFiles(ctx context.Context) error {
	unit, _ := os.ReadFile(in.path(unitFile))
	shipped, err := os.ReadFile(filepath.Join(in.prefix, unitTemplate))
	if err == nil && bytes.Equal(unit, shipped) {
		if err := in.copyTemplate(unitTemplate, unitFile); err != nil {
			return err
		}
		if _, err := in.run(ctx, "systemctl", "daemon-reload"); err != nil {
			return err
		}
	}

	return moveFiles(in.incoming, in.prefix, os.Rename)
}

func (in *installation) packageFile() string {
	return filepath.Join(in.incoming, "shoal."+string(in.format()))
}

func (in *installation) preparePackage(_ context.Context, file io.Reader) error {
	if err := createFile(in.packageFile(), 0o644, io.LimitReader(file, maxReleaseSize)); err != nil {
		return fmt.Errorf("receiving the package: %w", err)
	}

	return nil
}

func (in *installation) activatePackage(ctx context.Context) error {
	command := []string{"dpkg", "--install", in.packageFile()}
	if in.format() == release.RPM {
		command = []string{"rpm", "--upgrade", "--oldpackage", "--replacepkgs", in.packageFile()}
	}

	// The package restarts the daemon, and would wait a quarter of an hour for one that hangs.
	watchdog := time.AfterFunc(in.request.Timeout, func() { _, _ = in.run(ctx, "systemctl", "stop", "shoal") })
	_, err := in.run(ctx, command...)
	watchdog.Stop()
	if err != nil {
		return err
	}

	return in.startDaemon(ctx, "start", in.request)
}
