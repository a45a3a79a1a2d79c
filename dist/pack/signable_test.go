package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// newSigningPacker returns a packer with a key, whose one program is this test.
func newSigningPacker(t *testing.T) *packer {
	t.Chdir("../..")
	p, err := parseCommandLine([]string{"-bin", t.TempDir(), "-out", t.TempDir(), "-key", "key", "windows/amd64"})
	must(t, err)

	self, err := os.Executable()
	must(t, err)

	client := p.programPath(p.targets[0], "shoal.exe")
	must(t, os.MkdirAll(filepath.Dir(client), 0o700))
	must(t, os.Symlink(self, client))
	must(t, os.Symlink(self, p.programPath(p.targets[0], "shoal-cloud.exe")))
	return p
}

func TestAnotherGoIsNotSigned(t *testing.T) {
	p := newSigningPacker(t)
	p.goVersion, p.signUnchecked = "go1.1.1", true
	want := "was built with " + runtime.Version() + ", and a signed release needs go1.1.1"
	if err := p.run(); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	if left := shell(t, p.outDir, "ls"); left != "" {
		t.Errorf("left behind: %s", left)
	}
}

func TestSigningNeedsTheCheckForVulnerabilities(t *testing.T) {
	p := newSigningPacker(t)
	p.goVersion = runtime.Version()
	t.Setenv("PATH", p.binDir+":"+os.Getenv("PATH"))

	root := t.TempDir()
	shell(t, ".", "cp --parents dist/vulncheck.sh "+root+"; echo '| GO-2000-12 |' >"+root+"/SECURITY.md")
	t.Chdir(root)

	const offline, stated = "echo fetching vulnerabilities: no route; ", "echo 'Vulnerability #1: GO-2000-12'; "
	for _, tc := range []struct {
		govulncheck   string
		signUnchecked bool
		want          string
	}{
		{"true", false, "<nil>"},
		{offline + "false", false, "SIGN_UNCHECKED=1"},
		{offline + "false", true, "<nil>"},
		{stated + "false", false, "<nil>"},
		{stated + "echo 'Vulnerability #2: GO-2000-1'; false", true, "Update what has GO-2000-1,"},
		{"[ $3 != ./dist/advisories ] || { echo crun has CVE-2000-1; false; }", true, "crun has CVE-2000-1"},
		{"echo syntax error; false", true, "syntax error"},
	} {
		must(t, os.WriteFile(filepath.Join(p.binDir, "go"), []byte("#!/bin/sh\n"+tc.govulncheck), 0o700))
		p.signUnchecked = tc.signUnchecked
		if err := p.checkSignable(); !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}
