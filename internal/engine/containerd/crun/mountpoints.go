package crun

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// maxLinks is the kernel's limit for the links in one path.
const maxLinks = 40

// CheckMountPoints returns an error if the files in rootfs, or those of a volume, could decide what crun finds in /dev,
// /proc or /sys. crun follows links there while it still sees the host's files (CVE-2026-47766, CVE-2026-88264 and
// CVE-2026-88265), which is harmless as long as each is the fresh file system that the spec asks for.
func CheckMountPoints(rootfs string, mounts []specs.Mount) error {
	tree := fileTree{layers: []string{rootfs}}
	for _, m := range mounts {
		point, err := tree.resolve(m.Destination)
		if err == nil {
			err = tree.mount(m, point)
		}
		if err != nil {
			return fmt.Errorf("mount point %s: %w", m.Destination, err)
		}
	}

	return nil
}

// fileTree models a container's files while its runtime makes one mount after another.
type fileTree struct {
	layers []string // of an overlay file system, topmost first
	binds  []string // resolved mount points
	tmpfs  []string // the same; each hides the layers' files below it
}

// mount records a mount at its resolved point, unless it would cover a file system that the runtime relies on.
func (t *fileTree) mount(m specs.Mount, point string) error {
	isVital := point == "/" || isKernelPath(point) && point != "/dev/shm"
	switch {
	case isBind(m) && isVital:
		return fmt.Errorf("a bind would cover %s", point)
	case isBind(m):
		t.binds = append(t.binds, point)
	case m.Type == "tmpfs" && isVital && point != "/dev":
		return fmt.Errorf("a tmpfs would cover %s", point)
	case m.Type == "tmpfs":
		t.tmpfs = append(t.tmpfs, point)
	}
	return nil
}

// isKernelPath reports whether an absolute path begins with /dev, /proc or /sys.
func isKernelPath(path string) bool {
	top, _, _ := strings.Cut(path[1:], "/")
	return top == "dev" || top == "proc" || top == "sys"
}

// resolve follows the links in a container's path. It refuses a link from or to /dev, /proc or /sys, and a way through
// a bind, whose files others can change at any time.
func (t *fileTree) resolve(path string) (string, error) {
	at, links := "/", 0
	for path != "" {
		if slices.Contains(t.binds, at) {
			return "", fmt.Errorf("it lies in the mount at %s", at)
		}

		name, rest, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
		next := filepath.Join(at, name)
		target, err := t.readLink(next)

		switch {
		case err != nil:
			return "", err
		case isKernelPath(next) && (links > 0 || target != ""):
			return "", fmt.Errorf("a link leads from or to %s", next)
		case isKernelPath(next): // the image's files below it are hidden
			return strings.TrimSuffix(next+"/"+rest, "/"), nil
		case target == "":
			at, path = next, rest
		case links == maxLinks:
			return "", unix.ELOOP
		case filepath.IsAbs(target):
			at, path, links = "/", target+"/"+rest, links+1
		default:
			path, links = target+"/"+rest, links+1
		}
	}

	return at, nil
}

// readLink returns the target of a link, or "" for another file or none.
func (t *fileTree) readLink(path string) (string, error) {
	file, err := t.find(path)
	if err != nil || file == "" {
		return "", err
	}

	target, err := os.Readlink(file)
	if errors.Is(err, unix.EINVAL) {
		return "", nil
	}
	return target, err
}

// find returns the host's path of a container's file, or "" if there is none. The file's directory must be resolved.
func (t *fileTree) find(path string) (string, error) {
	if slices.ContainsFunc(t.tmpfs, func(point string) bool { return isBelow(path, point) }) {
		return "", nil
	}

	found := t.layers
	for name := range strings.SplitSeq(path[1:], "/") {
		var err error
		found, err = findInMergedDir(found, name)
		if err != nil || len(found) == 0 {
			return "", err
		}
	}
	return found[0], nil
}

// findInMergedDir looks for a name in the layers of one directory, by the rules of overlayfs. It returns one file, the
// layers of a subdirectory, or nothing.
func findInMergedDir(dirs []string, name string) (found []string, err error) {
	for _, dir := range dirs {
		path := filepath.Join(dir, name)
		var info unix.Stat_t
		if err := unix.Lstat(path, &info); errors.Is(err, unix.ENOENT) {
			continue
		} else if err != nil {
			return nil, err
		}

		if kind := info.Mode & unix.S_IFMT; kind != unix.S_IFDIR { // it hides all lower layers
			isWhiteout := kind == unix.S_IFCHR && info.Rdev == 0
			if len(found) > 0 || isWhiteout {
				return found, nil
			}
			return []string{path}, nil
		}

		found = append(found, path)
		if len(dirs) > 1 && isOpaque(path) {
			break
		}
	}
	return found, nil
}

func isOpaque(dir string) bool {
	var value [1]byte
	_, err := unix.Lgetxattr(dir, "trusted.overlay.opaque", value[:])
	return err == nil && value[0] == 'y'
}
