package machines

import (
	"archive/tar"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// maxProgramSize limits the client in an archive, in bytes. It takes about 35 MB.
const maxProgramSize = 256 << 20

// fileName captures the version in a [release.FileName].
var fileName = regexp.MustCompile(`^shoal_([^_]+)_\w+\.(tar\.zst|deb|rpm)$`)

// source is a directory with the files of one version. It is safe for concurrent use.
type source struct {
	dir     string
	version string

	// checksums returns the list that files must match, or nil if there is none.
	checksums func() (publisher.Checksums, error)

	verified   memo[[]byte] // by file name
	compressed memo[[]byte] // by architecture
	images     memo[[]byte] // by architecture
}

// memo computes the value of each key once.
type memo[V any] struct{ results sync.Map }

func (m *memo[V]) get(key string, compute func() (V, error)) (V, error) {
	result, _ := m.results.LoadOrStore(key, sync.OnceValues(compute))
	return result.(func() (V, error))()
}

// openSource interprets --from. Missing files and a wrong signature are reported when a file is needed, since adopting
// a swarm needs none. Files that nobody vouches for then cause one line on notices.
func openSource(from string, notices io.Writer) (*source, error) {
	s, err := findSource(from)
	if err != nil {
		return nil, err
	}

	if err := checkInstallable(s.version); err != nil {
		return nil, err
	}

	s.checksums = sync.OnceValues(func() (publisher.Checksums, error) { return readChecksums(s.dir, notices) })
	return s, nil
}

// findSource returns the directory and the version. A directory stands for the client's version or else for the only
// one in it.
func findSource(from string) (*source, error) {
	if from == "" {
		dir, err := clientDir()
		return &source{dir: filepath.Join(dir, release.MachinesDir), version: release.Version()}, err
	}

	if match := fileName.FindStringSubmatch(filepath.Base(from)); match != nil {
		_, err := os.Stat(from)
		return &source{dir: filepath.Dir(from), version: match[1]}, err
	}

	entries, err := os.ReadDir(from)
	if err != nil {
		return nil, fmt.Errorf("--from needs a directory or a file shoal_VERSION_ARCH.tar.zst: %w", err)
	}

	var versions []string
	for _, entry := range entries {
		if match := fileName.FindStringSubmatch(entry.Name()); match != nil && !slices.Contains(versions, match[1]) {
			versions = append(versions, match[1])
		}
	}

	switch {
	case len(versions) == 1:
		return &source{dir: from, version: versions[0]}, nil
	case slices.Contains(versions, release.Version()):
		return &source{dir: from, version: release.Version()}, nil
	case len(versions) == 0:
		return nil, fmt.Errorf("%s has no file shoal_VERSION_ARCH.tar.zst; make packages builds them", from)
	}

	return nil, fmt.Errorf("%s has the versions %s; name one archive with --from", from, strings.Join(versions, ", "))
}

// clientDir returns the directory of this program, behind any links.
func clientDir() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}

	self, err = filepath.EvalSymlinks(self)
	return filepath.Dir(self), err
}

// readChecksums returns the list in dir, after checking its signature. It returns nil if dir has neither.
func readChecksums(dir string, notices io.Writer) (publisher.Checksums, error) {
	list, listErr := os.ReadFile(filepath.Join(dir, release.ChecksumFile))
	signature, err := os.ReadFile(filepath.Join(dir, release.SignatureFile))
	if errors.Is(err, os.ErrNotExist) {
		fmt.Fprintln(notices, "Note: the release's files are not signed.")
		if errors.Is(listErr, os.ErrNotExist) {
			return nil, nil
		}

		return publisher.ParseChecksums(list), listErr
	}
	if err := cmp.Or(err, listErr); err != nil {
		return nil, err
	}

	signer, err := publisher.Load()
	if err != nil {
		return nil, err
	}

	if len(signer.Keys) == 0 {
		fmt.Fprintln(notices, "Note: this client has no key with which to check the release's signature.")
	} else if err := signer.Verify(list, signature); err != nil {
		return nil, fmt.Errorf("%w\nfetch the files in %s again", err, dir)
	}

	return publisher.ParseChecksums(list), nil
}

// goArch converts the output of uname -m to a GOARCH.
func goArch(machine string) string {
	return cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[machine], machine)
}

func (s *source) fileName(arch string, format release.Format) string {
	return filepath.Base(release.FileName(s.version, arch, format))
}

// read returns the file for a machine that needs a format, after checking it against the checksums, if there are any.
// The archive stands in for a missing package, which the machine then makes from it.
//
// The file is read only once, since whoever can write to the directory could replace it between its check and its use.
func (s *source) read(arch string, format release.Format) ([]byte, error) {
	name := s.fileName(arch, format)
	if _, err := os.Stat(filepath.Join(s.dir, name)); err != nil {
		name = s.fileName(arch, release.Archive)
	}

	return s.verified.get(name, func() ([]byte, error) {
		content, err := os.ReadFile(filepath.Join(s.dir, name))
		if errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("%s is not in %s\n"+
				"name its directory with --from, or build a client that has it: make client", name, s.dir)
		}
		if err == nil {
			err = s.verify(name, bytes.NewReader(content))
		}
		if err != nil {
			return nil, err
		}

		return content, nil
	})
}

func (s *source) verify(name string, content io.Reader) error {
	sums, err := s.checksums()
	if err != nil || sums == nil {
		return err
	}

	if matches, err := sums.Match(name, content); err != nil || matches {
		return err
	}

	return fmt.Errorf("%s does not match %s in %s; fetch or build both again", name, release.ChecksumFile, s.dir)
}

// compressedProgram returns the client for Linux, compressed with gzip, which every machine has.
func (s *source) compressedProgram(arch string) ([]byte, error) {
	return s.compressed.get(arch, func() ([]byte, error) {
		return s.repackProgram(arch, func(w io.Writer, _ *tar.Header, program io.Reader) error {
			_, err := io.Copy(w, program)
			return err
		})
	})
}

// image returns an image layer that has only the client for Linux, as /shoal.
func (s *source) image(arch string) ([]byte, error) {
	return s.images.get(arch, func() ([]byte, error) {
		return s.repackProgram(arch, func(w io.Writer, h *tar.Header, program io.Reader) error {
			layer := tar.NewWriter(w)
			if err := layer.WriteHeader(&tar.Header{Name: "shoal", Mode: 0o755, Size: h.Size}); err != nil {
				return err
			}

			_, err := io.Copy(layer, program)
			return cmp.Or(err, layer.Close())
		})
	})
}

// repackProgram passes the client in an archive to write, and returns its output compressed with gzip.
func (s *source) repackProgram(arch string, write func(io.Writer, *tar.Header, io.Reader) error) ([]byte, error) {
	content, err := s.read(arch, release.Archive)
	if err != nil {
		return nil, err
	}

	decoder, err := zstd.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	defer decoder.Close()

	archive := tar.NewReader(io.LimitReader(decoder, maxProgramSize))
	h, err := archive.Next()
	for err == nil && h.Name != "bin/shoal" {
		h, err = archive.Next()
	}

	var out bytes.Buffer
	if err == nil {
		w := gzip.NewWriter(&out)
		err = cmp.Or(write(w, h, archive), w.Close())
	}
	if err != nil {
		path := filepath.Join(s.dir, s.fileName(arch, release.Archive))
		return nil, fmt.Errorf("reading bin/shoal in %s: %w; fetch or build it again", path, err)
	}

	return out.Bytes(), nil
}
