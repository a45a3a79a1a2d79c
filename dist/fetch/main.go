// Command fetch downloads runc, crun and restic from their makers' releases, for `make client`.
//
//	fetch SITE DIR ARCH...
//
// It writes DIR/ARCH/shoal-NAME. The file pins has a line for each: that name, the architecture, the SHA-256 of the
// download, and its path on SITE. The exit code is 75 if SITE does not deliver.
package main

import (
	"bytes"
	"compress/bzip2"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

const (
	maxBytes      = 100 << 20
	timeout       = 10 * time.Minute
	exitUnreached = 75
)

//go:embed pins
var pinsFile string

var errUnreached = errors.New("the download has failed")

type pin struct{ name, sum, url string }

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: fetch SITE DIR ARCH...")
		os.Exit(2)
	}

	for _, arch := range os.Args[3:] {
		err := fetchAll(pinsFile, os.Args[1], os.Args[2], arch)
		if err == nil {
			continue
		}

		fmt.Fprintln(os.Stderr, "fetch:", err)
		if errors.Is(err, errUnreached) {
			os.Exit(exitUnreached)
		}
		os.Exit(1)
	}
}

func fetchAll(pins, site, dir, arch string) error {
	err := fmt.Errorf("there are no programs for %q: name amd64 or arm64", arch)
	for line := range strings.Lines(pins) {
		f := strings.Fields(line)
		if f[1] != arch {
			continue
		}

		p := pin{name: f[0], sum: f[2], url: strings.TrimSuffix(site, "/") + "/" + f[3]}
		err = p.fetch(filepath.Join(dir, arch))
		if err != nil {
			break
		}
	}
	return err
}

func (p pin) matches(data []byte) bool { return fmt.Sprintf("%x", sha256.Sum256(data)) == p.sum }

// fetch writes the program into dir, and keeps the download there for the next time.
func (p pin) fetch(dir string) error {
	kept := filepath.Join(dir, path.Base(p.url))
	data, err := os.ReadFile(kept)
	if err != nil || !p.matches(data) {
		fmt.Println("Fetching", p.url)
		data, err = download(p.url)
	}
	if err != nil {
		return fmt.Errorf("%w: %w\nTry again, or save that file as %s", errUnreached, err, kept)
	}
	if !p.matches(data) {
		return fmt.Errorf("%s does not have the SHA-256 %s: check what stands between you and that site", p.url, p.sum)
	}

	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(kept, data, 0o644)); err != nil {
		return err
	}
	if path.Ext(p.url) == ".bz2" {
		data, err = io.ReadAll(bzip2.NewReader(bytes.NewReader(data)))
		if err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, p.name), data, 0o755)
}

func download(url string) ([]byte, error) {
	resp, err := (&http.Client{Timeout: timeout}).Get(url)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers %s", url, resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxBytes))
}
