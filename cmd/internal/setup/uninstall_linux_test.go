package setup

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

// answer makes the commands that contain a text print output, or fail if that is "fail".
func (m *fakeMachine) answer(text, output string) {
	next := m.run
	m.run = func(ctx context.Context, args ...string) (string, error) {
		switch {
		case !strings.Contains(strings.Join(args, " "), text):
			return next(ctx, args...)
		case output == "fail":
			return "", errors.New(text + " failed")
		}

		return output, nil
	}
}

func (m *fakeMachine) uninstall(purge bool) error {
	r, err := m.PlanRemoval(m.t.Context())
	if err != nil {
		return err
	}
	return r.Run(m.t.Context(), purge, io.Discard)
}

func (m *fakeMachine) writePage(name, header string) {
	var page bytes.Buffer
	z := gzip.NewWriter(&page)
	io.WriteString(z, header)
	z.Close()
	m.write("/usr/local/share/man/man1/"+name, page.String())
}

func TestUninstallRemovesOnlyShoalsFiles(t *testing.T) {
	m := newFakeMachine(t)
	check(t, m.install("1"))
	m.writePage("shoal-gone.1.gz", `.TH SHOAL-GONE 1 "" "Shoal 0.1.0" "Shoal Manual"`)
	m.writePage("shoal-tool.1.gz", `.TH SHOAL-TOOL 1`)
	m.write("/usr/local/bin/shoal-tool", "")
	m.write("/usr/local/share/zsh/site-functions/_shoal", "")
	check(t, os.Symlink("shoal-runc", m.path("/usr/local/bin/runc")))
	m.answer("--survey", "{}")

	working := m.run
	m.answer("teardown --purge", "fail")
	wantError(t, m.uninstall(true), "teardown --purge failed")
	m.wantVersion("1") // for the next attempt

	m.run = working
	check(t, m.uninstall(true))
	check(t, m.uninstall(true))

	var got []string
	check(t, fs.WalkDir(os.DirFS(m.path("/usr/local")), ".", func(name string, _ fs.DirEntry, err error) error {
		got = append(got, name)
		return err
	}))

	want := []string{".", "bin", "bin/shoal-tool", "share", "share/man", "share/man/man1",
		"share/man/man1/shoal-tool.1.gz"}
	if !slices.Equal(got, want) || m.exists(unitFile) {
		t.Errorf("got %q, want %q and no unit", got, want)
	}
}

func TestUninstallKnowsEveryProgram(t *testing.T) {
	dirs, err := os.ReadDir("../..")
	check(t, err)

	for _, d := range dirs {
		isInstalled := d.Name() != "internal" && d.Name() != "shoal-cloud" // that one comes only with the client
		if d.IsDir() && isInstalled && !slices.Contains(installedFiles, "bin/"+d.Name()) {
			t.Errorf("installedFiles lacks bin/%s", d.Name())
		}
	}
}

func TestUninstallPassesTheUnitsFlags(t *testing.T) {
	m := newFakeMachine(t)
	m.write("/opt/bin/shoald", "")
	m.answer("ExecStart", "{ path=/opt/bin/shoald ; argv[]=/opt/bin/shoald --data-root /data ; ignore_errors=no }")
	m.answer("--survey --data-root /data", "{}")

	check(t, m.uninstall(false))
	m.wantCommands("teardown|stop", "systemctl stop shoal", "opt/bin/shoald teardown --data-root /data")
	if !m.exists("/opt/bin/shoald") {
		t.Error("a program outside the known prefixes was removed")
	}
}

func TestUninstallRemovesThePackage(t *testing.T) {
	tests := []struct {
		manager, status string
		purge           bool
		want            []string
	}{
		{"dpkg-query", "installed", false, []string{"dpkg --remove shoal"}},
		{"dpkg-query", "half-configured", true, []string{"dpkg --remove shoal", "dpkg --purge shoal"}},
		{"dpkg-query", "config-files", true, []string{"dpkg --purge shoal"}},
		{"dpkg-query", "config-files", false, nil},
		{"dpkg-query", "fail", true, nil},
		{"rpm", "shoal-1", true, []string{"rpm --erase shoal"}},
		{"rpm", "fail", true, nil},
	}
	for _, tt := range tests {
		m := newFakeMachine(t)
		m.write("/usr/bin/shoald", "")
		m.write("/usr/bin/"+tt.manager, "")
		m.answer("--survey", "{}")
		m.answer("query", tt.status)

		check(t, m.uninstall(tt.purge))
		m.wantCommands("^(dpkg|rpm) ", tt.want...)
	}
}

func TestPackageDoesNotPurgeAgain(t *testing.T) {
	m := newFakeMachine(t)
	m.write("/usr/bin/shoald", "")
	m.write("/usr/bin/dpkg-query", "")
	m.answer("--survey", "{}")
	m.answer("query", "installed")

	next := m.run
	m.run = func(ctx context.Context, args ...string) (string, error) {
		if args[0] != "dpkg" {
			return next(ctx, args...)
		}

		if m.exists("/usr/bin/shoald") { // as preremove.sh
			m.write(purgeProgram, "")
			check(t, os.Remove(m.path("/usr/bin/shoald")))
		}
		if args[1] == "--purge" && m.exists(purgeProgram) {
			t.Error("postremove.sh would delete the default data root")
		}
		return "", nil
	}

	check(t, m.uninstall(true))
}

func TestNoPurgeWithoutTheDaemonsProgram(t *testing.T) {
	m := newFakeMachine(t)
	m.write("/var/lib/shoal/file", "")

	r, err := m.PlanRemoval(t.Context())
	if err != nil || r.CanPurge() {
		t.Errorf("got %+v and %v, want a plan that cannot purge", r, err)
	}
}

func TestUninstallNamesTheWayOutOfAnOldDaemon(t *testing.T) {
	m := newFakeMachine(t)
	check(t, m.install("1"))
	m.answer("teardown", "fail")

	wantError(t, m.uninstall(false), "sudo shoal setup")
	m.wantCommands("disable|stop")
}
