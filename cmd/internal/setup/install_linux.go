package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/monitor/doctor"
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
	trials   trials
}

// Install brings the machine to the requested state. It changes nothing if the new version's rules do not load. If the
// new daemon does not come up, or runs no container where the old one did, it restores the old one. It ignores the
// cancellation of ctx, so that a lost client never leaves a machine between two versions.
func (m *Machine) Install(ctx context.Context, r Request, file io.Reader) error {
	ctx = context.WithoutCancel(ctx)
	m.warnings = nil
	if err := m.applyRequest(ctx, r, file); err != nil {
		return err
	}

	return m.awaitDockerSocket(ctx, r)
}

func (m *Machine) applyRequest(ctx context.Context, r Request, file io.Reader) error {
	prefix := m.path(packagePrefix)
	if m.format() == release.Archive {
		prefix = m.path(m.ArchivePrefix())
	}

	if r.Version == "" {
		return m.reconfigure(ctx, r, filepath.Join(prefix, "bin"))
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

// reconfigure changes the settings of the installation whose programs are in dir. Outside a swarm it first repeats the
// checks, whose failure may have ended the run that installed it.
func (m *Machine) reconfigure(ctx context.Context, r Request, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	info, err := m.daemonInfo(ctx)
	isBare := err == nil && !isMember(info)
	if isBare {
		t := m.startTrials(ctx, dir)
		if err := m.judge(append(m.checkRules(ctx, t), m.checkContainer(ctx, t)...), r.Force); err != nil {
			return err
		}
		m.checkBuild(ctx, t)
	}

	if err := m.configure(ctx, r); err != nil {
		return err
	}

	switch {
	case len(r.Settings) == 0:
		return m.reloadLabels(ctx, r.Labels)
	case isBare:
		r.Version = info.ServerVersion
		return m.startDaemon(ctx, "restart", r)
	}

	_, err = m.run(ctx, "systemctl", "reload", "shoal")
	return err
}

// isMember reports whether a daemon is in a swarm. A locked manager does not know its ID.
func isMember(info system.Info) bool {
	return info.Swarm.NodeID != "" || info.Swarm.LocalNodeState == swarm.LocalNodeStateLocked
}

func (m *Machine) configure(ctx context.Context, r Request) error {
	if err := m.grantAccess(ctx); err != nil {
		return err
	}

	return m.mergeConfig(r.Labels, r.Settings)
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

	err := prepare(ctx, file)
	if errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("the disk is full: make room in %s\n%w", in.prefix, err)
	}
	if err != nil {
		return err
	}
	if err := in.configure(ctx, in.request); err != nil {
		return err
	}

	in.prepareSELinux(ctx)
	if err := linkPrograms(filepath.Join(in.prefix, "bin"), in.previous); err != nil {
		return err
	}

	return in.switchVersion(ctx, activate)
}

// switchVersion activates the new version, and keeps it unless it does worse than the one that was running.
func (in *installation) switchVersion(ctx context.Context, activate func(context.Context) error) error {
	old, _ := in.daemonInfo(ctx) // zero if none is running
	ranContainers := old.ServerVersion != "" && !hasFailure(in.checkContainer(ctx, in.trials))
	undo := func(format string, cause error) error {
		err := fmt.Errorf(format, in.request.Version, cause)
		return errors.Join(err, in.rollBack(context.WithoutCancel(ctx), old.ServerVersion))
	}

	began := time.Now()
	if err := activate(ctx); err != nil {
		return undo("version %s did not come up\n%w", in.withJournal(ctx, began, err))
	}

	// An upgrade goes on where containers failed before. Only a machine that has yet to join a swarm is stopped.
	const noContainer = "version %s cannot run a container\n%w"
	current, _ := in.daemonInfo(ctx) // it has just answered
	tolerate := in.request.Force || !ranContainers && isMember(current)
	failure := in.judge(in.checkContainer(ctx, in.trials), tolerate)
	if failure != nil && ranContainers {
		return undo(noContainer, failure)
	}

	if in.format() == release.Archive {
		if err := in.installSharedFiles(ctx); err != nil {
			return err
		}
	}
	if failure != nil {
		return fmt.Errorf(noContainer, in.request.Version, failure)
	}

	if !isMember(current) { // an upgrade does not take memory from running services for a build
		in.checkBuild(ctx, in.trials)
	}
	in.checkHostPrograms(ctx, filepath.Join(in.prefix, "bin"))
	return nil
}

// admit tries the kernel with the received programs, and then installs what they need of the distribution.
func (in *installation) admit(ctx context.Context) error {
	in.trials = in.startTrials(ctx, in.incomingPrograms())
	if err := in.judge(in.checkRules(ctx, in.trials), in.request.Force); err != nil {
		return fmt.Errorf("version %s did not pass its self-test here, so it was not installed\n%w",
			in.request.Version, err)
	}

	if in.carries(release.Runc) {
		return nil
	}
	return in.ensureRunc(ctx)
}

func (in *installation) incomingPrograms() string { return filepath.Join(in.incoming, "bin") }

func (in *installation) carries(program release.Carried) bool {
	_, isCarried := program.FindIn(in.incomingPrograms())
	return isCarried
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
	if err := in.adaptUnit(); err != nil {
		return err
	}
	if err := in.admit(ctx); err != nil {
		return err
	}
	if !in.carries(release.Restic) && !in.hasProgram("shoald") && !in.hasProgram("restic") {
		_ = in.installPackages(ctx, "restic") // optional: not every distribution has it
	}
	if _, err := in.run(ctx, filepath.Join(in.incomingPrograms(), "shoald"), "--validate"); err != nil {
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
	if err := in.replacePrograms(in.incomingPrograms()); err != nil {
		return err
	}

	_ = in.relabelPrograms(ctx) // `shoal doctor` reports a daemon without its label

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

func (in *installation) preparePackage(ctx context.Context, file io.Reader) error {
	if err := in.receivePackage(file); err != nil {
		return fmt.Errorf("receiving the package: %w", err)
	}

	if _, err := os.Stat(in.incomingPrograms()); err == nil { // the package was made from an archive
		return in.admit(ctx)
	}

	err := extractPrograms(ctx, in.packageFile(), in.format(), in.incomingPrograms(),
		"shoald", "shoal-init", release.Runc.FileName())
	if err != nil { // the package manager will judge the file, and the way back remains
		return in.judge([]doctor.Finding{{
			Check: doctor.CheckRules + ", " + doctor.CheckContainer,
			Found: "not tried, since the package cannot be unpacked: " + err.Error(),
		}}, true)
	}

	return in.admit(ctx)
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
