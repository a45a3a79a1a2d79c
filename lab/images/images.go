// Package images builds the images that the lab's registry serves: the hello web server, the distribution's static
// busybox, and real software from its packages. It writes OCI layouts and needs neither Docker nor a registry.
//
// Builds are reproducible: the same binary gives the same digest.
package images

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// epoch is the timestamp of everything in an image, so that its digest depends only on its content.
var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

const usualPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Annotations that name an image in a layout. The OCI one holds the tag and containerd's the full name.
const (
	annotationRef  = "org.opencontainers.image.ref.name"
	annotationName = "io.containerd.image.name"
)

// Image is an image and its short name, such as "hello:1".
type Image struct {
	Name  string
	Image v1.Image
}

// Hello builds the image hello:version from the binary at program.
func Hello(version, program string) (Image, error) {
	bin, err := os.ReadFile(program)
	if err != nil {
		return Image{}, err
	}

	img, err := buildImage([]entry{
		dir("etc"),
		file("etc/passwd", 0o644, []byte("root:x:0:0:root:/:/hello\nnobody:x:65534:65534:nobody:/:/hello\n")),
		dir("tmp", 0o1777),
		file("hello", 0o755, bin),
	}, v1.Config{
		Entrypoint:   []string{"/hello"},
		ExposedPorts: map[string]struct{}{"80/tcp": {}, "80/udp": {}},
		Env:          []string{"PATH=/"},
		Labels:       map[string]string{"org.opencontainers.image.version": version},
	})
	return Image{Name: "hello:" + version, Image: img}, err
}

// Busybox builds an image from a static busybox binary, with a symlink for each applet.
func Busybox(program string) (Image, error) {
	bin, err := os.ReadFile(program)
	if err != nil {
		return Image{}, fmt.Errorf("%w (install the package busybox-static)", err)
	}

	applets, err := exec.Command(program, "--list").Output()
	if err != nil {
		return Image{}, fmt.Errorf("%s --list: %w", program, err)
	}

	entries := []entry{
		dir("bin"), file("bin/busybox", 0o755, bin),
		dir("dev"), dir("etc"),
		file("etc/group", 0o644, []byte("root:x:0:\nnogroup:x:65534:\n")),
		file("etc/passwd", 0o644, []byte("root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n")),
		dir("proc"), dir("root", 0o700), dir("sys"), dir("tmp", 0o1777), dir("usr"), link("usr/bin", "../bin"),
		dir("var"), dir("var/tmp", 0o1777),
	}
	for a := range strings.FieldsSeq(string(applets)) {
		if a != "busybox" {
			entries = append(entries, link("bin/"+filepath.Base(a), "busybox"))
		}
	}

	img, err := buildImage(entries, v1.Config{
		Cmd: []string{"sh"},
		Env: []string{usualPath},
	})
	return Image{Name: "busybox:latest", Image: img}, err
}

// entry is one file of a layer.
type entry struct {
	header tar.Header
	data   []byte
}

func dir(path string, mode ...int64) entry {
	m := int64(0o755)
	if len(mode) > 0 {
		m = mode[0]
	}
	return entry{header: tar.Header{Typeflag: tar.TypeDir, Name: path + "/", Mode: m}}
}

func file(path string, mode int64, data []byte) entry {
	return entry{header: tar.Header{
		Typeflag: tar.TypeReg,
		Name:     path,
		Mode:     mode,
		Size:     int64(len(data)),
	}, data: data}
}

func link(path, target string) entry {
	return entry{header: tar.Header{
		Typeflag: tar.TypeSymlink,
		Name:     path,
		Linkname: target,
		Mode:     0o777,
	}}
}

// buildImage builds an image of one compressed layer.
func buildImage(entries []entry, config v1.Config) (v1.Image, error) {
	archive, err := pack(entries)
	if err != nil {
		return nil, err
	}

	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(archive)), nil
	}, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}

	return assemble(config, layer)
}

// newPlainLayer returns a layer that is not compressed, which a large one's pull would spend its time on.
func newPlainLayer(entries []entry) (v1.Layer, error) {
	archive, err := pack(entries)
	return static.NewLayer(archive, types.OCIUncompressedLayer), err
}

