package source

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"
)

const (
	// A tree with fewer files and fewer bytes is read faster than it is worth a memo.
	minMemoEntries = 1000
	minMemoSize    = 32 << 20
	// settleTime is how old a file must be to be remembered. A younger one could change again within the same tick of
	// its file system's clock, which on FAT is two seconds.
	settleTime = 3 * time.Second
	// maxMemoAge is how long a memo is kept after its last change.
	maxMemoAge = 30 * 24 * time.Hour
)

// memo remembers the sums of a tree's files, in the user's cache folder. Its file holds pairs of a stamp and a sum,
// and then their checksum. Losing it costs only time, so its errors are dropped. A nil memo remembers nothing.
type memo struct {
	file string
	sums map[sum]sum // by stamp
}

// stamp returns the hash of all that a scan knows of a file.
func (e Entry) stamp() sum {
	return sha256.Sum256(fmt.Appendf(nil, "%s\x00%d %d %d", e.Path, e.Size, e.ModTime.UnixNano(), e.changed))
}

// loadMemo returns the memo of a tree, or nil if the tree is small.
func loadMemo(t *Tree) *memo {
	dir, err := os.UserCacheDir()
	if err != nil || len(t.Entries) < minMemoEntries && t.Size < minMemoSize {
		return nil
	}

	// Several trees may have one root, with different filters.
	name := sha256.New()
	fmt.Fprint(name, t.Root)
	for _, e := range t.Entries {
		if filepath.Dir(e.Path) == "." && e.Mode.IsDir() {
			fmt.Fprint(name, "\x00", e.Path)
		}
	}

	m := &memo{file: filepath.Join(dir, "shoal", "sources", fmt.Sprintf("%.16x", name.Sum(nil)))}
	data, _ := os.ReadFile(m.file)
	m.sums = parseMemo(data)
	return m
}

// parseMemo returns the sums in a memo's file, or none if it is damaged.
func parseMemo(data []byte) map[sum]sum {
	end := len(data) - crc32.Size
	if end < 0 || binary.BigEndian.Uint32(data[end:]) != crc32.ChecksumIEEE(data[:end]) {
		return nil
	}

	const pair = 2 * sha256.Size
	sums := make(map[sum]sum, end/pair)
	for data = data[:end]; len(data) >= pair; data = data[pair:] {
		sums[sum(data)] = sum(data[sha256.Size:])
	}

	return sums
}

func (m *memo) find(e Entry) (sum, bool) {
	if m == nil {
		return sum{}, false
	}

	s, ok := m.sums[e.stamp()]
	return s, ok
}

func (m *memo) remove() {
	if m != nil {
		_ = os.Remove(m.file)
	}
}

// save replaces the memo's file if it lacks one of the sums of the tree's entries.
func (m *memo) save(t *Tree, sums []sum) {
	if m == nil {
		return
	}

	var data []byte
	hasNews := false
	for i, e := range t.Entries {
		if e.Mode.IsRegular() && t.scannedAt.Sub(e.ModTime).Abs() > settleTime {
			stamp := e.stamp()
			data = append(append(data, stamp[:]...), sums[i][:]...)
			hasNews = hasNews || m.sums[stamp] != sums[i]
		}
	}

	dir := filepath.Dir(m.file)
	if !hasNews || os.MkdirAll(dir, 0o700) != nil {
		return
	}

	_ = os.WriteFile(m.file, binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data)), 0o600)

	others, _ := os.ReadDir(dir)
	for _, other := range others {
		if info, err := other.Info(); err == nil && time.Since(info.ModTime()) > maxMemoAge {
			_ = os.Remove(filepath.Join(dir, other.Name()))
		}
	}
}
