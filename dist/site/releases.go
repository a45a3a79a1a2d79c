package site

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/semver"

	"shoal.dev/shoal/internal/lib/release"
)

var (
	architectures = []string{"amd64", "arm64"}

	// checksumLine captures a checksum and the name of a file in the same directory.
	checksumLine = regexp.MustCompile(`^([0-9a-f]{64})  (\w[\w.+-]*)\n$`)
	// versionInName captures the version in a [release.FileName] or a [release.ClientFileName].
	versionInName = regexp.MustCompile(`^shoal(?:-client)?_([^_]+)_`)
)

// releaseDir is a directory whose files match its signed checksums.
type releaseDir struct {
	path    string
	version string
	sums    map[string]string // by file name
}

func (r releaseDir) has(name string) bool { return r.sums[name] != "" }

// isStable reports whether a version is a release proper. A build of changed sources has a suffix after a plus.
func isStable(version string) bool { return !strings.ContainsAny(version, "-+") }

// findLatest returns the highest stable version, or "".
func findLatest(all map[string]releaseDir) string {
	latest := ""
	for version := range all {
		if isStable(version) && semver.Compare("v"+version, "v"+latest) > 0 {
			latest = version
		}
	}

	return latest
}

// readPublished verifies the site's releases, and returns them by version.
func (s Site) readPublished() (map[string]releaseDir, error) {
	dir := filepath.Join(s.Dir, release.ReleasesDir)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	all := map[string]releaseDir{}
	for _, entry := range entries {
		if !entry.IsDir() { // such as a page that lists them
			continue
		}

		r, err := s.readRelease(filepath.Join(dir, entry.Name()))
		if err == nil && r.version != entry.Name() {
			err = fmt.Errorf("it holds the version %s", r.version)
		}
		if err != nil {
			return nil, fmt.Errorf("the published release %s: %w\nRestore it from a copy. "+
				"If its key was replaced, sign it again:\nsee docs/internals/releasing.md", entry.Name(), err)
		}

		all[r.version] = r
	}

	// Without this, an incomplete copy of the site would take every user back.
	latestFile := filepath.Join(s.Dir, release.LatestFile)
	if text, err := os.ReadFile(latestFile); err == nil {
		if latest := strings.TrimSpace(string(text)); all[latest].version == "" {
			return nil, fmt.Errorf("the latest release, %s, is not in %s\nRestore it or, to withdraw it, remove %s too",
				latest, dir, latestFile)
		}
	}

	return all, nil
}

// readRelease verifies the signature in dir, and every file that it covers.
func (s Site) readRelease(dir string) (releaseDir, error) {
	list, err := os.ReadFile(filepath.Join(dir, release.ChecksumFile))
	if err != nil {
		return releaseDir{}, err
	}

	signature, err := os.ReadFile(filepath.Join(dir, release.SignatureFile))
	if err != nil {
		return releaseDir{}, err
	}
	if err := s.Publisher.Verify(list, signature); err != nil {
		return releaseDir{}, err
	}

	r, err := parseChecksums(string(list))
	if err != nil {
		return releaseDir{}, err
	}

	r.path = dir
	for name, want := range r.sums {
		got, err := copyAndHash(io.Discard, filepath.Join(dir, name))
		if err != nil {
			return releaseDir{}, err
		}
		if got != want {
			return releaseDir{}, fmt.Errorf("%s does not match its checksum", name)
		}
	}

	return r, nil
}

// parseChecksums returns the sums of a list, and the one version that its names hold.
func parseChecksums(list string) (releaseDir, error) {
	r := releaseDir{sums: map[string]string{}}
	for line := range strings.Lines(list) {
		match := checksumLine.FindStringSubmatch(line)
		if match == nil {
			return releaseDir{}, fmt.Errorf("%s has the line %q", release.ChecksumFile, line)
		}

		r.sums[match[2]] = match[1]
		if named := versionInName.FindStringSubmatch(match[2]); named != nil {
			if r.version != "" && r.version != named[1] {
				return releaseDir{}, fmt.Errorf("%s lists both %s and %s", release.ChecksumFile, r.version, named[1])
			}
			r.version = named[1]
		}
	}

	if v := "v" + r.version; semver.Canonical(v)+semver.Build(v) != v {
		return releaseDir{}, fmt.Errorf("%s lists no file with a version such as 1.2.3", release.ChecksumFile)
	}

	return r, nil
}

