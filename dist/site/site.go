// Package site writes the static files of a download site:
//
//	releases/VERSION/  the files of `make packages` and an SPDX list, under signed checksums
//	latest             the highest version that is no pre-release
//	install.sh         installs the client's bundle
//	apt/, rpm/         the repositories, each with the channels "stable" and "prerelease"
//	docs/              the manual of the latest release
//
// The releases and the manual are the site's only state. A run adds one release and never changes another. It verifies
// them all, and derives the rest from them anew, so it never signs a file that was added to the directory by other
// means.
package site

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// InstallScript is the script's path below the site's address.
const InstallScript = "install.sh"

// stagingDir holds what a run has made, until all of it is ready. It also keeps a second run out.
const stagingDir = ".staging"

const manualDir = "docs"

//go:embed install.sh
var installTemplate string

// plainAddress matches an address that needs no quoting in a script, or in the configuration of apt and dnf.
var plainAddress = regexp.MustCompile(`^[\w.:/\[\]~%@-]+$`)

// Site is a directory to upload, and what it takes to add to it.
type Site struct {
	Dir       string
	Publisher publisher.Publisher
	// SigningKey is the file of one of the publisher's keys, for ssh-keygen.
	SigningKey string
	// OpenPGPKeys name keys in gpg's keyring. The first signs the repositories, and their users trust all. Only a
	// site without a .deb or an .rpm needs none.
	OpenPGPKeys []string
	// GnuPGHome replaces gpg's usual directory.
	GnuPGHome string
	// ConsoleLockFile is the console's package-lock.json, which names the packages that are bundled into shoald.
	ConsoleLockFile string
	// AllowPartial accepts a release that lacks some systems or formats. A pre-release always may.
	AllowPartial bool
	// Manual is the directory that `make docs` wrote, or "". ManualVersion is the version that it describes.
	Manual, ManualVersion string
}

// Publish adds the signed release in the directory from, and returns its version and that of `latest`, if there is
// one. If from is "", or is published already, it only derives the other files anew. After an error in anything but
// the last renames, the site is as it was.
func (s Site) Publish(ctx context.Context, from string) (version, latest string, err error) {
	if err := s.checkSettings(); err != nil {
		return "", "", err
	}

	staging, err := s.lock()
	if err != nil {
		return "", "", err
	}
	defer os.RemoveAll(staging)

	all, err := s.readPublished()
	if err != nil {
		return "", "", err
	}

	if from != "" {
		added, err := s.stageRelease(ctx, staging, from, all)
		if err != nil {
			return "", "", err
		}

		version, all[added.version] = added.version, added
	}
	if len(all) == 0 {
		return "", "", fmt.Errorf("%s has no release", s.Dir)
	}

	if err := s.stageRepositories(ctx, staging, all); err != nil {
		return "", "", err
	}
	if err := writeFile(filepath.Join(staging, InstallScript), s.renderInstallScript()); err != nil {
		return "", "", err
	}

	latest = findLatest(all)
	if latest != "" {
		if err := writeFile(filepath.Join(staging, release.LatestFile), latest+"\n"); err != nil {
			return "", "", err
		}
	}

	if s.PublishesManual(latest) {
		if err := os.CopyFS(filepath.Join(staging, manualDir), os.DirFS(s.Manual)); err != nil {
			return "", "", fmt.Errorf("copying the manual from %s: %w", s.Manual, err)
		}
	}

	return version, latest, s.commit(staging, version)
}

// PublishesManual reports whether the manual replaces that of a site with this latest release. The site describes
// what install.sh installs, so a pre-release or a patch of an older series leaves the manual as it is.
func (s Site) PublishesManual(latest string) bool {
	describesLatest := latest == "" || latest == s.ManualVersion
	return s.Manual != "" && describesLatest
}

