package setup

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// fakeMachine is a directory with a daemon whose program is a file that holds its version. The version "crashes" does
// not start, "hangs" never reports that it has, and "invalid" rejects the configuration. "old" cannot try
// the kernel.
type fakeMachine struct {
	*Machine
	t            *testing.T
	running      atomic.Value // the version, or ""
	commands     []string
	findings     []doctor.Finding
	onRestart    func()
	kernel       doctor.KernelTrial
	noContainers []string // the versions that run none
	cannotBuild  bool
	nodeID       string
}

func newFakeMachine(t *testing.T) *fakeMachine {
	t.Chdir(t.TempDir()) // keeps the socket's path short
	m := &fakeMachine{t: t, onRestart: func() {}}
	m.running.Store("")
	m.Machine = &Machine{root: ".", run: m.runCommand}
	m.examine, m.tryContainer, m.tryBuild = m.examineFake, m.tryFakeContainer, m.tryFakeBuild
	for _, name := range []string{"/usr/sbin/runc", "/usr/sbin/nft", "/run/systemd/system/x"} {
		m.write(name, "")
	}

	l, err := net.Listen("unix", m.path("/run/shoal.sock"))
	check(t, err)
	t.Cleanup(func() { l.Close() })
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if m.running.Load() == "" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}

		json.NewEncoder(w).Encode(map[string]any{
			"ServerVersion": m.running.Load(),
			"Swarm":         map[string]string{"NodeID": m.nodeID},
		})
	}))
	return m
}

func (m *fakeMachine) runCommand(ctx context.Context, args ...string) (string, error) {
	line := strings.Join(args, " ")
	m.commands = append(m.commands, line)
	switch last := args[len(args)-1]; {
	case last == "--validate" && m.read(args[0]) == "invalid":
		return "", errors.New("unknown key")
	case last == doctor.KernelTrialArg && m.read(args[0]) == "mute":
		return "", errors.New("signal: killed")
	case last == doctor.KernelTrialArg:
		output, err := json.Marshal(m.kernel)
		return string(output), err
	case args[0] == "dpkg", args[0] == "rpm":
		m.write("/usr/bin/shoald", m.read(last))
	case args[0] == "dnf":
		m.write("/usr/bin/"+last, "")
	case args[0] == "journalctl":
		return "its last words", nil
	case strings.HasSuffix(line, "start shoal"):
		m.running.Store("")
		m.onRestart()
		switch version := m.read("/usr/bin/shoald") + m.read("/usr/local/bin/shoald"); version {
		case "crashes":
			return "", errors.New("job failed")
		case "hangs":
			<-ctx.Done()
			return "", context.Cause(ctx)
		default:
			m.running.Store(version)
		}
	}

	return "", nil
}

func (m *fakeMachine) write(name, text string) { check(m.t, replaceFile(m.path(name), []byte(text))) }

func (m *fakeMachine) read(name string) string {
	data, _ := os.ReadFile(m.path(name))
	return string(data)
}

func (m *fakeMachine) install(version string) error {
	return m.Install(m.t.Context(), Request{Version: version, Timeout: time.Minute},
		bytes.NewReader(newArchive(m.t, version)))
}

// wantVersion checks that version is installed and running, and that nothing else is left.
func (m *fakeMachine) wantVersion(version string) {
	m.t.Helper()
	if got := m.running.Load(); got != version {
		m.t.Errorf("%q is running, want %q", got, version)
	}

	for _, name := range []string{"bin/shoal", "bin/shoald", "bin/containerd-shim-shoal-v1", unitTemplate} {
		if got := m.read("/usr/local/" + name); got != version {
			m.t.Errorf("%s is %q, want %q", name, got, version)
		}
	}

	if left, _ := filepath.Glob(m.path("/usr/local/.shoal*")); len(left) > 0 {
		m.t.Errorf("left behind: %q", left)
	}
}

