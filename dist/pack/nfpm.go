package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/recipe"
)

// packagePrefix is where a .deb or .rpm installs.
const packagePrefix = "/usr"

// uncompressed has the compression that leaves a format's content as it is.
var uncompressed = map[release.Format]string{release.Deb: "none", release.RPM: "gzip:0"}

// packageCompression returns nfpm's name for the way to compress a format.
func (p *packer) packageCompression(format release.Format) string {
	switch {
	case format == release.RPM:
		return "zstd"
	case p.fast:
		return uncompressed[format]
	}

	return "gzip" // Debian 11 cannot read zstd in a package, and xz is slow to unpack
}

// generateRecipe writes what a machine needs, besides the archive's programs, to make the package of a format.
func (p *packer) generateRecipe(t target, format release.Format) (entry, error) {
	entries, err := p.listContents(t, format)
	if err != nil {
		return entry{}, err
	}

	file := filepath.Join(p.tempDir, "uncompressed."+string(format))
	defer os.Remove(file)
	if err := p.writePackage(file, t, format, entries, uncompressed[format]); err != nil {
		return entry{}, err
	}

	pkg, err := os.ReadFile(file)
	if err != nil {
		return entry{}, err
	}

	programs := map[string]string{}
	for _, e := range entries {
		if path.Dir(e.name) == "bin" {
			programs[e.name] = e.source
		}
	}

	inPackageOrder := slices.Sorted(maps.Keys(programs))
	read := func(name string) ([]byte, error) { return os.ReadFile(programs[name]) }
	r, err := recipe.Derive(pkg, inPackageOrder, read)
	if err != nil {
		return entry{}, err
	}

	data, err := json.Marshal(r)
	if err != nil {
		return entry{}, err
	}

	e := dataEntry(recipe.Path(format), filepath.Join(p.tempDir, string(format)+".json"))
	return e, os.WriteFile(e.source, data, e.mode)
}

// writePackage has nfpm write entries to file, a .deb or .rpm.
func (p *packer) writePackage(file string, t target, format release.Format, entries []entry, compression string) error {
	base, err := os.ReadFile("dist/nfpm.yaml")
	if err != nil {
		return err
	}

	var config map[string]any
	if err := yaml.Unmarshal(base, &config); err != nil {
		return fmt.Errorf("dist/nfpm.yaml: %w", err)
	}

	settings := map[string]any{}
	if written, ok := config[string(format)].(map[string]any); ok {
		settings = written
	}

	settings["compression"] = compression
	maps.Copy(config, map[string]any{
		"arch":         t.arch,
		"version":      p.version,
		"mtime":        p.modTime,
		"contents":     packageContents(format, entries),
		string(format): settings,
	})
	text, err := yaml.Marshal(config)
	if err != nil {
		return err
	}

	cmd := exec.Command(filepath.Join(p.binDir, "nfpm"), "package", "--config", "-", "--target", file)
	cmd.Stdin = bytes.NewReader(text)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("nfpm: %w\n%s", err, out)
	}

	return nil
}

// packageContents returns entries in the form of nfpm's configuration.
func packageContents(format release.Format, entries []entry) []map[string]any {
	// rpm removes only the directories that a package lists.
	contents := []map[string]any{
		{"type": "dir", "dst": packagePrefix + "/share/shoal"},
		{"type": "dir", "dst": packagePrefix + "/share/doc/shoal"},
		{"type": "dir", "dst": packagePrefix + "/share/doc/shoal/licenses"},
	}
	for _, e := range entries {
		if format == release.Deb { // Debian's zsh reads site-functions only in /usr/local
			e.name = strings.Replace(e.name, "zsh/site-functions", "zsh/vendor-completions", 1)
		}

		contents = append(contents, map[string]any{
			"src":       e.source,
			"dst":       path.Join(packagePrefix, e.name),
			"file_info": map[string]any{"mode": e.mode},
		})
	}

	return contents
}
