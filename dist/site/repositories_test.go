package site_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/dist/site/sitetest"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/test/need"
)

const nfpm = "../../bin/nfpm"

// marker is the only file of a stand-in package. It holds the version and the architecture.
const marker = "/usr/share/shoal/marker"

// publishPackages adds a release of stand-in packages, which are written by the tool that writes the real ones.
func publishPackages(t *testing.T, s *sitetest.Server, format release.Format, version string) {
	t.Helper()
	dir := t.TempDir()
	files := map[string][]byte{}
	for _, arch := range []string{"amd64", "arm64"} {
		name := release.FileName(version, arch, format)
		write(t, dir+"/marker", version+" "+arch)
		write(t, dir+"/nfpm.yaml", fmt.Sprintf("{name: shoal, version: %q, arch: %s, maintainer: none, "+
			"rpm: {compression: zstd}, contents: [{src: %s/marker, dst: %s}]}", version, arch, dir, marker))
		sitetest.Run(t, nfpm, "package", "--config", dir+"/nfpm.yaml", "--target", dir+"/"+name)
		files[name] = []byte(read(t, dir+"/"+name))
	}

	s.Add(t, s.Build(t, files))
}

// packageManager is the real apt or dnf, as one kind of machine has it.
type packageManager struct {
	format release.Format
	dir    string // of its repository on the site
	suffix string // of the files that configure it
	tools  []string
	// packagePath returns the path in dir of a stable package.
	packagePath func(name string) string
	// installScript brings the root directory $PWD/root, of the architecture $ARCH, up to date from $PWD/sources.
	installScript string

	badFile, badKey string // parts of its messages
}

var apt = packageManager{
	format:      release.Deb,
	dir:         "apt",
	suffix:      ".sources",
	tools:       []string{"apt-ftparchive", "apt-get"},
	packagePath: func(name string) string { return "pool/stable/" + name },
	installScript: `
		mkdir -p root/var/lib/dpkg root/var/log/apt root/var/cache/apt root/etc/apt/preferences.d
		mkdir -p root/var/lib/apt/lists root/etc/apt/apt.conf.d
		touch root/var/lib/dpkg/status
		cat >apt.conf <<-END
			Dir "$PWD/root"; Dir::Etc::SourceParts "$PWD/sources"; Dir::State::status "$PWD/root/var/lib/dpkg/status";
			APT { Architecture "$ARCH"; Architectures { "$ARCH"; }; Sandbox::User "$(id -un)"; };
			DPkg::Options { "--root=$PWD/root"; "--log=/dev/null"; "--force-not-root,architecture,bad-path"; };
		END
		export APT_CONFIG=$PWD/apt.conf
		apt-get update --error-on=any
		apt-get install --yes shoal`,
	badFile: "Hash Sum mismatch",
	badKey:  "NO_PUBKEY",
}

var dnf = packageManager{
	format:      release.RPM,
	dir:         "rpm",
	suffix:      ".repo",
	tools:       []string{"createrepo_c", "rpmsign", "dnf"},
	packagePath: func(name string) string { return "stable/" + name },
	installScript: `
		echo '[main]' >dnf.conf
		sed -i "s|/etc/pki/rpm-gpg/RPM-GPG-KEY-shoal|$PWD/shoal.asc|" sources/*
		[ $ARCH = amd64 ] && machine=x86_64 || machine=aarch64
		unshare --mount sh -c 'mount -t tmpfs sockets /run && exec dnf "$@"' dnf \
			--assumeyes --config dnf.conf --noplugins --installroot $PWD/root --releasever 9 --forcearch $machine \
			--setopt reposdir=$PWD/sources --setopt best=true --setopt retries=1 --refresh install shoal`,
	badFile: "checksum doesn't match",
	badKey:  "repomd.xml GPG signature verification error",
}

func (m packageManager) newSite(t *testing.T) *sitetest.Server {
	t.Helper()
	if m.format == release.RPM {
		need.Root(t) // dnf insists
	}
	need.Programs(t, nfpm)
	need.Programs(t, m.tools...)

	s := sitetest.New(t)
	s.AddOpenPGPKey(t)
	return s
}

// machine is a root directory that a package manager installs into.
type machine struct {
	t    *testing.T
	m    packageManager
	dir  string
	arch string
}

// newMachine configures the repositories with the site's own files, as a user does.
func (m packageManager) newMachine(t *testing.T, s *sitetest.Server, arch string, ids ...string) machine {
	t.Helper()
	dir := t.TempDir()
	write(t, dir+"/shoal.asc", read(t, filepath.Join(s.Dir, m.dir, "shoal.asc")))
	for _, id := range ids {
		write(t, filepath.Join(dir, "sources", id+m.suffix), read(t, filepath.Join(s.Dir, m.dir, id+m.suffix)))
	}

	return machine{t, m, dir, arch}
}

