package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/monitor/doctor"
)

const (
	lockFile = "/run/shoal-setup.lock"

	// systemPath is searched for programs. sudo and sshd leave out some of its directories.
	systemPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin"

	// minFreeSpace is the room for an unpacked release beside the installed one, in bytes.
	minFreeSpace = 200e6
	// lockTimeout exceeds the time in which a machine notices that its client has vanished.
	lockTimeout = 2 * time.Minute
	// daemonTimeout limits one request to the daemon.
	daemonTimeout = time.Minute
	// maxOutputLines is how much of a failed command's output an error quotes.
	maxOutputLines = 5
)

// Machine is the host that this process runs on. Its methods need root and must not be called concurrently.
type Machine struct {
	root         string
	user         string // is given access to the daemon, unless empty
	confirmed    <-chan os.Signal
	run          func(ctx context.Context, args ...string) (string, error)
	examine      func(context.Context, doctor.Facts) *doctor.Report
	tryContainer func(context.Context, doctor.ContainerTrial) []doctor.Finding
	tryBuild     func(context.Context, doctor.ContainerTrial) []doctor.Finding
	lock         *os.File
	warnings     []doctor.Finding
}

// ThisMachine returns the real machine, and sets the process's PATH to the system's. confirmed receives
// [ConfirmSignal]; it may be nil if no request awaits that.
func ThisMachine(confirmed <-chan os.Signal) *Machine {
	os.Setenv("PATH", systemPath)
	return &Machine{
		root:         "/",
		user:         os.Getenv("SUDO_USER"),
		confirmed:    confirmed,
		run:          runCommand,
		examine:      doctor.ThisHost().Examine,
		tryContainer: doctor.ThisHost().TryContainer,
		tryBuild:     doctor.TryBuild,
	}
}

// runCommand returns a command's output. An error ends with the last lines of it.
func runCommand(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", "SYSTEMD_IGNORE_CHROOT=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // out of reach of Ctrl-C
	cmd.WaitDelay = 5 * time.Second

	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err == nil {
		return text, nil
	}

	lines := strings.Split(text, "\n")
	tail := strings.Join(lines[max(0, len(lines)-maxOutputLines):], "\n")
	return "", fmt.Errorf("%s: %s", strings.Join(args, " "), cmp.Or(tail, cmp.Or(context.Cause(ctx), err).Error()))
}

func (m *Machine) path(elem ...string) string { return filepath.Join(m.root, filepath.Join(elem...)) }

func (m *Machine) exists(elem ...string) bool {
	_, err := os.Stat(m.path(elem...))
	return err == nil
}

// hasProgram does not count the link from runc to shoal-runc, which a daemon up to 0.7.0 may have made.
func (m *Machine) hasProgram(name string) bool {
	return slices.ContainsFunc(filepath.SplitList(systemPath), func(dir string) bool {
		target, _ := os.Readlink(m.path(dir, name)) // most are no links
		return m.exists(dir, name) && filepath.Base(target) != release.Runc.FileName()
	})
}

// Lock waits until no other process is setting the machine up, and holds the lock until this one exits. It fails at
// once if the holder has the same owner, which would wait for itself.
func (m *Machine) Lock(ctx context.Context, owner string) error {
	f, err := os.OpenFile(m.path(lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}

	m.lock = f
	if holder, _ := io.ReadAll(f); string(holder) == owner {
		return errors.New("this machine is in the list twice, under two names")
	}

	err = Poll(ctx, lockTimeout, func(context.Context) error {
		if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
			return errors.New("another shoal up, setup or upgrade is still working on this machine")
		}

		return nil
	})
	if err != nil {
		return err
	}

	return os.WriteFile(f.Name(), []byte(owner), 0o600)
}

