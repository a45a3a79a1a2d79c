package main

import (
	"archive/tar"
	"archive/zip"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"shoal.dev/shoal/internal/lib/release/publisher"
	"shoal.dev/shoal/test/need"
)

// fakeProgram stands in for every program. As the client, it writes one man page.
const fakeProgram = "#!/bin/sh\nmkdir -p $2/man/man1 && echo page >$2/man/man1/shoal.1.gz\n"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell runs a script in dir and returns its trimmed output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return strings.TrimSpace(string(out))
}

// newFakePacker returns a packer of fake programs, for the formats that need no nfpm.
func newFakePacker(t *testing.T) *packer {
	t.Helper()
	p, err := parseCommandLine([]string{"-bin", t.TempDir(), "-out", t.TempDir(),
		"-fast", "-version", "1.2.3", "-formats", "tar.zst,client",
		"linux/amd64", "linux/arm64", "darwin/arm64", "windows/amd64"})
	must(t, err)

	for _, target := range p.targets {
		for _, name := range append(strings.Fields(shell(t, "cmd", "ls -I internal")), target.clientNames()...) {
			file := p.programPath(target, name)
			must(t, os.MkdirAll(filepath.Dir(file), 0o700))
			must(t, os.WriteFile(file, []byte(fakeProgram+"# "+target.os+"/"+target.arch), 0o700))
		}
	}

	return p
}

func TestArchive(t *testing.T) {
	t.Chdir("../..")
	p := newFakePacker(t)
	must(t, p.run())

	f, err := os.Open(filepath.Join(p.outDir, "shoal_1.2.3_arm64.tar.zst"))
	must(t, err)
	defer f.Close()

	z, err := zstd.NewReader(f)
	must(t, err)
	defer z.Close()

	var names []string
	for archive := tar.NewReader(z); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)

		content, err := io.ReadAll(archive)
		must(t, err)

		names = append(names, h.Name)
		if strings.HasPrefix(h.Name, "bin/") &&
			(h.Mode != 0o755 || !strings.HasSuffix(string(content), "linux/arm64")) {
			t.Errorf("%s has mode %o and holds %s", h.Name, h.Mode, content)
		}
		if strings.HasSuffix(h.Name, ".service") &&
			!strings.Contains(string(content), "ExecStart=/usr/local/bin/shoald") {
			t.Errorf("the unit is\n%s", content)
		}
	}

	if slices.Contains(names, "bin/shoal-cloud") {
		t.Errorf("machines get the clouds' SDKs in %v", names)
	}
	if slices.Index(names, "bin/shoal") != 0 {
		t.Errorf("the client is not first in %v", names)
	}

	for _, want := range []string{"bin/shoald", "share/shoal/shoal.service",
		"share/shoal/daemon.json", "share/man/man1/shoal.1.gz"} {
		if !slices.Contains(names, want) {
			t.Errorf("%s is not in %v", want, names)
		}
	}
}

func TestClientBundles(t *testing.T) {
	t.Chdir("../..")
	p := newFakePacker(t)
	must(t, p.run())

	got := shell(t, p.outDir,
		"tar -xf shoal-client_1.2.3_darwin_arm64.tar.gz; cd shoal/machines; sha256sum -c SHA256SUMS; tail -n1 ../shoal")
	if got != "shoal_1.2.3_amd64.tar.zst: OK\nshoal_1.2.3_arm64.tar.zst: OK\n# darwin/arm64" {
		t.Errorf("the bundle for macOS:\n%s", got)
	}

	z, err := zip.OpenReader(filepath.Join(p.outDir, "shoal-client_1.2.3_windows_amd64.zip"))
	must(t, err)
	defer z.Close()

	for _, name := range []string{"shoal/shoal.exe", "shoal/shoal-cloud.exe",
		"shoal/machines/shoal_1.2.3_arm64.tar.zst"} {
		if content, err := fs.ReadFile(z, name); err != nil || len(content) == 0 {
			t.Errorf("%s has %d bytes: %v", name, len(content), err)
		}
	}
}

func TestReproducible(t *testing.T) {
	t.Chdir("../..")
	first, second := newFakePacker(t), newFakePacker(t)
	shell(t, second.binDir, "find . -exec touch -d 2001-01-01 {} +")
	must(t, first.run())
	must(t, second.run())

	if got := shell(t, second.outDir, "sha256sum -c "+first.outDir+"/SHA256SUMS"); strings.Count(got, ": OK") != 6 {
		t.Errorf("want two archives and four bundles:\n%s", got)
	}
}

