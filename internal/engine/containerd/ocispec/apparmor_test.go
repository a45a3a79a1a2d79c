package ocispec

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func TestTheParserGetsTheDefaultProfile(t *testing.T) {
	dir := t.TempDir()
	script := "#!/bin/sh\n{ echo \"$@\"; cat; } >" + dir + "/got\n[ ! -e " + dir + "/broken ] || { echo no; exit 1; }\n"
	if err := os.WriteFile(filepath.Join(dir, "apparmor_parser"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	if err := replaceAppArmor("shoal-default"); err != nil {
		t.Fatal(err)
	}

	data, _ := os.ReadFile(filepath.Join(dir, "got"))
	got := string(data)
	for _, want := range []string{"--replace", "\nprofile shoal-default ", "deny mount,", ",\n  deny network alg,\n}\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("the parser got no %q:\n%s", want, got)
		}
	}
	if strings.Contains(got, "docker-default") {
		t.Errorf("the parser got the name of Docker's profile:\n%s", got)
	}
	if _, err := os.Stat("/etc/apparmor.d/abi/3.0"); (err == nil) != strings.Contains(got, "abi <abi/3.0>,") {
		t.Errorf("the host's ABI 3.0: %v; the parser got:\n%s", err, got)
	}

	if err := os.WriteFile(filepath.Join(dir, "broken"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := replaceAppArmor("shoal-default"); err == nil || !strings.HasSuffix(err.Error(), "exit status 1: no") {
		t.Errorf("got %v, want the parser's words", err)
	}
}

func TestOnlyOneParserRunsAtATime(t *testing.T) {
	dir := t.TempDir()
	script := "#!/bin/sh\n[ $1 != --replace ] || { mkdir $0.busy && cat && rmdir $0.busy; }\n"
	if err := os.WriteFile(filepath.Join(dir, "apparmor_parser"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	var starts sync.WaitGroup
	for range 10 {
		starts.Go(func() {
			if err := loadAppArmor("shoal-test"); err != nil {
				t.Error(err)
			}
		})
	}
	starts.Wait()
}
