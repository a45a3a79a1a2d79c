package site_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/dist/site"
	"shoal.dev/shoal/dist/site/sitetest"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/test/need"
)

// computer runs install.sh for a user whose home and TMPDIR are below root, with no programs but those in tools.
type computer struct {
	t      *testing.T
	script string
	shell  []string
	env    []string
	root   string
	tools  string
}

func newComputer(t *testing.T, s *sitetest.Server) *computer {
	t.Helper()
	c := &computer{t: t, shell: []string{"sh"}, root: filepath.Join(t.TempDir(), "a user"), tools: t.TempDir()}
	c.script = read(t, filepath.Join(s.Dir, site.InstallScript))
	c.env = []string{"HOME=" + c.root + "/home", "TMPDIR=" + c.root + "/tmp", "PATH=" + c.tools}
	must(t, os.MkdirAll(c.root+"/home", 0o755))
	must(t, os.MkdirAll(c.root+"/tmp", 0o755))

	c.addTools(strings.Fields("awk basename cat chmod curl df dirname find grep gzip ln mkdir mktemp mv readlink rm " +
		"rmdir sha256sum ssh-keygen tar")...)
	c.fakeSystem("Linux", "x86_64")
	return c
}

func (c *computer) addTools(names ...string) {
	c.t.Helper()
	need.Programs(c.t, names...)
	for _, name := range names {
		path, _ := exec.LookPath(name)
		must(c.t, os.Symlink(path, filepath.Join(c.tools, name)))
	}
}

func (c *computer) removeTool(name string) { must(c.t, os.RemoveAll(filepath.Join(c.tools, name))) }

func (c *computer) fakeTool(name, script string) {
	c.removeTool(name)
	must(c.t, os.WriteFile(filepath.Join(c.tools, name), []byte("#!/bin/sh\n"+script), 0o755))
}

func (c *computer) fakeSystem(kernel, machine string) {
	c.fakeTool("uname", fmt.Sprintf("case $1 in -s) echo %s ;; -m) echo %s ;; esac", kernel, machine))
}

func (c *computer) link() string { return c.root + "/home/.local/bin/shoal" }

// run pipes the script into the shell.
func (c *computer) run(args ...string) (string, error) {
	cmd := exec.CommandContext(c.t.Context(), c.shell[0], c.shell[1:]...)
	cmd.Args = append(append(cmd.Args, "-s", "--"), args...)
	cmd.Dir, cmd.Env, cmd.Stdin = c.root, c.env, strings.NewReader(c.script)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (c *computer) install(want string, args ...string) string {
	c.t.Helper()
	out, err := c.run(args...)
	if err != nil || !strings.Contains(out, want) {
		c.t.Fatalf("got %v, want %q in\n%s", err, want, out)
	}

	return out
}

func (c *computer) checkRefusal(want string, args ...string) {
	c.t.Helper()
	before := snapshot(c.t, c.root)
	out, err := c.run(args...)
	if err == nil || !strings.Contains(out, want) || !strings.HasSuffix(out, "Nothing was changed.\n") {
		c.t.Errorf("got %v, want %q in\n%s", err, want, out)
	}

	checkUnchanged(c.t, c.root, before)
}

// checkOnly fails unless the client says want, and nothing else is left.
func (c *computer) checkOnly(want string) {
	c.t.Helper()
	if got := sitetest.Run(c.t, c.link()); got != "Shoal version "+want+"\n" {
		c.t.Errorf("the client says %q, want %s", got, want)
	}

	for dir, want := range map[string]int{"/tmp": 0, "/home/.local/bin": 1, "/home/.local/lib/shoal-client": 1} {
		if entries, err := os.ReadDir(c.root + dir); err != nil || len(entries) != want {
			c.t.Errorf("%s has %v, want %d entries: %v", dir, entries, want, err)
		}
	}
}

func TestInstallAndReplace(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.9.0-dev.3+0a1b")
	c := newComputer(t, s)

	c.checkRefusal("only pre-releases needs")
	c.install("is installed as "+c.link(), "1.9.0-dev.3+0a1b")

	for _, version := range []string{"1.9.0", "1.10.0"} {
		publishClients(t, s, version)
		c.install("Shoal " + version + " is installed")
		c.checkOnly(version + " linux/amd64")
	}

	before := snapshot(t, c.root)
	c.install("already installed")
	checkUnchanged(t, c.root, before)

	abandoned, yesterday := c.root+"/home/.local/lib/shoal-client/1.0.0.killed", time.Now().Add(-25*time.Hour)
	must(t, os.Mkdir(abandoned, 0o755))
	must(t, os.Chtimes(abandoned, yesterday, yesterday))
	c.install("Shoal 1.9.0 is installed", "v1.9.0")
	c.checkOnly("1.9.0 linux/amd64")
}

func TestInstallOnEverySystem(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0")

	for name, setUp := range map[string]func(c *computer) (platform string){
		"wget on a Pi": func(c *computer) string {
			c.fakeSystem("Linux", "aarch64")
			c.removeTool("curl")
			c.addTools("wget")
			return "linux/arm64"
		},
		"bash and shasum, as on a Mac": func(c *computer) string {
			c.shell = []string{"bash", "--posix"}
			c.fakeSystem("Darwin", "arm64")
			c.removeTool("sha256sum")
			c.addTools("shasum")
			return "darwin/arm64"
		},
		"BusyBox": func(c *computer) string {
			need.Programs(c.t, "busybox")
			c.shell = []string{"busybox", "sh"}
			c.removeTool("curl")
			return "linux/" + runtime.GOARCH // its uname is built in
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newComputer(t, s)
			platform := setUp(c)
			c.install("Shoal 1.0.0 is installed")
			c.install("Shoal 1.0.0 is installed", "1.0.0")
			c.checkOnly("1.0.0 " + platform)
		})
	}
}

