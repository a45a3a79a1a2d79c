package site

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"shoal.dev/shoal/internal/lib/release"
)

const (
	aptDir = "apt"
	rpmDir = "rpm"
	// publicKeyFile, in both, has the OpenPGP keys.
	publicKeyFile = "shoal.asc"

	needOpenPGPKey = "a key in gpg's keyring, for apt and dnf: OPENPGP_KEYS=FINGERPRINT"
)

// channel is a repository of its own, since apt and dnf take the highest version that they see.
type channel struct {
	name   string
	id     string // of the files that configure it, and in dnf
	stable bool
}

var channels = []channel{{"stable", "shoal", true}, {"prerelease", "shoal-prerelease", false}}

// listPackages returns the paths of the channel's files of a format.
func (c channel) listPackages(all map[string]releaseDir, format release.Format) []string {
	var paths []string
	for version, r := range all {
		for _, arch := range architectures {
			if name := release.FileName(version, arch, format); r.has(name) && isStable(version) == c.stable {
				paths = append(paths, filepath.Join(r.path, name))
			}
		}
	}

	return paths
}

func hasPackages(all map[string]releaseDir, format release.Format) bool {
	for _, c := range channels {
		if len(c.listPackages(all, format)) > 0 {
			return true
		}
	}

	return false
}

// stageRepositories writes the repository of each format that some release has.
func (s Site) stageRepositories(ctx context.Context, staging string, all map[string]releaseDir) error {
	hasDeb, hasRPM := hasPackages(all, release.Deb), hasPackages(all, release.RPM)
	if !hasDeb && !hasRPM {
		return nil
	}

	keys, err := s.exportKeys(ctx)
	if err != nil {
		return err
	}

	if hasDeb {
		if err := s.stageApt(ctx, filepath.Join(staging, aptDir), all, keys); err != nil {
			return err
		}
	}
	if hasRPM {
		return s.stageRPM(ctx, staging, all, keys)
	}

	return nil
}

// publicKeys are armored OpenPGP keys.
type publicKeys struct {
	signer string
	all    string // in one block
}

func (s Site) exportKeys(ctx context.Context) (publicKeys, error) {
	if len(s.OpenPGPKeys) == 0 {
		return publicKeys{}, explainMissing(needOpenPGPKey)
	}

	export := func(names ...string) (string, error) {
		return s.runTool(ctx, "", "gpg", append([]string{"--armor", "--export-options", "export-minimal",
			"--export", "--"}, names...)...)
	}

	var keys publicKeys
	for i, name := range s.OpenPGPKeys {
		key, err := export(name)
		if err != nil {
			return publicKeys{}, err
		}
		if key == "" {
			return publicKeys{}, fmt.Errorf("gpg has no key %q; gpg --list-keys shows those that it has", name)
		}
		if i == 0 {
			keys.signer = key
		}
	}

	var err error
	keys.all, err = export(s.OpenPGPKeys...)
	return keys, err
}

// signIndex signs a file with gpg. The mode is --clearsign or --detach-sign.
func (s Site) signIndex(ctx context.Context, mode, output, input string) error {
	_, err := s.runTool(ctx, "", "gpg", "--local-user", s.OpenPGPKeys[0], "--digest-algo", "SHA512", "--armor",
		"--output", output, mode, input)
	return err
}

// stageApt writes the apt repository into dir. Its packages are hard links to the releases' own.
func (s Site) stageApt(ctx context.Context, dir string, all map[string]releaseDir, keys publicKeys) error {
	// In a field of several lines, each is indented, and a dot stands for an empty one.
	signedBy := strings.NewReplacer("\n\n", "\n .\n ", "\n", "\n ").Replace(strings.TrimSpace(keys.all))

	for _, c := range channels {
		pool := filepath.Join(dir, "pool", c.name)
		if err := os.MkdirAll(pool, 0o755); err != nil {
			return err
		}
		for _, deb := range c.listPackages(all, release.Deb) {
			if err := os.Link(deb, filepath.Join(pool, filepath.Base(deb))); err != nil {
				return err
			}
		}

		if err := s.indexApt(ctx, dir, c); err != nil {
			return err
		}

		source := fmt.Sprintf("Types: deb\nURIs: %s/%s\nSuites: %s\nComponents: main\nArchitectures: %s\n"+
			"Signed-By:\n %s\n", s.Publisher.Site, aptDir, c.name, strings.Join(architectures, " "), signedBy)
		if err := writeFile(filepath.Join(dir, c.id+".sources"), source); err != nil {
			return err
		}
	}

	return writeFile(filepath.Join(dir, publicKeyFile), keys.all)
}

