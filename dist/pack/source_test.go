package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/mod/zip"
)

func TestVersionFollowsTags(t *testing.T) {
	script, err := filepath.Abs("../version.sh")
	must(t, err)

	dir := t.TempDir()
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	t.Setenv("GIT_CEILING_DIRECTORIES", filepath.Dir(dir))

	const commit = "git -c user.name=a -c user.email=a@example.com commit -q --allow-empty -m x"
	previous := ""
	for _, step := range []struct{ script, want string }{
		{"true", "0.0.0-dev"},
		{"git init -q -b main; " + commit, "0.1.0-dev.1"},
		{"git tag v0.1.9", "0.1.9"},
		{commit + "; git tag verified", "0.1.10-dev.1"},
		{"git tag v0.2.0-rc.1", "0.2.0-rc.1"},
		{commit, "0.2.0-rc.1.dev.1"},
		{"git tag v0.2.0-rc.2", "0.2.0-rc.2"},
		{"git tag v0.2.0", "0.2.0"}, // on the candidate's commit
		{"git tag v0.3.0-rc.1; git tag v0.3.0-rc.2", "0.3.0-rc.2"},
	} {
		got := shell(t, dir, step.script+"; sh '"+script+"'")
		if version, _, _ := strings.Cut(got, "+"); version != step.want || semver.Compare("v"+got, "v"+previous) <= 0 {
			t.Errorf("after %s: %s, want %s and more than %s", step.script, got, step.want, previous)
		}

		previous = got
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

// TestInstallFromSource tags a clone of the last commit and builds the client from it without the Makefile: in the
// clone, and through a module proxy on disk.
func TestInstallFromSource(t *testing.T) {
	if os.Getenv("SHOAL_FROM_SOURCE") == "" {
		t.Skip("it compiles the client twice: run make from-source")
	}

	dir := t.TempDir()
	shell(t, "../..", "git clone -q . "+dir+"/clone")
	shell(t, dir, `git -C clone tag v0.999.0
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
		export GOPROXY=file://$PWD/proxy,file://$(go env GOMODCACHE)/cache/download
		GOMODCACHE=$PWD/cache GOSUMDB=off GOBIN=$PWD/installed go install shoal.dev/shoal/cmd/shoal@v0.999.0`)

	for _, client := range []string{"cloned/shoal", "installed/shoal"} {
		if got := shell(t, dir, client+" --version"); got != "Shoal version 0.999.0" {
			t.Errorf("%s: %s", client, got)
		}
	}
}