// Inspect returns the machine's facts and changes nothing. port is the TCP port that it would use as a manager.
func (m *Machine) Inspect(ctx context.Context, port uint16) (Facts, error) {
	cfg, err := m.readConfig()
	if err != nil {
		return Facts{}, err
	}

	facts := Facts{System: m.system().String(), Format: m.format(), Docker: m.findDockerNode(ctx)}
	facts.ServesAsDocker, facts.SocketObstacle = m.servesAsDocker(cfg), m.findSocketObstacle(ctx, cfg)
	facts.Addrs = listAddrs()
	addFailure := func(check, found, remedy string) {
		facts.Problems = append(facts.Problems, doctor.Finding{
			Check:  check,
			Level:  doctor.Failure,
			Found:  found,
			Remedy: remedy,
		})
	}

	if info, err := m.daemonInfo(ctx); err == nil {
		facts.Version, facts.NodeID = info.ServerVersion, info.Swarm.NodeID
	} else if m.exists(cfg.DataRoot, "swarm", "state.json") {
		facts.Dormant = !m.hasProgram("shoald")
		if !facts.Dormant {
			addFailure(CheckDaemon, "the machine is in a swarm, but shoald is not running", "systemctl start shoal")
		}
	}
	if facts.NodeID != "" {
		return facts, nil // only its daemon knows the swarm's ports; see `shoal doctor`
	}

	if !m.exists("/run/systemd/system") {
		addFailure("systemd", "not running; install shoald for this machine's init system by hand", "")
	}

	prefix := m.ArchivePrefix()
	if d, err := doctor.DiskUsage(m.path(prefix)); err == nil && d.Free < minFreeSpace {
		found := fmt.Sprintf("%s has %d MB free, and Shoal needs %.0f", prefix, d.Free/1e6, minFreeSpace/1e6)
		addFailure("disk", found, "df -h "+prefix)
	}

	expected := doctor.DefaultFacts()
	expected.Port, expected.DataRoot, expected.FullPercent = port, cfg.DataRoot, cfg.DiskFull
	expected.WillManageFirewall = cfg.Firewall != nil && *cfg.Firewall != ""
	if facts.Docker != nil {
		expected.EncryptedPort = PortBesideDocker
		expected.WillManageFirewall = cfg.Firewall == nil || *cfg.Firewall != ""
	}

	expected.EncryptedPort = cmp.Or(cfg.EncryptedPort, expected.EncryptedPort)
	facts.EncryptedPort = expected.EncryptedPort
	for _, f := range m.examine(ctx, expected).Findings {
		dependsOnRelease := f.Check == doctor.CheckRunc || f.Check == doctor.CheckRestic // see checkHostPrograms
		if f.Level == doctor.OK || dependsOnRelease {
			continue
		}

		if f.Check == doctor.CheckFirewall { // it can be opened afterwards
			f.Level = doctor.Warning
		}
		if f.Check == "disk" && facts.Version == "" { // there is no daemon that could prune
			f.Remedy = "df -h"
		}

		facts.Problems = append(facts.Problems, f)
	}

	return facts, nil
}

// HasDaemon reports whether shoald is installed, or kept by a removed package.
func (m *Machine) HasDaemon() bool { return m.hasProgram("shoald") || m.exists(purgeProgram) }

// IsLocked reports whether the daemon is a manager that waits for its unlock key.
func (m *Machine) IsLocked(ctx context.Context) bool {
	info, err := m.daemonInfo(ctx)
	return err == nil && info.Swarm.LocalNodeState == swarm.LocalNodeStateLocked
}

// format returns the kind of file that replaces the machine's installation.
func (m *Machine) format() release.Format {
	switch {
	case !m.exists(packagePrefix, "bin/shoald"):
		return release.Archive
	case m.exists("/etc/debian_version"):
		return release.Deb
	}

	return release.RPM
}

func (m *Machine) system() doctor.System { return doctor.ReadSystem(os.DirFS(m.root)) }

// DialDaemon connects to shoald, whatever the last two arguments.
func (m *Machine) DialDaemon(ctx context.Context, _, _ string) (net.Conn, error) {
	cfg, err := m.readConfig()
	if err != nil {
		return nil, err
	}

	return new(net.Dialer).DialContext(ctx, "unix", m.path(cfg.socket()))
}

func (m *Machine) daemonInfo(ctx context.Context) (system.Info, error) {
	ctx, cancel := context.WithTimeout(ctx, daemonTimeout)
	defer cancel()

	return readInfo(ctx, m.DialDaemon)
}

// readInfo asks the Engine API that dial leads to about itself.
func readInfo(ctx context.Context, dial func(context.Context, string, string) (net.Conn, error)) (system.Info, error) {
	api, err := client.New(client.WithDialContext(dial))
	if err != nil {
		return system.Info{}, err
	}
	defer api.Close()

	result, err := api.Info(ctx, client.InfoOptions{})
	return result.Info, err
}