// pack returns a tar archive of the entries.
func pack(entries []entry) ([]byte, error) {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, e := range entries {
		e.header.ModTime = epoch
		e.header.Format = tar.FormatPAX
		if err := w.WriteHeader(&e.header); err != nil {
			return nil, fmt.Errorf("%s: %w", e.header.Name, err)
		}
		if _, err := w.Write(e.data); err != nil {
			return nil, fmt.Errorf("%s: %w", e.header.Name, err)
		}
	}

	err := w.Close()
	return buf.Bytes(), err
}

// assemble returns an image of the layers for this machine's platform.
func assemble(config v1.Config, layers ...v1.Layer) (v1.Image, error) {
	var additions []mutate.Addendum
	for _, layer := range layers {
		additions = append(additions, mutate.Addendum{Layer: layer, History: v1.History{
			Created: v1.Time{Time: epoch}, CreatedBy: "shoal lab images"}})
	}

	img := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	img, err := mutate.Append(img, additions...)
	if err != nil {
		return nil, err
	}

	cf, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}

	cf = cf.DeepCopy()
	cf.Created = v1.Time{Time: epoch}
	cf.Config = config
	cf.OS, cf.Architecture = "linux", runtime.GOARCH
	return mutate.ConfigFile(img, cf)
}

// Write writes an image as an OCI layout to a subdirectory of dir ("hello-1" for hello:1), replacing its content.
func Write(dir string, i Image) error {
	full, err := fullName(i.Name)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	final := filepath.Join(dir, strings.ReplaceAll(i.Name, ":", "-"))
	tmp, err := os.MkdirTemp(dir, ".new-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)

	if err := os.Chmod(tmp, 0o755); err != nil {
		return err
	}

	p, err := layout.Write(tmp, empty.Index)
	if err != nil {
		return err
	}

	err = p.AppendImage(i.Image, layout.WithPlatform(v1.Platform{OS: "linux", Architecture: runtime.GOARCH}),
		layout.WithAnnotations(map[string]string{annotationRef: full.TagStr(), annotationName: full.Name()}))
	if err != nil {
		return err
	}
	if err := os.RemoveAll(final); err != nil {
		return err
	}

	return os.Rename(tmp, final)
}

// ErrNone is the error of [Read] for a directory without images.
var ErrNone = errors.New("no images")

// Read reads the images that Write wrote into dir.
func Read(dir string) ([]Image, error) {
	indexes, err := filepath.Glob(filepath.Join(dir, "*", "index.json"))
	if err != nil {
		return nil, err
	}
	if len(indexes) == 0 {
		return nil, fmt.Errorf("%w in %s: run make images", ErrNone, dir)
	}

	var images []Image
	for _, f := range indexes {
		idx, err := layout.ImageIndexFromPath(filepath.Dir(f))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f, err)
		}

		m, err := idx.IndexManifest()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f, err)
		}

		for _, d := range m.Manifests {
			full, err := fullName(d.Annotations[annotationName])
			if err != nil {
				return nil, fmt.Errorf("%s: %w", f, err)
			}

			img, err := idx.Image(d.Digest)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", f, err)
			}

			familiar := strings.TrimPrefix(full.RepositoryStr(), "library/") + ":" + full.TagStr()
			images = append(images, Image{Name: familiar, Image: img})
		}
	}

	return images, nil
}

// Tar writes the OCI layout in dir as a tar stream for `image load`.
func Tar(w io.Writer, dir string) error {
	t := tar.NewWriter(w)
	if err := t.AddFS(os.DirFS(dir)); err != nil {
		return err
	}
	return t.Close()
}

// fullName resolves a familiar name as Docker does: hello:1 is docker.io/library/hello:1.
func fullName(familiar string) (dockerTag, error) {
	t, err := name.NewTag(familiar)
	return dockerTag{t}, err
}

type dockerTag struct{ name.Tag }

// Name returns the full name, with docker.io as the default registry.
func (n dockerTag) Name() string {
	return strings.Replace(n.Tag.Name(), name.DefaultRegistry, "docker.io", 1)
}
