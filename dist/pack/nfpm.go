package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/lib/release"
)

// packagePrefix is where a .deb or .rpm installs.
const packagePrefix = "/usr"

// writePackage has nfpm write entries to file, a .deb or .rpm.
func (p *packer) writePackage(file string, t target, format release.Format, entries []entry) error {
	base, err := os.ReadFile("dist/nfpm.yaml")
	if err != nil {
		return err
	}

	// Debian 11 cannot read zstd in a package, and xz is slow to unpack.
	debCompression := "gzip"
	if p.fast {
		debCompression = "none"
	}

	generated, err := yaml.Marshal(map[string]any{
		"arch":     t.arch,
		"version":  p.version,
		"mtime":    p.modTime,
		"contents": packageContents(format, entries),
		"deb":      map[string]string{"compression": debCompression},
	})
	if err != nil {
		return err
	}

	cmd := exec.Command(filepath.Join(p.binDir, "nfpm"), "package", "--config", "-", "--target", file)
	cmd.Stdin = bytes.NewReader(append(base, generated...))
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
