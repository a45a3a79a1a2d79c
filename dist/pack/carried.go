package main

import (
	"debug/buildinfo"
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

// listCarried returns entries for shoal-runc and shoal-restic, their licenses, and the list of their parts.
func (p *packer) listCarried(t target) ([]entry, error) {
	var entries []entry
	for _, c := range []release.Carried{release.Runc, release.Restic} {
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

	parts, err := describeCarried(p.programPath(t, release.Runc.FileName()))
	if err != nil {
		return nil, err
	}

	list := dataEntry("share/doc/shoal/carried.txt", filepath.Join(p.tempDir, "carried_"+t.arch+".txt"))
	return append(entries, list), os.WriteFile(list.source, []byte(parts), list.mode)
}

// describeCarried returns a line for each part of the carried programs that Go's build data does not describe: the
// program, the part, its version, its license and its package URL.
func describeCarried(runcPath string) (string, error) {
	runc, err := buildinfo.ReadFile(runcPath)
	if err != nil {
		return "", err
	}

	// dist/programs.sh stamps the program with these words.
	libraries, err := findInFile(runcPath, `with glibc (\S+), libseccomp (\S+) of Debian`)
	if err != nil {
		return "", err
	}

	restic, err := findInFile(filepath.Join(licensesDir, "shoal-restic.txt"), resticHeading)
	if err != nil {
		return "", err
	}

	parts := fmt.Sprintf(`shoal-runc runc %[1]s Apache-2.0 pkg:golang/%[2]s@v%[1]s
shoal-runc glibc %[3]s LGPL-2.1-or-later pkg:deb/debian/glibc@%[3]s
shoal-runc libseccomp %[4]s LGPL-2.1-only pkg:deb/debian/libseccomp@%[4]s
shoal-restic restic %[5]s BSD-2-Clause pkg:deb/debian/restic@%[5]s
`, strings.TrimPrefix(runc.Main.Version, "v"), runc.Main.Path, libraries[0], libraries[1], restic[0])

	for line := range strings.Lines(string(restic[1])) {
		name, version, _ := strings.Cut(strings.TrimSpace(line), " ")
		parts += fmt.Sprintf("shoal-restic %[1]s %[2]s NOASSERTION pkg:deb/debian/%[1]s@%[2]s\n", name, version)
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

// packSources adds the sources that the license of shoal-runc's libraries has a release offer, and returns their path.
// Only `make packages` fetches them.
func (p *packer) packSources() ([]string, error) {
	sources, err := os.ReadFile(filepath.Join(p.binDir, "shoal-runc-sources.tar"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	file := filepath.Join(p.outDir, "shoal-runc-sources_"+p.version+".tar")
	return []string{file}, os.WriteFile(file, sources, 0o644)
}