func (s Site) indexApt(ctx context.Context, dir string, c channel) error {
	suite := filepath.Join(dir, "dists", c.name)
	for _, arch := range architectures {
		packages, err := s.runTool(ctx, dir, "apt-ftparchive", "--arch", arch, "packages", "pool/"+c.name)
		if err != nil {
			return err
		}
		if err := writeFile(filepath.Join(suite, "main", "binary-"+arch, "Packages"), packages); err != nil {
			return err
		}
	}

	args := []string{"release", "."}
	for _, field := range []string{"Origin=Shoal", "Label=Shoal", "Suite=" + c.name, "Codename=" + c.name,
		"Components=main", "Architectures=" + strings.Join(architectures, " ")} {
		args = append(args, "-o", "APT::FTPArchive::Release::"+field)
	}

	index, err := s.runTool(ctx, suite, "apt-ftparchive", args...)
	if err != nil {
		return err
	}

	unsigned := filepath.Join(suite, "Release")
	if err := writeFile(unsigned, index); err != nil {
		return err
	}

	return s.signIndex(ctx, "--clearsign", filepath.Join(suite, "InRelease"), unsigned)
}

// dnfConfig names a key on the machine. Given an address, `dnf -y` would trust whatever key it finds there one day.
const dnfConfig = `[%s]
name=Shoal (%s)
baseurl=%[3]s/%[2]s
gpgkey=file:///etc/pki/rpm-gpg/RPM-GPG-KEY-shoal
gpgcheck=1
repo_gpgcheck=1
metadata_expire=6h
`

// stageRPM writes the dnf repository. An .rpm holds its signature, so its packages are signed copies of the releases'
// own, which stay reproducible.
func (s Site) stageRPM(ctx context.Context, staging string, all map[string]releaseDir, keys publicKeys) error {
	keyring, signer := filepath.Join(staging, "keyring"), filepath.Join(staging, "signer.asc")
	if err := writeFile(signer, keys.signer); err != nil {
		return err
	}
	if _, err := s.runTool(ctx, "", "rpmkeys", "--dbpath", keyring, "--import", signer); err != nil {
		return err
	}

	for _, c := range channels {
		dir := filepath.Join(staging, rpmDir, c.name)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		for _, rpm := range c.listPackages(all, release.RPM) {
			earlier := filepath.Join(s.Dir, rpmDir, c.name, filepath.Base(rpm))
			if err := s.placeSignedRPM(ctx, dir, rpm, earlier, keyring); err != nil {
				return err
			}
		}

		if err := s.indexRPM(ctx, dir); err != nil {
			return err
		}

		config := fmt.Sprintf(dnfConfig, c.id, c.name, s.Publisher.Site+"/"+rpmDir)
		if err := writeFile(filepath.Join(staging, rpmDir, c.id+".repo"), config); err != nil {
			return err
		}
	}

	return writeFile(filepath.Join(staging, rpmDir, publicKeyFile), keys.all)
}

// placeSignedRPM puts a signed copy of rpm into dir. That is the earlier one if the key in keyring has signed it.
func (s Site) placeSignedRPM(ctx context.Context, dir, rpm, earlier, keyring string) error {
	verify := func(path string) error {
		_, err := s.runTool(ctx, "", "rpmkeys", "--dbpath", keyring, "--define", "_pkgverify_level all",
			"--checksig", path)
		return err
	}

	signed := filepath.Join(dir, filepath.Base(rpm))
	if verify(earlier) == nil {
		return os.Link(earlier, signed)
	}

	gpg, err := exec.LookPath("gpg")
	if err != nil {
		return err
	}
	if err := copyFile(signed, rpm); err != nil {
		return err
	}

	_, err = s.runTool(ctx, "", "rpmsign", "--define", "__gpg "+gpg, "--define", "_gpg_name "+s.OpenPGPKeys[0],
		"--define", "_gpg_digest_algo sha512", "--addsign", signed)
	if err != nil {
		return err
	}
	if err := verify(signed); err != nil {
		return errors.Join(fmt.Errorf("rpm does not accept the key %s; use an RSA key", s.OpenPGPKeys[0]), err)
	}

	return nil
}

func (s Site) indexRPM(ctx context.Context, dir string) error {
	// The default differs between versions of createrepo_c, and every dnf reads gzip.
	_, err := s.runTool(ctx, dir, "createrepo_c", "--no-database", "--general-compress-type", "gz", ".")
	if err != nil {
		return err
	}

	index := filepath.Join(dir, "repodata", "repomd.xml")
	return s.signIndex(ctx, "--detach-sign", index+".asc", index)
}
