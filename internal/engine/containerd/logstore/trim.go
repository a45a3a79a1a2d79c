package logstore

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/logquery"
)

const (
	// maxFiles limits the kept files, which every search lists. A task that fails at once leaves one every few seconds.
	maxFiles = 20_000
	// diskBlock is the unit in which files are assumed to take space.
	diskBlock = 4096
)

// measure sets the sizes of a kept file.
func (s *Store) measure(f *logFile) {
	onDisk := func(size int64) int64 { return (size + diskBlock - 1) / diskBlock * diskBlock }

	size := fileSize(f.path)
	f.size = min(size, f.packedFrom)
	f.diskBytes = onDisk(size)
	if f.compressed || size > smallFile {
		f.diskBytes += onDisk(fileSize(s.indexPath(f)))
	}
}

// fileSize returns the size of a file, or 0 if there is none.
func fileSize(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}

	return info.Size()
}

// remove deletes a kept file with its index and, if it was the last, its service's directory.
func (s *Store) remove(f *logFile) error {
	s.listMu.Lock()
	err := ignoreMissing(os.Remove(f.path))
	s.listMu.Unlock()

	s.dirMu.Lock()
	_ = os.Remove(filepath.Dir(f.path)) // fails unless it is empty
	s.dirMu.Unlock()

	return cmp.Or(err, ignoreMissing(os.Remove(s.indexPath(f))))
}

// Shrink deletes kept logs until enough reports true. It leaves a tenth of the size limit, so that whatever fills the
// disk does not erase the logs of quiet services.
func (s *Store) Shrink(enough func() bool) error {
	s.upkeepMu.Lock()
	defer s.upkeepMu.Unlock()

	tenth := s.limits.Bytes / 10
	for size := s.limits.Bytes; size > tenth && !enough(); {
		rest, err := s.trim(max(size-tenth, tenth))
		if err != nil {
			return err
		}

		size = 0
		for _, f := range rest {
			size += f.diskBytes
		}
	}

	return nil
}

// trim deletes the kept files that are too old, too many or over maxBytes. It returns the rest, measured and oldest
// first.
func (s *Store) trim(maxBytes int64) ([]*logFile, error) {
	files, err := s.listKept(&logquery.Query{})
	if err != nil {
		return nil, err
	}

	doomed := map[*logFile]bool{}
	newest := map[string]*logFile{} // by task
	oldest := time.Now().Add(-s.limits.Age).UnixNano()
	for _, f := range slices.Backward(files) {
		s.measure(f)
		doomed[f] = f.endsBy < oldest
		if !doomed[f] && newest[f.source.TaskID] == nil {
			newest[f.source.TaskID] = f
		}
	}

	doomLargest(files, doomed, maxFiles, func(*logFile) int64 { return 1 })
	doomLargest(files, doomed, maxBytes, func(f *logFile) int64 { return f.diskBytes })

	var rest []*logFile
	rescued := false
	for _, f := range files {
		if !doomed[f] {
			rest = append(rest, f)
			continue
		}

		// A log that does not fit uncompressed must not take its task's last lines with it.
		if f == newest[f.source.TaskID] && f.needsPacking() && maxBytes > 0 {
			rescued = s.packTail(f) == nil || rescued // on a full disk, deleting matters more
		}

		err = cmp.Or(err, s.remove(f))
	}

	if rescued && err == nil {
		return s.trim(maxBytes)
	}

	return rest, err
}

// doomLargest dooms the oldest file of the service with the highest cost, until the total is within limit. So a
// service that floods its log loses only its own.
func doomLargest(files []*logFile, doomed map[*logFile]bool, limit int64, cost func(*logFile) int64) {
	var total int64
	costs := map[string]int64{}
	byService := map[string][]*logFile{}
	for _, f := range files {
		if !doomed[f] {
			total += cost(f)
			costs[f.account()] += cost(f)
			byService[f.account()] = append(byService[f.account()], f)
		}
	}

	services := slices.Sorted(maps.Keys(costs))
	for total > limit {
		largest := slices.MaxFunc(services, func(a, b string) int { return cmp.Compare(costs[a], costs[b]) })
		f := byService[largest][0]
		byService[largest] = byService[largest][1:]

		doomed[f] = true
		costs[largest] -= cost(f)
		total -= cost(f)
	}
}
