package builder

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
)

// hostFiles are the small settings of the host that BuildKit and git read. They are copied into BuildKit's root, since
// a mount would go on showing a file that has been replaced.
var hostFiles = []string{
	"/etc/group", "/etc/hosts", "/etc/nsswitch.conf", "/etc/passwd", "/etc/resolv.conf", "/etc/ssh/ssh_known_hosts",
	"/run/systemd/resolve/resolv.conf",
}

// hostFileCopies keeps the copies in the root of one BuildKit process, which cannot write there.
type hostFileCopies struct {
	root   string
	copied map[string][]byte // by the path on the host
}

// refresh updates the copies of hostFiles and of the registries' certificates.
func (h *hostFileCopies) refresh(certsDirs []string) error {
	current := readHostFiles(certsDirs)
	for path := range h.copied {
		if _, stays := current[path]; stays {
			continue
		}
		if err := os.RemoveAll(filepath.Join(h.root, path)); err != nil {
			return err
		}
	}

	for path, content := range current {
		if old, isCopied := h.copied[path]; isCopied && bytes.Equal(old, content) {
			continue
		}
		if err := h.replace(path, content); err != nil {
			return err
		}
	}

	h.copied = current
	return nil
}

// replace writes one copy, so that a running build sees either the old file or the new one.
func (h *hostFileCopies) replace(path string, content []byte) error {
	target, draft := filepath.Join(h.root, path), filepath.Join(h.root, "draft")
	if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(draft, content, 0o644); err != nil {
		return err
	}
	return os.Rename(draft, target)
}

// readHostFiles returns the content of the files to copy, by path. A host may lack any of them.
func readHostFiles(certsDirs []string) map[string][]byte {
	paths := slices.Clone(hostFiles)
	for _, dir := range certsDirs {
		certs, _ := filepath.Glob(filepath.Join(dir, "*", "*")) // the pattern is valid
		paths = append(paths, certs...)
	}

	files := map[string][]byte{}
	for _, path := range paths {
		if content, err := os.ReadFile(path); err == nil {
			files[path] = content
		}
	}

	return files
}
