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
	var binds []string
	for _, m := range mounts {
		point, err := resolveMountPoint(rootfs, m.Destination, binds)
		if err != nil {
			return fmt.Errorf("mount point %s: %w", m.Destination, err)
		}
		if !isBind(m) {
			continue
		}

		if point == "/" || isKernelPath(point) && point != "/dev/shm" {
			return fmt.Errorf("mount point %s: a bind would cover %s", m.Destination, point)
		}
		binds = append(binds, point)
	}

	return nil
}

// isKernelPath reports whether an absolute path begins with /dev, /proc or /sys.
func isKernelPath(path string) bool {
	top, _, _ := strings.Cut(path[1:], "/")
	return top == "dev" || top == "proc" || top == "sys"
}

// resolveMountPoint follows the links in a container's path. It refuses a link from or to /dev, /proc or /sys, and a
// way through one of binds, whose files others can change at any time.
func resolveMountPoint(rootfs, path string, binds []string) (string, error) {
	at, links := "/", 0
	for path != "" {
		if slices.Contains(binds, at) {
			return "", fmt.Errorf("it lies in the mount at %s", at)
		}

		name, rest, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
		next := filepath.Join(at, name)
		target, err := readLink(filepath.Join(rootfs, next))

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
func readLink(path string) (string, error) {
	target, err := os.Readlink(path)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
		return "", nil
	}
	return target, err
}