func newArchive(t *testing.T, version string, extra ...string) []byte {
	var out bytes.Buffer
	compressor, err := zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<16))
	check(t, err)

	archive := tar.NewWriter(compressor)
	for _, name := range append(extra, "bin/shoal", "bin/shoald",
		"bin/containerd-shim-shoal-v1", unitTemplate, configTemplate) {
		content := version
		if name == configTemplate {
			content = "{}"
		}

		check(t, archive.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}))
		io.WriteString(archive, content)
	}

	check(t, errors.Join(archive.Close(), compressor.Close()))
	return out.Bytes()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestUpgradeKeepsAnEditedUnit(t *testing.T) {
	m := newFakeMachine(t)
	check(t, m.install("1"))
	check(t, m.install("2"))
	if got := m.read(unitFile); got != "2" {
		t.Errorf("the unedited unit is %q", got)
	}

	m.write(unitFile, "edited")
	check(t, m.install("3"))
	m.wantVersion("3")
	if got := m.read(unitFile); got != "edited" {
		t.Errorf("the edited unit is %q", got)
	}
}

func TestFailedUpgradeLeavesTheOldVersion(t *testing.T) {
	whole := newArchive(t, "2")
	tests := map[string]struct {
		file []byte
		want string
	}{
		"crash":         {newArchive(t, "crashes"), "job failed\nits last words\nversion 1 is running again"},
		"hang":          {newArchive(t, "hangs"), "not done after 200ms"},
		"unconfirmed":   {whole, "version 1 is running again"},
		"configuration": {newArchive(t, "invalid"), "was not installed\nunknown key"},
		"truncated":     {whole[:len(whole)-1], "unpacking"},
		"stray file":    {newArchive(t, "2", "../bin/shoal"), "does not belong"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			m := newFakeMachine(t)
			check(t, m.install("1"))

			r := Request{Version: "2", Timeout: time.Minute, AwaitConfirmation: true}
			if name == "hang" || name == "unconfirmed" { // these end by it, and the others must not
				r.Timeout = 200 * time.Millisecond
			}

			wantError(t, m.Install(t.Context(), r, bytes.NewReader(tt.file)), tt.want)
			m.wantVersion("1")
		})
	}
}

func TestPackageIsReplacedByPackage(t *testing.T) {
	for format, marker := range map[release.Format]string{release.Deb: "/etc/debian_version", release.RPM: "/etc/fedora-release"} {
		t.Run(string(format), func(t *testing.T) {
			m := newFakeMachine(t)
			m.write(marker, "")
			m.write("/usr/bin/shoald", "1")
			m.running.Store("1")

			check(t, m.Install(t.Context(), Request{Version: "2", Timeout: time.Minute}, strings.NewReader("2")))
			err := m.Install(t.Context(), Request{Version: "3", Timeout: time.Minute}, strings.NewReader("crashes"))
			wantError(t, err, "version 2 is running again")
			if m.format() != format || m.exists("/usr/local") || m.exists(unitFile) {
				t.Errorf("format %s, or a second installation, after %q", m.format(), m.commands)
			}
		})
	}
}

func TestPrerequisites(t *testing.T) {
	m := newFakeMachine(t)
	check(t, os.Remove(m.path("/usr/sbin/runc")))
	wantError(t, m.install("1"), "cannot install runc")

	m.write("/usr/bin/zypper", "") // succeeds without effect
	wantError(t, m.install("1"), "its program is missing")
	m.wantVersion("")

	m.write("/usr/bin/dnf", "")
	check(t, m.install("1"))
	m.wantVersion("1")
}

func TestOnlyTheFirstInstallationBringsRestic(t *testing.T) {
	m := newFakeMachine(t)
	m.write("/usr/bin/dnf", "")
	check(t, m.install("1"))
	check(t, os.Remove(m.path("/usr/bin/restic")))

	check(t, m.install("2"))
	if m.hasProgram("restic") {
		t.Error("an upgrade installed what the user had removed")
	}
}