// stageRelease returns the site's form of the release in from. Unless it is among published, it is copied into
// staging, with its SPDX list and a signature that covers that too.
func (s Site) stageRelease(ctx context.Context, staging, from string, published map[string]releaseDir) (
	releaseDir, error) {
	built, err := s.readRelease(from)
	if err != nil {
		return releaseDir{}, fmt.Errorf("%s has no signed release: %w\nBuild one: make packages SIGNING_KEY=FILE",
			from, err)
	}

	if earlier, ok := published[built.version]; ok {
		return earlier, checkSame(built, earlier)
	}
	if missing := built.listMissing(); len(missing) > 0 && isStable(built.version) && !s.AllowPartial {
		return releaseDir{}, fmt.Errorf("%s lacks these files, and a published version cannot get more:\n  %s\n"+
			"Build it for all TARGETS, or publish it as it is with PARTIAL=1", from, strings.Join(missing, "\n  "))
	}

	dir := filepath.Join(staging, release.ReleasesDir, built.version)
	var list strings.Builder
	for _, name := range slices.Sorted(maps.Keys(built.sums)) {
		if err := copyFile(filepath.Join(dir, name), filepath.Join(from, name)); err != nil {
			return releaseDir{}, err
		}
		fmt.Fprintf(&list, "%s  %s\n", built.sums[name], name)
	}

	contents, err := s.describeRelease(built)
	if err != nil {
		return releaseDir{}, fmt.Errorf("listing the contents of %s: %w", from, err)
	}
	if err := writeFile(filepath.Join(dir, spdxFileName(built.version)), string(contents)); err != nil {
		return releaseDir{}, err
	}
	fmt.Fprintf(&list, "%x  %s\n", sha256.Sum256(contents), spdxFileName(built.version))

	listFile := filepath.Join(dir, release.ChecksumFile)
	if err := writeFile(listFile, list.String()); err != nil {
		return releaseDir{}, err
	}
	if err := s.Publisher.Sign(ctx, listFile, s.SigningKey); err != nil {
		return releaseDir{}, err
	}

	return s.readRelease(dir)
}

// checkSame returns an error unless a published release has exactly the files of a build.
func checkSame(built, published releaseDir) error {
	sums := maps.Clone(published.sums)
	delete(sums, spdxFileName(published.version))
	if !maps.Equal(built.sums, sums) {
		return fmt.Errorf("%s is published with other files than those in %s\n"+
			"A published version never changes: give this build a new one", built.version, built.path)
	}

	return nil
}

// listMissing returns the files that a build for all systems has, and this one lacks.
func (r releaseDir) listMissing() []string {
	var all []string
	for _, arch := range architectures {
		for _, format := range []release.Format{release.Archive, release.Deb, release.RPM} {
			all = append(all, release.FileName(r.version, arch, format))
		}
		for _, system := range clientSystems {
			all = append(all, release.ClientFileName(r.version, system, arch))
		}
	}

	return slices.DeleteFunc(all, r.has)
}

// copyAndHash writes a file to w and returns its SHA-256.
func copyAndHash(w io.Writer, path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	hash := sha256.New()
	_, err = io.Copy(io.MultiWriter(w, hash), f)
	return hex.EncodeToString(hash.Sum(nil)), err
}

func copyFile(to, from string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}

	f, err := os.Create(to)
	if err != nil {
		return err
	}

	_, err = copyAndHash(f, from)
	return errors.Join(err, f.Close())
}
