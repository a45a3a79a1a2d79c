package logstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/lib/wait"
)

// The logs of containers without max-size share [Limits.LiveBytes]. Each shim keeps its own log near that size, however
// fast the container writes and also while the daemon is down. The store keeps all logs together within it.
const (
	// filesPerShare is the number of rotated files that fill the share, so a log loses a sixteenth of it at a time.
	filesPerShare = 16
	// floodRate is the speed in bytes a second at which logs must not grow by more than a share between two checks.
	floodRate = 200 << 20
	// minShareInterval is the shortest pause between two checks.
	minShareInterval = 500 * time.Millisecond
	// maxTailBytes limits what is copied of a log that has to be truncated.
	maxTailBytes = 256 << 20
)

// LimitTarget makes a shim rotate a log that has no max-size. The container's configuration does not show this.
func (s *Store) LimitTarget(t *shimdata.Target) {
	if t.MaxSize == 0 && s.limits.LiveBytes > 0 {
		t.MaxSize, t.MaxFile = s.limits.LiveBytes/filesPerShare, filesPerShare+1
	}
}

// runShare keeps the logs within their share until ctx is done.
func (s *Store) runShare(ctx context.Context) {
	interval := min(max(time.Duration(s.limits.LiveBytes/floodRate)*time.Second, minShareInterval), idleInterval)

	var warned time.Time
	stopped := map[*ledger.Container]int64{}
	for s.limits.LiveBytes > 0 && wait.Sleep(ctx, interval) == nil {
		if s.estimateShared(stopped) <= s.limits.LiveBytes {
			continue
		}

		clear(stopped)
		if err := s.enforceShare(); err != nil && time.Since(warned) > sweepInterval {
			warned = time.Now()
			s.log.Warn("cannot keep the containers' logs within their share of the disk", "error", err)
		}
	}
}

// estimateShared returns at least the size of the logs that have no limit. It measures the log of a container that does
// not run only once, and remembers its size in stopped. A container gets a new record when it starts.
func (s *Store) estimateShared(stopped map[*ledger.Container]int64) (total int64) {
	found := 0
	for _, c := range s.containers() {
		size, isKnown := stopped[c]
		if !isKnown && logs.HasNoLimit(c.HostConfig.LogConfig) {
			_, size = listRotated(c.LogPath())
		}
		if !c.Active() {
			stopped[c] = size
			found++
		}
		total += size
	}

	if len(stopped) > found { // some records are gone
		clear(stopped)
	}
	return total
}

// enforceShare takes the oldest lines from the largest logs until all fit into the share.
func (s *Store) enforceShare() (err error) {
	var (
		sharing []*ledger.Container
		sizes   []int64
	)
	for _, c := range s.containers() {
		if logs.HasNoLimit(c.HostConfig.LogConfig) {
			_, size := listRotated(c.LogPath())
			sharing, sizes = append(sharing, c), append(sizes, size)
		}
	}

	limit := diskbudget.FairLimit(sizes, s.limits.LiveBytes)
	var shrunk []*ledger.Container
	for i, c := range sharing {
		if sizes[i] > limit {
			err = cmp.Or(err, ignoreMissing(s.shrinkLive(c, limit))) // the container may have been removed
			shrunk = append(shrunk, c)
		}
	}
	if len(shrunk) == 0 {
		return nil
	}
	return cmp.Or(err, s.retainDropped(shrunk))
}

// retainDropped empties the containers' spools within the limit of kept logs. A flood cannot wait for the next upkeep.
func (s *Store) retainDropped(containers []*ledger.Container) (err error) {
	s.upkeepMu.Lock()
	defer s.upkeepMu.Unlock()

	for _, c := range containers {
		if l, _ := s.logOf(c); l.keep {
			err = cmp.Or(err, s.collectSpool(l))
		}
	}

	_, trimErr := s.trim(s.limits.Bytes)
	return cmp.Or(err, trimErr)
}

// listRotated returns the paths of a log's rotated files, newest first, and the size of the whole log.
func listRotated(log string) (paths []string, size int64) {
	size = fileSize(log)
	for i := 1; i <= filesPerShare; i++ {
		path := fmt.Sprintf("%s.%d", log, i)
		if info, err := os.Stat(path); err == nil {
			paths, size = append(paths, path), size+info.Size()
		} else if i > 1 && len(paths) == 0 { // a rotation leaves only one gap, so this log was never rotated
			break
		}
	}
	return paths, size
}

// shrinkLive reduces c's log to at most limit bytes.
func (s *Store) shrinkLive(c *ledger.Container, limit int64) error {
	paths, size := listRotated(c.LogPath())
	paths = slices.Insert(paths, 0, c.LogPath())

	for _, path := range slices.Backward(paths) {
		if size <= limit {
			return nil
		}

		// Dropping this whole file would leave too little. It is the current file, or one that an older shim wrote.
		newer := size - fileSize(path)
		if path == c.LogPath() {
			return keepTail(path, path+".1", limit/2)
		}
		if newer < limit/4 {
			return keepTail(path, path, limit/2)
		}

		if err := s.dropRotated(c, path); err != nil {
			return err
		}
		size = newer
	}
	return nil
}

// dropRotated hands a rotated file over for retention, as the shim would. If that is not possible, it deletes the file.
func (s *Store) dropRotated(c *ledger.Container, path string) error {
	spool := shimdata.SpoolDir(c.LogPath())
	if s.Keeps(c) && shimdata.HasRoomToSpool(c.LogPath(), fileSize(path)) {
		_ = os.Mkdir(spool, 0o700) // if it is still missing, the rename fails
		if os.Rename(path, filepath.Join(spool, strconv.FormatInt(time.Now().UnixNano(), 10))) == nil {
			return nil
		}
	}
	return os.Remove(path)
}

// keepTail copies about the last size bytes of a log file to the path to, and empties the original, to which a shim may
// go on appending. As with logrotate's copytruncate, lines that arrive just before the truncation are lost.
func keepTail(from, to string, size int64) error {
	file, err := os.OpenFile(from, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	end, err := file.Seek(0, io.SeekEnd)
	if err != nil || end <= size { // the shim has just rotated it
		return err
	}

	original := logFile{handle: file, size: end}
	start, err := original.nextLine(end - min(size, maxTailBytes))
	if err != nil {
		return err
	}

	// On a full disk, the copy needs the space of the dropped lines. Not every file system can free that first.
	if !shimdata.HasRoomToSpool(from, end-start) {
		_ = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, start)
	}

	// The limit ends the copy of a flood that is faster than the copy.
	tail := io.NewSectionReader(file, start, 2*(end-start))
	temp := filepath.Join(filepath.Dir(from), "tail.tmp")
	copyErr := copyToFile(temp, tail)

	// The space matters more than the tail, so the file is emptied even if the copy has failed.
	if err := errors.Join(copyErr, file.Truncate(0)); err != nil {
		_ = os.Remove(temp)
		return err
	}
	return os.Rename(temp, to)
}

func copyToFile(path string, r io.Reader) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}

	_, err = io.Copy(file, r)
	return errors.Join(err, file.Close())
}

// StackDirs returns the stack of each directory that holds one service's kept logs or access log, by path.
func (s *Store) StackDirs() map[string]string {
	stacks := map[string]string{}
	for _, parent := range []string{s.keptDir, s.access.dir} {
		dirs, _ := os.ReadDir(parent) // it is missing until there is a log
		for _, dir := range dirs {
			if source, ok := parseServiceDir(dir); ok {
				stacks[filepath.Join(parent, dir.Name())] = source.Stack
			}
		}
	}
	return stacks
}