func TestMissingProgramLeavesNoFile(t *testing.T) {
	t.Chdir("../..")
	p := newFakePacker(t)
	must(t, os.Remove(p.programPath(target{"linux", "amd64"}, "shoald")))

	if err := p.run(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v", err)
	}
	if left := shell(t, p.outDir, "ls"); left != "" {
		t.Errorf("left behind: %s", left)
	}
}

func TestReleaseNeedsCarriedPrograms(t *testing.T) {
	t.Chdir("../..")
	p := newFakePacker(t)
	p.fast = false
	if err := p.run(); err == nil || !strings.Contains(err.Error(), "make programs") {
		t.Errorf("got %v, want the advice to make them", err)
	}
}

func TestBundleHasALimit(t *testing.T) {
	t.Chdir("../..")
	p := newFakePacker(t)
	p.maxBundleSize = 1000
	if err := p.run(); err == nil || !strings.Contains(err.Error(), "may have 1000") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestSignaturesPassSSHKeygen(t *testing.T) {
	need.Programs(t, "ssh-keygen")

	t.Chdir("../..")
	keys := t.TempDir()
	shell(t, keys, `for key in key other; do ssh-keygen -q -t ed25519 -N '' -f $key; done
		echo "key $(cat key.pub)" >publisher.conf
		echo "shoal $(cat key.pub)" >signers`)
	t.Setenv(publisher.Variable, keys+"/publisher.conf")

	p := newFakePacker(t)
	p.key = keys + "/key"
	must(t, p.run())
	shell(t, p.outDir, `tar -xf shoal-client_1.2.3_linux_arm64.tar.gz
		for list in SHA256SUMS shoal/machines/SHA256SUMS; do
			ssh-keygen -Y verify -f `+keys+`/signers -I shoal -n shoal-release -s $list.sig <$list
		done`)

	p.key = keys + "/other"
	if err := p.run(); err == nil || !strings.Contains(err.Error(), "clients would not trust") {
		t.Errorf("with a key that clients lack: got %v, want a refusal", err)
	}

	p.key = ""
	must(t, p.run())
	shell(t, p.outDir, "test ! -e SHA256SUMS.sig")
}

func TestBadCommandLine(t *testing.T) {
	for args, want := range map[string]string{
		"":                            "name a target",
		"linux":                       `unknown target "linux"`,
		"linux/x86_64":                "[amd64 arm64]",
		"-formats apk linux/amd64":    `unknown format "apk"`,
		"-version v1.2.3 linux/amd64": `version "v1.2.3"`,
		"-version 1.2 linux/amd64":    `version "1.2"`,
	} {
		if _, err := parseCommandLine(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", args, err, want)
		}
	}
}

func TestOnlyAClient(t *testing.T) {
	t.Chdir("../..")
	p := newFakePacker(t)
	p.onlyClient, p.carriedDir = &target{"darwin", "arm64"}, t.TempDir()
	shell(t, p.carriedDir, "for a in amd64 arm64; do mkdir $a; touch $a/shoal-runc $a/shoal-crun $a/shoal-restic; done")
	must(t, p.run())

	got := shell(t, p.outDir, "ls; cd machines; sha256sum -c SHA256SUMS; tail -1 ../shoal")
	const archives = "shoal_1.2.3_amd64.tar.zst: OK\nshoal_1.2.3_arm64.tar.zst: OK\n"
	if got != "machines\nshoal\nshoal-cloud\n"+archives+"# darwin/arm64" {
		t.Errorf("got\n%s", got)
	}

	carried, err := p.listCarried(target{"linux", "arm64"})
	if len(carried) != 3 || carried[0].source != p.carriedDir+"/arm64/shoal-runc" {
		t.Errorf("it carries %v (%v)", carried, err)
	}
}

func TestADevelopmentBuildIsNotPacked(t *testing.T) {
	t.Chdir("../..")
	p := newFakePacker(t)
	p.fast = false

	daemon := p.programPath(p.targets[1], "shoald")
	must(t, os.Remove(daemon))
	shell(t, t.TempDir(), "echo 'package main; func main() {}' >a.go; go build -gcflags=-l -o "+daemon+" a.go")

	want := daemon + " is an unoptimized build"
	if err := p.run(); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
