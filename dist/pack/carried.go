package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"shoal.dev/shoal/internal/lib/release"
)

// licensesDir has the licenses of the carried programs. `make licenses` writes it.
const licensesDir = "dist/licenses"

// resticHeading matches the beginning of restic's licenses: its version, and a line for each package that is in it.
const resticHeading = `build of restic (\S+)\. .*\n((?:\t.*\n)+)`

// listCarried returns entries for the carried programs, their licenses, and the list of their parts.
func (p *packer) listCarried(t target) ([]entry, error) {
	var entries []entry
	for _, c := range []release.Carried{release.Runc, release.Crun, release.Restic} {
		path := p.programPath(t, c.FileName())
		if p.carriedDir != "" {
			path = filepath.Join(p.carriedDir, t.arch, c.FileName())
		}

		_, err := os.Stat(path)
		if err != nil && p.fast {
			return nil, nil // as after a plain `make build`
		}
		if err != nil {
			return nil, fmt.Errorf("%w; run: make programs TARGETS=%s/%s", err, t.os, t.arch)
		}

		entries = append(entries, programEntry("bin/"+c.FileName(), path))
	}

	if p.carriedDir != "" {
		return entries, nil // the licenses and the list describe a release's own builds
	}

	licenses, err := os.ReadDir(licensesDir)
	if err != nil {
		return nil, err
	}
	for _, f := range licenses {
		entries = append(entries, dataEntry("share/doc/shoal/licenses/"+f.Name(), filepath.Join(licensesDir, f.Name())))
	}

	parts, err := p.describeCarried(t)
	if err != nil {
		return nil, err
	}

	list := dataEntry("share/doc/shoal/carried.txt", filepath.Join(p.tempDir, "carried_"+t.arch+".txt"))
	return append(entries, list), os.WriteFile(list.source, []byte(parts), list.mode)
}

// describeCarried returns a line for each part of the carried programs that Go's build data does not describe: the
// program, the part, its version, its license and its package URL.
func (p *packer) describeCarried(t target) (string, error) {
	runc, err := describeRuntime(p.programPath(t, release.Runc.FileName()), "runc",
		"pkg:golang/github.com/opencontainers/runc@v")
	if err != nil {
		return "", err
	}

	crun, err := describeRuntime(p.programPath(t, release.Crun.FileName()), "crun", "pkg:github/containers/crun@")
	if err != nil {
		return "", err
	}

	restic, err := findInFile(filepath.Join(licensesDir, "shoal-restic.txt"), resticHeading)
	if err != nil {
		return "", err
	}

	parts := runc + crun + fmt.Sprintf("shoal-restic restic %[1]s BSD-2-Clause pkg:deb/debian/restic@%[1]s\n", restic[0])
	for line := range strings.Lines(string(restic[1])) {
		name, version, _ := strings.Cut(strings.TrimSpace(line), " ")
		parts += fmt.Sprintf("shoal-restic %[1]s %[2]s NOASSERTION pkg:deb/debian/%[1]s@%[2]s\n", name, version)
	}

	return parts, nil
}

// runtimeLicenses has the licenses of the runtimes, and of the libraries in them by Debian's source package.
var runtimeLicenses = map[string]string{
	"runc":       "Apache-2.0",
	"crun":       "GPL-2.0-or-later",
	"glibc":      "LGPL-2.1-or-later",
	"libcap2":    "BSD-3-Clause",
	"libseccomp": "LGPL-2.1-only",
	"systemd":    "LGPL-2.1-or-later",
	"yajl":       "ISC",
}

// describeRuntime returns the lines of describeCarried for a runtime. url is its package URL up to the version.
func describeRuntime(path, name, url string) (string, error) {
	// dist/programs.sh stamps the program with these words.
	stamp, err := findInFile(path, `([0-9.]+), with (glibc [ -~]+?) of Debian`)
	if err != nil {
		return "", err
	}

	describe := func(part, version, url string) string {
		return fmt.Sprintln(filepath.Base(path), part, version, cmp.Or(runtimeLicenses[part], "NOASSERTION"), url+version)
	}

	parts := describe(name, string(stamp[0]), url)
	for library := range strings.SplitSeq(string(stamp[1]), ", ") {
		part, version, _ := strings.Cut(library, " ")
		parts += describe(part, version, "pkg:deb/debian/"+part+"@")
	}
	return parts, nil
}

// findInFile returns the groups of the first match of a regular expression.
func findInFile(path, pattern string) ([][]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	match := regexp.MustCompile(pattern).FindSubmatch(data)
	if match == nil {
		return nil, fmt.Errorf("%s does not name its versions; remove it and run: make programs licenses", path)
	}
	return match[1:], nil
}

// packSources adds the sources that the runtimes' licenses have a release offer, and returns their path.
// Only `make packages` fetches them.
func (p *packer) packSources() ([]string, error) {
	sources, err := os.ReadFile(filepath.Join(p.binDir, "shoal-runtime-sources.tar"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	file := filepath.Join(p.outDir, "shoal-runtime-sources_"+p.version+".tar")
	return []string{file}, os.WriteFile(file, sources, 0o644)
}