// update installs or upgrades Shoal. It must end with the version want, after failing with wantError if that is given.
func (h machine) update(want, wantError string) {
	h.t.Helper()
	cmd := exec.CommandContext(h.t.Context(), "sh", "-ec", h.m.installScript)
	cmd.Dir, cmd.Env = h.dir, []string{"PATH=/usr/bin:/usr/sbin:/bin:/sbin", "HOME=" + h.dir, "ARCH=" + h.arch}
	out, err := cmd.CombinedOutput()
	if (err != nil) != (wantError != "") || !strings.Contains(string(out), wantError) {
		h.t.Errorf("got %v, want the error %q:\n%s", err, wantError, out)
	}

	if want != "" {
		want += " " + h.arch
	}
	if got, _ := os.ReadFile(h.dir + "/root" + marker); string(got) != want {
		h.t.Fatalf("installed is %q, want %q:\n%s", got, want, out)
	}
}

func forAptAndDnf(t *testing.T, test func(*testing.T, packageManager)) {
	t.Run("apt", func(t *testing.T) { test(t, apt) })
	t.Run("dnf", func(t *testing.T) { test(t, dnf) })
}

func TestRepositoryInstallsAndUpgrades(t *testing.T) {
	forAptAndDnf(t, func(t *testing.T, m packageManager) {
		s := m.newSite(t)
		publishPackages(t, s, m.format, "1.0.0")
		first := filepath.Join(s.Dir, m.dir, m.packagePath(release.FileName("1.0.0", "amd64", m.format)))
		before := snapshot(t, first)

		publishPackages(t, s, m.format, "1.1.0-dev.2+0a1b")
		checkUnchanged(t, first, before)

		stable := m.newMachine(t, s, "amd64", "shoal")
		early := m.newMachine(t, s, "arm64", "shoal", "shoal-prerelease")
		stable.update("1.0.0", "")
		early.update("1.1.0-dev.2+0a1b", "")

		publishPackages(t, s, m.format, "1.1.0")
		early.update("1.1.0", "")
	})
}

// replaceRepository gives s the repository of other.
func (m packageManager) replaceRepository(t *testing.T, s *sitetest.Server, other string) {
	t.Helper()
	must(t, os.RemoveAll(filepath.Join(s.Dir, m.dir)))
	must(t, os.CopyFS(filepath.Join(s.Dir, m.dir), os.DirFS(filepath.Join(other, m.dir))))
}

func TestRepositoryRefusals(t *testing.T) {
	forAptAndDnf(t, func(t *testing.T, m packageManager) {
		s := m.newSite(t)
		publishPackages(t, s, m.format, "1.0.0")
		older := t.TempDir()
		must(t, os.CopyFS(older, os.DirFS(s.Dir)))

		publishPackages(t, s, m.format, "1.1.0")
		h := m.newMachine(t, s, "amd64", "shoal")
		h.update("1.1.0", "")

		t.Log("an older index")
		m.replaceRepository(t, s, older)
		h.update("1.1.0", "")

		t.Log("a changed file")
		publishPackages(t, s, m.format, "1.2.0")
		changed := filepath.Join(s.Dir, m.dir, m.packagePath(release.FileName("1.2.0", "amd64", m.format)))
		damage(t, changed)
		h.update("1.1.0", m.badFile)

		planted := read(t, changed)
		s.Add(t, "")
		if read(t, changed) == planted {
			t.Error("the next run signed an index with the changed file")
		}

		t.Log("a wrong key")
		right := s.OpenPGPKeys
		s.OpenPGPKeys = nil
		s.AddOpenPGPKey(t)
		publishPackages(t, s, m.format, "1.3.0")
		h.update("1.1.0", m.badKey)

		t.Log("the right one again")
		s.OpenPGPKeys = right
		s.Add(t, "")
		h.update("1.3.0", "")
	})
}

func TestRepositorySpareKey(t *testing.T) {
	forAptAndDnf(t, func(t *testing.T, m packageManager) {
		s := m.newSite(t)
		s.AddOpenPGPKey(t)
		publishPackages(t, s, m.format, "1.0.0")
		h := m.newMachine(t, s, "amd64", "shoal")
		h.update("1.0.0", "")

		s.OpenPGPKeys = s.OpenPGPKeys[1:]
		s.Add(t, "")
		m.newMachine(t, s, "amd64", "shoal").update("1.0.0", "")

		publishPackages(t, s, m.format, "1.1.0")
		h.update("1.1.0", "")
	})
}

// TestRepositoryChecksEachRPM signs an index that lists a package without a signature.
func TestRepositoryChecksEachRPM(t *testing.T) {
	s := dnf.newSite(t)
	publishPackages(t, s, release.RPM, "1.0.0")

	name, dir := release.FileName("1.0.0", "amd64", release.RPM), filepath.Join(s.Dir, "rpm", "stable")
	write(t, filepath.Join(dir, name), read(t, s.Path("1.0.0", name)))
	sitetest.Run(t, "createrepo_c", dir)
	sitetest.Run(t, "gpg", "--homedir", s.GnuPGHome, "--yes", "--armor", "--detach-sign", dir+"/repodata/repomd.xml")

	dnf.newMachine(t, s, "amd64", "shoal").update("", "is not signed")
}
