package agent

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
)

// maxSocketDepth is how far below a mount a Unix socket is looked for. It covers redis/redis.sock in a mount of /run.
const maxSocketDepth = 2

// mayReachUnixSocket reports whether the container has a Unix socket in a mount, or whether that is unknown. The kernel
// does not count the connections to such a socket, and they work through a read-only mount too.
//
// It skips the mounts at the written targets, where a socket is usually the task's own. Such data goes back only if no
// other container has mounted it.
func (r *runner) mayReachUnixSocket(ctx context.Context, writtenTargets []string) bool {
	info, err := r.inspectContainer(ctx)
	if err != nil {
		return true
	}

	var sources []string
	for _, m := range info.Mounts {
		mayBeShared := m.Type == mount.TypeVolume || m.Type == mount.TypeBind
		if mayBeShared && !slices.Contains(writtenTargets, path.Clean(m.Destination)) {
			sources = append(sources, m.Source)
		}
	}
	if len(sources) == 0 {
		return false
	}

	// A network share whose server is down would block the report of the task's end.
	found := make(chan bool, 1)
	go func() { found <- slices.ContainsFunc(sources, mayBeOrHoldSocket) }()

	select {
	case hasSocket := <-found:
		return hasSocket
	case <-ctx.Done():
		return true
	}
}

// mayBeOrHoldSocket reports whether the source of a mount is a socket, has one, or cannot be read.
func mayBeOrHoldSocket(source string) bool {
	info, err := os.Stat(source)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return info.Mode().Type() == fs.ModeSocket || (info.IsDir() && mayHoldSocket(source, maxSocketDepth))
}

func mayHoldSocket(dir string, depth int) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}

	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.Type() == fs.ModeSocket || (e.IsDir() && depth > 1 && mayHoldSocket(path.Join(dir, e.Name()), depth-1))
	})
}
