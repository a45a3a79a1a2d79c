package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/mod/zip"

	"shoal.dev/shoal/test/testsize"
)

// newCheckout returns a function that runs a script, and then version.sh, in a directory that starts empty.
// The script may call `write VERSION` and `commit`.
func newCheckout(t *testing.T) (versionAfter func(script string) string) {
	t.Helper()
	versionScript, err := filepath.Abs("../version.sh")
	must(t, err)

	dir := t.TempDir()
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	t.Setenv("GIT_CEILING_DIRECTORIES", filepath.Dir(dir))

	const helpers = `write() { mkdir -p internal/lib/release; echo $1 >internal/lib/release/VERSION; }
		commit() { git add -A; git -c user.name=a -c user.email=a@example.com commit -q --allow-empty -m x; }
		`
	return func(script string) string {
		t.Helper()
		return shell(t, dir, helpers+script+"; sh '"+versionScript+"'")
	}
}

func withoutHashes(version string) string {
	return regexp.MustCompile(`[0-9a-f]{8}`).ReplaceAllString(version, "HASH")
}

func TestLaterCommitsHaveHigherVersions(t *testing.T) {
	versionAfter := newCheckout(t)
	previous := "0.1.0-dev.1650+732bc501" // as builds without the file call themselves
	for _, step := range []struct{ script, want string }{
		{"write 0.3.0-dev", "0.3.0-dev+source"},
		{"git init -q -b main; commit", "0.3.0-dev.0+HASH"},
		{"commit; git tag v9.0.0", "0.3.0-dev.1+HASH"},
		{"write 0.3.0-rc.1; commit", "0.3.0-rc.1"},
		{"commit", "0.3.0-rc.1.dev.1+HASH"},
		{"write 0.3.0; commit", "0.3.0"},
		{"commit", "0.3.1-0.dev.1+HASH"},
		{"write 0.3.1-dev; commit", "0.3.1-dev.0+HASH"},
	} {
		got := versionAfter(step.script)
		if withoutHashes(got) != step.want || semver.Compare("v"+got, "v"+previous) <= 0 {
			t.Errorf("after %s: %s, want %s and more than %s", step.script, got, step.want, previous)
		}

		previous = got
	}
}

func TestOnlyTheCleanCommitIsARelease(t *testing.T) {
	versionAfter := newCheckout(t)
	seen := map[string]bool{}
	for _, step := range []struct{ script, want string }{
		{"git init -q -b main; write 0.3.0-dev; commit; write 0.3.0", "0.3.0+HASH.dirty.HASH"},
		{"commit", "0.3.0"},
		{"echo 1 >new.go", "0.3.0+HASH.dirty.HASH"},
		{"echo 2 >new.go", "0.3.0+HASH.dirty.HASH"},
		{"commit; git clone -q --depth 1 file://$PWD .git/copy; cd .git/copy", "0.3.0+HASH"},
		{"mkdir unpacked; cd unpacked; write 0.3.0", "0.3.0+source"},
	} {
		got := versionAfter(step.script)
		if withoutHashes(got) != step.want || seen[got] {
			t.Errorf("after %s: %s, want %s and none of %v", step.script, got, step.want, seen)
		}

		seen[got] = true
	}
}

// TestModuleIsInstallable checks the conditions of `go install PACKAGE@VERSION` that a local build does not notice.
func TestModuleIsInstallable(t *testing.T) {
	data, err := os.ReadFile("../../go.mod")
	must(t, err)

	mod, err := modfile.Parse("go.mod", data, nil)
	must(t, err)

	if len(mod.Replace)+len(mod.Exclude) > 0 {
		t.Error("go.mod has a replace or exclude directive")
	}

	for name := range strings.Lines(shell(t, "../..", "git -c core.quotePath=false ls-files")) {
		if err := module.CheckFilePath(strings.TrimSuffix(name, "\n")); err != nil {
			t.Error(err)
		}
	}
}

// TestInstallFromSource makes a release in a clone of the last commit and builds the client from it without the
// Makefile: in the clone, and through a module proxy on disk.
func TestInstallFromSource(t *testing.T) {
	testsize.RequireFull(t)

	dir := t.TempDir()
	shell(t, "../..", "git clone -q . "+dir+"/clone")
	shell(t, dir, `echo 0.999.0 >clone/internal/lib/release/VERSION
		git -C clone -c user.name=a -c user.email=a@example.com commit -qam release
		git -C clone tag v0.999.0
		mkdir -p proxy/shoal.dev/shoal/@v
		cp clone/go.mod proxy/shoal.dev/shoal/@v/v0.999.0.mod
		cd proxy/shoal.dev/shoal/@v
		echo v0.999.0 >list
		echo '{"Version": "v0.999.0"}' >v0.999.0.info`)

	f, err := os.Create(dir + "/proxy/shoal.dev/shoal/@v/v0.999.0.zip")
	must(t, err)
	must(t, zip.CreateFromDir(f, module.Version{Path: "shoal.dev/shoal", Version: "v0.999.0"}, dir+"/clone"))
	must(t, f.Close())

	t.Setenv("CGO_ENABLED", "0")
	t.Setenv("GOFLAGS", "-trimpath -modcacherw")
	shell(t, dir, "go build -C clone -o ../cloned/ ./cmd/shoal")

	// The invented version must stay out of the real module cache, which serves the dependencies.
	shell(t, dir, `go mod -C clone graph >/dev/null
		go list -C clone -deps ./cmd/shoal >/dev/null
		export GOPROXY=file://$PWD/proxy,file://$(go env GOMODCACHE)/cache/download
		GOMODCACHE=$PWD/cache GOSUMDB=off GOBIN=$PWD/installed go install shoal.dev/shoal/cmd/shoal@v0.999.0`)

	for _, client := range []string{"cloned/shoal", "installed/shoal"} {
		if got := shell(t, dir, client+" --version"); got != "Shoal version 0.999.0" {
			t.Errorf("%s: %s", client, got)
		}
	}
}
