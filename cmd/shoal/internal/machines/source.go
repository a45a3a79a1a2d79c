package machines

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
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
)

// maxProgramSize limits the client in an archive, in bytes. It takes about 35 MB.
const maxProgramSize = 256 << 20

// fileName captures the version in a [release.FileName].
var fileName = regexp.MustCompile(`^shoal_([^_]+)_\w+\.(tar\.zst|deb|rpm)$`)

// source is a directory with the files of one version. It is safe for concurrent use.
type source struct {
	dir     string
	version string

	verified   memo[string] // paths by file name
	compressed memo[[]byte] // by architecture
	images     memo[[]byte] // by architecture
}

// memo computes the value of each key once.
type memo[V any] struct{ results sync.Map }

func (m *memo[V]) get(key string, compute func() (V, error)) (V, error) {
	result, _ := m.results.LoadOrStore(key, sync.OnceValues(compute))
	return result.(func() (V, error))()
}

// openSource interprets --from. A directory stands for the client's version or else for the only one in it. Missing
// files are reported when they are needed, since adopting a swarm needs none.
func openSource(from string) (*source, error) {
	if from == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}

		self, err = filepath.EvalSymlinks(self)
		return &source{dir: filepath.Join(filepath.Dir(self), release.MachinesDir), version: release.Version()}, err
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

// goArch converts the output of uname -m to a GOARCH.
func goArch(machine string) string {
	return cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[machine], machine)
}

// locate returns the path of a file, after checking it against the directory's checksums, if there are any.
func (s *source) locate(arch string, format release.Format) (string, error) {
	name := filepath.Base(release.FileName(s.version, arch, format))
	return s.verified.get(name, func() (string, error) {
		f, err := os.Open(filepath.Join(s.dir, name))
		if errors.Is(err, os.ErrNotExist) {
			return "", fmt.Errorf("%s is not in %s\n"+
				"name its directory with --from; make packages builds it into dist/out", name, s.dir)
		}
		if err != nil {
			return "", err
		}
		defer f.Close()

		return f.Name(), s.verify(name, f)
	})
}

func (s *source) verify(name string, content io.Reader) error {
	sums, err := os.ReadFile(filepath.Join(s.dir, release.ChecksumFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	hash := sha256.New()
	if _, err := io.Copy(hash, content); err != nil {
		return err
	}

	sum := hex.EncodeToString(hash.Sum(nil))
	for line := range strings.Lines(string(sums)) {
		if strings.HasSuffix(strings.TrimSpace(line), name) && strings.Contains(strings.ToLower(line), sum) {
			return nil
		}
	}

	return fmt.Errorf("%s does not match %s in %s; fetch or build both again", name, release.ChecksumFile, s.dir)
}

func (s *source) open(arch string, format release.Format) (*os.File, error) {
	path, err := s.locate(arch, format)
	if err != nil {
		return nil, err
	}

	return os.Open(path)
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
	f, err := s.open(arch, release.Archive)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	decoder, err := zstd.NewReader(f)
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
		return nil, fmt.Errorf("reading bin/shoal in %s: %w; fetch or build it again", f.Name(), err)
	}

	return out.Bytes(), nil
}
