package images

import (
	"archive/tar"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// pythonLibraries holds what users install with pip.
const pythonLibraries = "usr/lib/python3/dist-packages/"

// compilePythonLibraries returns the bytecode of the Python libraries among files. Both pip and Debian's scripts write
// it at installation; without it, each container would compile its framework at every start.
func compilePythonLibraries(ctx context.Context, files []entry) ([]entry, error) {
	root, err := os.MkdirTemp("", "bytecode-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(root)

	count, err := writePythonSources(root, files)
	if err != nil || count == 0 {
		return nil, err
	}

	// The machine's Python is that of the packages. The layer does not keep the times of these copies.
	cmd := exec.CommandContext(ctx, "/usr/bin/python3", "-m", "compileall", "-q",
		"--invalidation-mode", "checked-hash", "-s", root, "-p", "/", root)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile the Python libraries: %w: %s", err, out)
	}

	var compiled []entry
	err = fs.WalkDir(os.DirFS(root), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".pyc") {
			return err
		}

		data, err := os.ReadFile(filepath.Join(root, name))
		compiled = append(compiled, dir(filepath.Dir(name)), file(name, 0o644, data))
		return err
	})
	return compiled, err
}

func writePythonSources(root string, files []entry) (count int, err error) {
	for _, e := range files {
		isLibrary := strings.HasPrefix(e.header.Name, pythonLibraries) && strings.HasSuffix(e.header.Name, ".py")
		if !isLibrary || e.header.Typeflag != tar.TypeReg {
			continue
		}

		path := filepath.Join(root, e.header.Name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return 0, err
		}
		if err := os.WriteFile(path, e.data, 0o600); err != nil {
			return 0, err
		}
		count++
	}

	return count, nil
}
