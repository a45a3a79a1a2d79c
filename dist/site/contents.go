package site

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zip"
	"github.com/klauspost/compress/zstd"

	"shoal.dev/shoal/internal/lib/release"
)

// carriedFile is where an archive lists what Go's build data cannot tell of the programs that it carries.
const carriedFile = "share/doc/shoal/carried.txt"

var clientSystems = []string{"linux", "darwin", "windows"}

// component is a piece of other people's software.
type component struct {
	name    string
	version string
	license string // an SPDX expression, or ""
	purl    string // a package URL, by which scanners know it
}

// program is an executable in one of a release's files.
type program struct {
	name       string
	platform   string // GOOS/GOARCH
	sha256     string
	built      time.Time
	components []component
}

// listPrograms returns the programs in a release's archives and bundles. The .deb and the .rpm have the archive's.
func (r releaseDir) listPrograms(console []component) ([]program, error) {
	var all []program
	for _, arch := range architectures {
		files := [][2]string{{release.FileName(r.version, arch, release.Archive), "linux"}}
		for _, system := range clientSystems {
			files = append(files, [2]string{release.ClientFileName(r.version, system, arch), system})
		}

		for _, file := range files {
			name, system := file[0], file[1]
			if !r.has(name) {
				continue
			}

			programs, err := readPrograms(filepath.Join(r.path, name), system+"/"+arch)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}

			for _, p := range programs {
				if p.name == "shoald" {
					p.components = append(p.components, console...)
				}
				if !slices.ContainsFunc(all, p.isSame) {
					all = append(all, p)
				}
			}
		}
	}

	return all, nil
}

func (p program) isSame(other program) bool {
	return p.name == other.name && p.platform == other.platform
}

func readPrograms(archive, platform string) ([]program, error) {
	var programs []program
	var carried map[string][]component
	err := walkArchive(archive, func(name string, info fs.FileInfo, r io.Reader) error {
		if name != carriedFile && (!info.Mode().IsRegular() || info.Mode()&0o100 == 0) {
			return nil
		}

		content, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		if name == carriedFile {
			carried, err = parseCarried(string(content))
			return err
		}

		p := program{
			name:     path.Base(name),
			platform: platform,
			sha256:   fmt.Sprintf("%x", sha256.Sum256(content)),
			built:    info.ModTime(),
		}
		if data, err := buildinfo.Read(bytes.NewReader(content)); err == nil { // or else it is not written in Go
			p.components = listModules(data)
		}

		programs = append(programs, p)
		return nil
	})

	for i, p := range programs {
		programs[i].components = slices.Concat(carried[p.name], p.components)
	}

	return programs, err
}

// walkArchive calls visit for each entry of a .zip, .tar.gz or .tar.zst.
func walkArchive(archive string, visit func(name string, info fs.FileInfo, content io.Reader) error) error {
	if filepath.Ext(archive) == ".zip" {
		return walkZip(archive, visit)
	}

	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()

	plain, err := decompress(f)
	if err != nil {
		return err
	}
	defer plain.Close()

	for entries := tar.NewReader(plain); ; {
		h, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(h.Name, h.FileInfo(), entries); err != nil {
			return err
		}
	}
}

func decompress(f *os.File) (io.ReadCloser, error) {
	if filepath.Ext(f.Name()) == ".gz" {
		return gzip.NewReader(f)
	}

	decoder, err := zstd.NewReader(f)
	if err != nil {
		return nil, err
	}

	return decoder.IOReadCloser(), nil
}

func walkZip(archive string, visit func(string, fs.FileInfo, io.Reader) error) error {
	z, err := zip.OpenReader(archive)
	if err != nil {
		return err
	}
	defer z.Close()

	for _, entry := range z.File {
		content, err := entry.Open()
		if err != nil {
			return err
		}

		err = visit(entry.Name, entry.FileInfo(), content)
		content.Close()
		if err != nil {
			return err
		}
	}

	return nil
}

// listModules returns Go's library and the modules that the linker recorded in a program.
func listModules(info *buildinfo.BuildInfo) []component {
	goVersion, _, _ := strings.Cut(strings.TrimPrefix(info.GoVersion, "go"), " ")
	modules := []component{goModule("stdlib", goVersion)}
	modules[0].license = "BSD-3-Clause"

	for _, m := range append(info.Deps, &info.Main) {
		if m.Replace != nil {
			m = m.Replace
		}
		if strings.HasPrefix(m.Version, "v") { // the others are directories of this repository
			modules = append(modules, goModule(m.Path, m.Version))
		}
	}

	return modules
}

func goModule(name, version string) component {
	return component{name: name, version: version, purl: packageURL("golang", name, version)}
}

func packageURL(kind, name, version string) string {
	escape := strings.NewReplacer("@", "%40", "+", "%2B").Replace
	return "pkg:" + kind + "/" + escape(name) + "@" + escape(version)
}

// parseCarried returns the components in [carriedFile] by program.
func parseCarried(text string) (map[string][]component, error) {
	carried := map[string][]component{}
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		if len(words) != 5 {
			return nil, fmt.Errorf("%s: %q is not PROGRAM NAME VERSION LICENSE PACKAGE-URL", carriedFile, line)
		}

		carried[words[0]] = append(carried[words[0]], component{words[1], words[2], words[3], words[4]})
	}

	return carried, nil
}

// readConsolePackages returns the packages in a package-lock.json that are not only for development.
func readConsolePackages(lockFile string) ([]component, error) {
	text, err := os.ReadFile(lockFile)
	if err != nil {
		return nil, err
	}

	var lock struct {
		Packages map[string]struct {
			Version, License string
			Dev              bool
		}
	}
	if err := json.Unmarshal(text, &lock); err != nil {
		return nil, fmt.Errorf("%s: %w", lockFile, err)
	}

	var packages []component
	for _, dir := range slices.Sorted(maps.Keys(lock.Packages)) {
		if p := lock.Packages[dir]; dir != "" && !p.Dev {
			const parent = "node_modules/"
			name := dir[strings.LastIndex(dir, parent)+len(parent):]
			packages = append(packages, component{name, p.Version, p.License, packageURL("npm", name, p.Version)})
		}
	}

	return packages, nil
}