func TestInstallExplainsThePath(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0")
	c := newComputer(t, s)
	bin := filepath.Dir(c.link())

	for shell, want := range map[string]string{
		"":              "~/.profile:\n    export PATH=\"" + bin + ":$PATH\"",
		"/bin/zsh":      "~/.zshrc:",
		"/usr/bin/fish": "config.fish:\n    fish_add_path \"" + bin + "\"",
	} {
		c.env = append(c.env, "SHELL="+shell)
		c.install(want)
	}

	c.fakeTool("shoal", "")
	c.install("Your PATH finds " + c.tools + "/shoal instead")

	c.env = append(c.env, "PATH="+bin+":"+c.tools)
	if out := c.install("installed"); strings.Contains(out, "PATH") {
		t.Errorf("with the client on the PATH:\n%s", out)
	}
}

func TestInstallRefusesABadSite(t *testing.T) {
	bundle := release.ClientFileName("1.1.0", "linux", "amd64")
	sign := func(t *testing.T, s *sitetest.Server, key, namespace string) {
		must(t, os.Remove(s.Path("1.1.0", release.SignatureFile)))
		sitetest.Run(t, "ssh-keygen", "-Y", "sign", "-n", namespace, "-f", key, s.Path("1.1.0", release.ChecksumFile))
	}
	setLatest := func(content string) func(*testing.T, *sitetest.Server) {
		return func(t *testing.T, s *sitetest.Server) { write(t, filepath.Join(s.Dir, release.LatestFile), content) }
	}

	for name, test := range map[string]struct {
		want   string
		change func(*testing.T, *sitetest.Server)
	}{
		"a changed file": {"does not match its signed checksum", func(t *testing.T, s *sitetest.Server) {
			damage(t, s.Path("1.1.0", bundle))
		}},
		"a changed list": {"not signed by a key of Shoal", func(t *testing.T, s *sitetest.Server) {
			damage(t, s.Path("1.1.0", release.ChecksumFile))
		}},
		"a wrong key": {"not signed by a key of Shoal", func(t *testing.T, s *sitetest.Server) {
			key, _ := sitetest.NewKey(t)
			sign(t, s, key, release.SignatureNamespace)
		}},
		"a signature for something else": {"not signed by a key of Shoal", func(t *testing.T, s *sitetest.Server) {
			sign(t, s, s.SigningKey, "git")
		}},
		"no signature": {"cannot download", func(t *testing.T, s *sitetest.Server) {
			must(t, os.Remove(s.Path("1.1.0", release.SignatureFile)))
		}},
		"an old release under a new name": {"do not list " + bundle, func(t *testing.T, s *sitetest.Server) {
			must(t, os.RemoveAll(s.Path("1.1.0", "")))
			must(t, os.Rename(s.Path("1.0.1", ""), s.Path("1.1.0", "")))
		}},
		"an older latest":         {"0.9.0, is older than the installed 1.0.1", setLatest("0.9.0\n")},
		"an older patch":          {"1.0.0, is older than the installed 1.0.1", setLatest("1.0.0\n")},
		"a pre-release as latest": {"does not name a release", setLatest("2.0.0-rc.1\n")},
		"a page as latest":        {"does not name a release", setLatest("1.1.0\n<html>\n")},
		"an empty latest":         {"does not name a release", setLatest("")},
		"an endless latest":       {"cannot download", setLatest(strings.Repeat("1", 3<<20))},
	} {
		t.Run(name, func(t *testing.T) {
			s := sitetest.New(t)
			publishClients(t, s, "1.0.1", "1.1.0")
			c := newComputer(t, s)
			c.install("is installed", "1.0.1")

			test.change(t, s)
			c.checkRefusal(test.want)
		})
	}
}