func TestInspect(t *testing.T) {
	m := newFakeMachine(t)
	check(t, errors.Join(os.Remove(m.path("/usr/sbin/runc")), os.RemoveAll(m.path("/run/systemd"))))
	m.write("/usr/bin/dnf", "")
	m.write(configFile, `{"data-root": "/data"}`)
	m.write("/data/swarm/state.json", "")
	m.write("/usr/local/bin/shoald", "")
	for _, name := range []string{"runc", "clock", "firewall"} {
		m.findings = append(m.findings, doctor.Finding{Check: name, Level: doctor.Failure})
	}

	facts, err := m.Inspect(t.Context(), 2377)
	check(t, err)

	var got []string
	for _, p := range facts.Problems {
		got = append(got, p.Check+" "+string(p.Level))
	}

	want := []string{"daemon failure", "systemd failure", "clock failure", "firewall warning"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	check(t, os.Remove(m.path("/usr/local/bin/shoald")))
	facts, err = m.Inspect(t.Context(), 2377)
	check(t, err)
	if !facts.Dormant || facts.Problems[0].Check == CheckDaemon {
		t.Errorf("after an uninstallation: got %+v, want it dormant and no problem of the daemon", facts)
	}
}

func TestFullDiskOfABareMachineIsNotPruned(t *testing.T) {
	m := newFakeMachine(t)
	m.findings = []doctor.Finding{{Check: "disk", Level: doctor.Failure, Remedy: "shoal system prune --all"}}

	facts, err := m.Inspect(t.Context(), 2377)
	check(t, err)
	if len(facts.Problems) != 1 || facts.Problems[0].Remedy != "df -h" {
		t.Errorf("got %+v, want one problem with the remedy df -h", facts.Problems)
	}
}

func TestSetLabels(t *testing.T) {
	const onlyZone = `{"labels":["zone=b"]}`
	m := newFakeMachine(t)
	for _, tt := range [][2]string{
		{"", onlyZone},
		{"null", onlyZone},
		{"\ufeff{}\r\n", onlyZone},
		{"\xff\xfe{\x00}\x00", onlyZone},
		{`{"labels":["zone=a","zones=c"],"mtu":10000000000000001}`,
			`{"labels":["zones=c","zone=b"],"mtu":10000000000000001}`},
		{`{"mtu":1,"labels":["zone=b"]}`, `{"mtu":1,"labels":["zone=b"]}`},
	} {
		m.write(configFile, tt[0])
		check(t, m.mergeConfig(map[string]string{"zone": "b"}, nil))
		if got := strings.Join(strings.Fields(m.read(configFile)), ""); got != tt[1] {
			t.Errorf("%q became %s, want %s", tt[0], got, tt[1])
		}
	}

	m.write(configFile, "{,}")
	wantError(t, m.mergeConfig(map[string]string{"zone": "b"}, nil), "daemon.json is invalid")
}

func TestRollbackOutlivesTheClient(t *testing.T) {
	m := newFakeMachine(t)
	check(t, m.install("1"))

	near, far := net.Pipe()
	m.onRestart = func() { near.Close() }
	served := make(chan error)
	go func() { served <- m.Serve(t.Context(), far) }()

	_, err := io.ReadFull(near, make([]byte, len(Greeting)+1))
	check(t, err)
	c, err := NewClient(near)
	check(t, err)

	_, err = c.Install(t.Context(), Request{Version: "2", Timeout: time.Minute}, bytes.NewReader(newArchive(t, "crashes")))
	if !errors.Is(err, ErrDisconnected) {
		t.Errorf("the client got %v", err)
	}

	wantError(t, <-served, "version 1 is running again")
	m.wantVersion("1")
}

func TestLock(t *testing.T) {
	first := newFakeMachine(t)
	check(t, first.Lock(t.Context(), "a"))

	synctest.Test(t, func(t *testing.T) {
		second := Machine{root: first.root}
		wantError(t, second.Lock(t.Context(), "a"), "twice")
		wantError(t, second.Lock(t.Context(), "b"), "still working")

		time.AfterFunc(time.Minute, func() { first.lock.Close() })
		check(t, second.Lock(t.Context(), "b"))
	})
}
