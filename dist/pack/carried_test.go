package main

import (
	"os"
	"strings"
	"testing"
)

func TestLicensesAreOfThePinnedVersions(t *testing.T) {
	t.Chdir("../..")
	for file, pin := range map[string]string{
		"shoal-runc.txt":   `RUNC += (\S+)`,
		"shoal-crun.txt":   `CRUN_SOURCE += (\S+)`,
		"shoal-restic.txt": `RESTIC += (\S+)`,
	} {
		version, err := findInFile("dist/programs.mk", pin)
		if err != nil {
			t.Fatal(err)
		}

		text, err := os.ReadFile(licensesDir + "/" + file)
		if heading, _, _ := strings.Cut(string(text), "\n"); !strings.Contains(heading, string(version[0])) {
			t.Errorf("%s begins with %q (%v), want %s: run make licenses", file, heading, err, version[0])
		}
	}

	if _, err := findInFile(licensesDir+"/shoal-restic.txt", resticHeading); err != nil {
		t.Error(err)
	}
}

func TestDescribeRuntime(t *testing.T) {
	path := t.TempDir() + "/shoal-crun"
	must(t, os.WriteFile(path, []byte("\x001.21, with glibc 2.41-12, libcap2 1:2.75-10 of Debian\x00"), 0o600))

	const want = `shoal-crun crun 1.21 GPL-2.0-or-later pkg:x@1.21
shoal-crun glibc 2.41-12 LGPL-2.1-or-later pkg:deb/debian/glibc@2.41-12
shoal-crun libcap2 1:2.75-10 BSD-3-Clause pkg:deb/debian/libcap2@1:2.75-10
`
	if got, err := describeRuntime(path, "crun", "pkg:x@"); got != want {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
}