// checkSettings names everything that is missing at once.
func (s Site) checkSettings() error {
	const conf = "in publisher.conf, or in the file that " + publisher.Variable + " names"

	var missing []string
	if s.Publisher.Site == "" {
		missing = append(missing, `its address: a line "site https://HOST"`+"\n    "+conf)
	}
	if len(s.Publisher.Keys) == 0 {
		missing = append(missing, `the public keys of releases: lines "key ssh-ed25519 AAAA…"`+"\n    "+conf)
	}
	if s.SigningKey == "" {
		missing = append(missing, "the private key of one of them: SIGNING_KEY=FILE")
	}
	if s.Dir == "" {
		missing = append(missing, "its directory, with all earlier releases: SITE_DIR=DIRECTORY")
	}
	if len(missing) > 0 {
		if len(s.OpenPGPKeys) == 0 {
			missing = append(missing, needOpenPGPKey)
		}
		return explainMissing(missing...)
	}

	if !plainAddress.MatchString(s.Publisher.Site) {
		return fmt.Errorf("the address %q has a character that a shell, apt or dnf would misread", s.Publisher.Site)
	}

	return nil
}

func explainMissing(what ...string) error {
	return fmt.Errorf("the site needs\n  - %s\nSee docs/internals/releasing.md", strings.Join(what, "\n  - "))
}

// lock makes the staging directory and returns its absolute path.
func (s Site) lock() (string, error) {
	staging, err := filepath.Abs(filepath.Join(s.Dir, stagingDir))
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(s.Dir, 0o755); err != nil {
		return "", err
	}

	err = os.Mkdir(staging, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return "", fmt.Errorf("another run is writing this site; if it was killed, remove %s", staging)
	}

	return staging, err
}

func (s Site) renderInstallScript() string {
	var signers []string
	for _, key := range s.Publisher.Keys {
		signers = append(signers, "shoal "+strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))))
	}

	return strings.NewReplacer(
		"@SITE@", s.Publisher.Site,
		"@SIGNERS@", strings.Join(signers, "\n"),
		"@NAMESPACE@", release.SignatureNamespace,
		"@LATEST@", release.LatestFile,
		"@RELEASES@", release.ReleasesDir,
		"@SUMS@", release.ChecksumFile,
		"@SIGNATURE@", release.SignatureFile,
	).Replace(installTemplate)
}

// commit moves what was staged into the site, each thing before those that point to it.
func (s Site) commit(staging, version string) error {
	if err := os.MkdirAll(filepath.Join(s.Dir, release.ReleasesDir), 0o755); err != nil {
		return err
	}

	names := []string{aptDir, rpmDir, manualDir, InstallScript, release.LatestFile}
	if version != "" {
		names = slices.Insert(names, 0, filepath.Join(release.ReleasesDir, version))
	}

	for _, name := range names {
		staged, final := filepath.Join(staging, name), filepath.Join(s.Dir, name)
		info, err := os.Stat(staged)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}

		if info.IsDir() { // which a rename does not replace
			if err := os.Rename(final, staged+".old"); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		if err := os.Rename(staged, final); err != nil {
			return err
		}
	}

	return nil
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(content), 0o644)
}

// toolPackages has the Debian package of each tool.
var toolPackages = map[string]string{
	"apt-ftparchive": "apt-utils",
	"createrepo_c":   "createrepo-c",
	"gpg":            "gnupg",
	"rpmkeys":        "rpm",
	"rpmsign":        "rpm",
}

// runTool runs a program in dir and returns its output.
func (s Site) runTool(ctx context.Context, dir, tool string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Stdin = os.Stdin // by which gpg finds the terminal, to ask for a passphrase
	if s.GnuPGHome != "" {
		cmd.Env = append(cmd.Environ(), "GNUPGHOME="+s.GnuPGHome)
	}

	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", fmt.Errorf("%s is not installed; Debian has it in the package %s", tool, toolPackages[tool])
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", tool, err, bytes.TrimSpace(stderr.Bytes()))
	}

	return string(out), nil
}
