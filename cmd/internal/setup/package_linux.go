package setup

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/internal/lib/release"
)

// extractPrograms copies the named programs, as far as it has them, from a package to dir. It installs nothing.
func extractPrograms(ctx context.Context, file string, format release.Format, dir string, names ...string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()

	cmd := exec.CommandContext(ctx, "dpkg-deb", "--fsys-tarfile", file)
	if format == release.RPM {
		cmd = exec.CommandContext(ctx, "rpm2archive", "-")
		cmd.Stdin = f
	}

	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	err = copyPrograms(io.LimitReader(output, maxReleaseSize), format, dir, names)
	if err != nil {
		cancel()
	}

	if err := cmp.Or(err, cmd.Wait()); err != nil {
		return fmt.Errorf("%s: %w", cmd.Args[0], err)
	}

	return nil
}

// copyPrograms reads a package's files to their end: a tar, which for an .rpm is compressed and then padded.
func copyPrograms(output io.Reader, format release.Format, dir string, names []string) error {
	content := output
	if format == release.RPM {
		decoder, err := gzip.NewReader(output)
		if err != nil {
			return err
		}

		decoder.Multistream(false)
		content = decoder
	}

	archive := tar.NewReader(content)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err := io.Copy(io.Discard, io.MultiReader(content, output))
			return err
		}
		if err != nil {
			return err
		}

		parent, name := path.Split(path.Join("/", h.Name))
		if parent != packagePrefix+"/bin/" || !slices.Contains(names, name) {
			continue
		}
		if err := createFile(filepath.Join(dir, name), 0o755, archive); err != nil {
			return err
		}
	}
}
