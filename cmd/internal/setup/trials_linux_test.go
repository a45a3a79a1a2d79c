package setup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/monitor/doctor"
)

func (m *fakeMachine) examineFake(_ context.Context, f doctor.Facts) *doctor.Report {
	if f.Trial == nil {
		return &doctor.Report{Findings: m.findings}
	}

	rules := doctor.Finding{Check: doctor.CheckRules, Level: doctor.Failure, Found: f.Trial.Error}
	rules.Remedy = "reboot"
	return &doctor.Report{Findings: []doctor.Finding{rules}}
}

func (m *fakeMachine) tryFakeContainer(context.Context, doctor.ContainerTrial) []doctor.Finding {
	if slices.Contains(m.noContainers, m.running.Load().(string)) {
		return []doctor.Finding{{Check: doctor.CheckContainer, Level: doctor.Failure, Found: "none starts"}}
	}

	return []doctor.Finding{{Check: doctor.CheckContainer, Level: doctor.OK}}
}

func (m *fakeMachine) tryFakeBuild(context.Context, doctor.ContainerTrial) []doctor.Finding {
	if m.cannotBuild {
		return []doctor.Finding{{Check: doctor.CheckBuilder, Level: doctor.Warning, Found: "a test build fails"}}
	}

	return []doctor.Finding{{Check: doctor.CheckBuilder, Level: doctor.OK}}
}

func (m *fakeMachine) wantWarnings(checks ...string) {
	m.t.Helper()
	var got []string
	for _, w := range m.Warnings() {
		got = append(got, w.Check)
	}

	if !slices.Equal(got, checks) || hasFailure(m.Warnings()) {
		m.t.Errorf("the warnings are %+v, want those of %q", m.Warnings(), checks)
	}
}

func TestRulesThatDoNotLoadChangeNothing(t *testing.T) {
	m := newFakeMachine(t)
	m.write("/usr/bin/dnf", "")
	m.kernel = doctor.KernelTrial{Step: "VXLAN", Error: "not supported"}
	wantError(t, m.install("1"), "was not installed\nrules: not supported\nrun there: reboot")
	m.wantVersion("")
	if len(m.commands) != 1 || m.exists(configFile) || m.exists(unitFile) {
		t.Errorf("the machine has changed, by %q", m.commands)
	}

	check(t, m.Install(t.Context(), Request{Version: "1", Timeout: time.Minute, Force: true},
		bytes.NewReader(newArchive(t, "1"))))
	m.wantWarnings(doctor.CheckRules)

	wantError(t, m.install("2"), "was not installed")
	m.wantVersion("1")
}

func TestUpgradeToAVersionThatRunsNoContainer(t *testing.T) {
	tests := map[string]struct {
		nodeID       string
		noContainers []string
		wantErr      string
		wantVersion  string
	}{
		"a member":                  {"n", []string{"2"}, "container: none starts\nversion 1 is running again", "1"},
		"a member that failed then": {"n", []string{"1", "2"}, "", "2"},
		"no member":                 {"", []string{"2"}, "version 1 is running again", "1"},
		"no member, failing then":   {"", []string{"1", "2"}, "version 2 cannot run a container", "2"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			m := newFakeMachine(t)
			m.nodeID = tt.nodeID
			check(t, m.install("1"))

			m.noContainers = tt.noContainers
			if err := m.install("2"); tt.wantErr != "" {
				wantError(t, err, tt.wantErr)
			} else {
				check(t, err)
				m.wantWarnings(doctor.CheckContainer)
			}

			m.wantVersion(tt.wantVersion)
		})
	}
}

func TestSecondRunRepeatsTheChecks(t *testing.T) {
	m := newFakeMachine(t)
	m.noContainers = []string{"1"}
	wantError(t, m.install("1"), "cannot run a container")
	wantError(t, m.Install(t.Context(), Request{}, http.NoBody), "container: none starts")

	check(t, m.Install(t.Context(), Request{Force: true}, http.NoBody))
	m.wantWarnings(doctor.CheckContainer)

	m.noContainers = nil
	check(t, m.Install(t.Context(), Request{}, http.NoBody))
	m.wantWarnings()
}

func TestFailingBuildIsNamedBeforeAMachineJoins(t *testing.T) {
	m := newFakeMachine(t)
	m.cannotBuild = true
	check(t, m.install("1"))
	m.wantWarnings(doctor.CheckBuilder)

	check(t, m.Install(t.Context(), Request{}, http.NoBody))
	m.wantWarnings(doctor.CheckBuilder)

	m.nodeID = "n"
	check(t, m.install("2"))
	m.wantWarnings()
}

func TestOnlyWhatAReleaseLacksIsInstalled(t *testing.T) {
	m := newFakeMachine(t)
	check(t, os.Remove(m.path("/usr/sbin/runc")))
	m.write("/usr/bin/dnf", "")

	archive := newArchive(t, "1", "bin/shoal-runc", "bin/shoal-restic")
	check(t, m.Install(t.Context(), Request{Version: "1", Timeout: time.Minute}, bytes.NewReader(archive)))
	if slices.ContainsFunc(m.commands, func(c string) bool { return strings.HasPrefix(c, "dnf") }) {
		t.Errorf("packages were installed: %q", m.commands)
	}

	check(t, os.Symlink("shoal-runc", m.path("/usr/local/bin/runc")))
	check(t, m.install("2"))
	if !m.exists("/usr/bin", "runc") {
		t.Errorf("runc was not installed for a release that lacks it: %q", m.commands)
	}
}

func TestVersionWithoutSelfTestResultIsNotTried(t *testing.T) {
	m := newFakeMachine(t)
	m.noContainers = []string{"mute"}
	m.findings = []doctor.Finding{{Check: doctor.CheckRunc, Level: doctor.Warning}}
	check(t, m.install("mute"))
	m.wantWarnings("rules, container", doctor.CheckRunc)
}

func TestCopyPrograms(t *testing.T) {
	var content bytes.Buffer
	compressor := gzip.NewWriter(&content)
	archive := tar.NewWriter(compressor)
	for _, name := range []string{"./usr/bin/shoal", "./usr/share/shoald", "./usr/bin/shoald", "/usr/bin/shoal-init"} {
		check(t, archive.WriteHeader(&tar.Header{Name: name}))
	}
	check(t, archive.Close())
	check(t, compressor.Close())
	content.Write(make([]byte, 100)) // as rpm2archive does

	dir := t.TempDir()
	check(t, copyPrograms(&content, release.RPM, dir, []string{"shoald", "shoal-init", "shoal-runc"}))
	if got, _ := os.ReadDir(dir); len(got) != 2 {
		t.Errorf("got %v, want shoal-init and shoald", got)
	}
}