func TestInstallExplainsTheComputer(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0")

	for want, change := range map[string]func(c *computer){
		"neither curl nor wget":        func(c *computer) { c.removeTool("curl") },
		"Install openssh-client":       func(c *computer) { c.removeTool("ssh-keygen") },
		"neither sha256sum nor shasum": func(c *computer) { c.removeTool("sha256sum") },
		"tar is not installed":         func(c *computer) { c.removeTool("tar") },
		"not for FreeBSD":              func(c *computer) { c.fakeSystem("FreeBSD", "amd64") },
		"not for armv7l":               func(c *computer) { c.fakeSystem("Linux", "armv7l") },
		"no absolute path":             func(c *computer) { c.env = append(c.env, "SHOAL_PREFIX=here") },
		"another place in TMPDIR":      func(c *computer) { c.env = append(c.env, "TMPDIR="+c.root+"/none") },
		"not installed by this script": func(c *computer) { write(c.t, c.link(), "mine") },
		"a place of your own":          func(c *computer) { write(c.t, c.root+"/home/.local", "") },
		"OpenSSH 8.1 or later": func(c *computer) {
			c.fakeTool("ssh-keygen", "echo 'unknown option -- Y' >&2; exit 1")
		},
	} {
		t.Run(want, func(t *testing.T) {
			c := newComputer(t, s)
			change(c)
			c.checkRefusal(want)
		})
	}

	for _, args := range [][]string{{"--help"}, {"1.0"}, {"1.0.0-/../x"}, {"1.0.0", "1.0.0"}} {
		newComputer(t, s).checkRefusal("is not a version", args...)
	}
}

func TestInstallKeepsAClientThatRuns(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0")
	c := newComputer(t, s)
	c.install("is installed")

	s.Add(t, s.Build(t, map[string][]byte{
		release.ClientFileName("1.1.0", "linux", "amd64"): sitetest.Bundle(t,
			map[string][]byte{"shoal/shoal": []byte("#!/bin/sh\nexit 1\n")}),
	}))
	c.checkRefusal("the client does not run")
}

func TestInstallInterrupted(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0", "1.1.0")

	for tool, want := range map[string]string{"curl": "1.0.0", "tar": "1.0.0", "ln": "1.0.0", "mv": "1.1.0"} {
		c := newComputer(t, s)
		c.install("is installed", "1.0.0")

		path, _ := exec.LookPath(tool)
		c.script = strings.Replace(c.script, "set -eu\n", "set -eu; export INSTALLER=$$\n", 1)
		c.fakeTool(tool, path+` "$@"; kill $INSTALLER`)
		if out, err := c.run(); err == nil {
			t.Errorf("a signal after %s did not end it:\n%s", tool, out)
		}

		c.checkOnly(want + " linux/amd64")
	}
}

func TestInstallOnAFullDisk(t *testing.T) {
	need.Root(t)
	s := sitetest.New(t)
	large := make([]byte, 300<<10)
	_, _ = rand.Read(large)
	s.Add(t, s.Build(t, map[string][]byte{
		release.ClientFileName("1.0.0", "linux", "amd64"): sitetest.Bundle(t, map[string][]byte{"shoal/shoal": large}),
	}))

	for _, dir := range []string{"tmp", "home"} {
		c := newComputer(t, s)
		c.addTools("sh", "mount")
		c.shell = []string{"unshare", "--mount", "sh", "-c", `mount -t tmpfs -o size=100k small "$0" || exit
			sh "$@"; status=$?; find "$0" -type f; exit $status`, dir}
		c.checkRefusal("is full.\nFree 400 MB there")
	}
}

// checkCuts runs the script up to each offset that isCut accepts. No prefix may ask the site, or write anything.
func checkCuts(t *testing.T, shell []string, isCut func(script string, offset int) bool) {
	need.Programs(t, shell[0])
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("a cut script asked for %s", r.URL)
	}))
	defer server.Close()

	s := sitetest.New(t)
	s.Publisher.Site = server.URL
	publishClients(t, s, "1.0.0")

	c := newComputer(t, s)
	c.shell = shell
	before, whole := snapshot(t, c.root), strings.TrimSpace(c.script)
	for offset := range len(whole) {
		if !isCut(whole, offset) {
			continue
		}

		c.script = whole[:offset]
		out, err := c.run()
		if hasCode := strings.Contains(c.script, "\n{"); hasCode != (err != nil) ||
			hasCode && !strings.Contains(strings.ToLower(out), "syntax error") && !strings.Contains(out, "EOF") {
			t.Fatalf("cut at byte %d: %v\n%s", offset, err, out)
		}
	}

	checkUnchanged(t, c.root, before)
}

func TestScriptCutAtLines(t *testing.T) {
	checkCuts(t, []string{"sh"}, func(script string, offset int) bool {
		return script[offset] == '\n' || offset > len(script)-50
	})
}

func TestScriptCutAtEveryByte(t *testing.T) {
	if testing.Short() {
		t.Skip("starts 25,000 shells")
	}

	for _, shell := range [][]string{{"dash"}, {"bash", "--posix"}, {"busybox", "sh"}} {
		checkCuts(t, shell, func(string, int) bool { return true })
	}
}

func TestScriptPassesShellcheck(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0")
	sitetest.Run(t, "shellcheck", filepath.Join(s.Dir, site.InstallScript))
}
