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
