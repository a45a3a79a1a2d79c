package logstore

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/logquery"
)

// countBlocks returns how many blocks a search would read at most.
func (n *testNode) countBlocks(query string) (count int) {
	q := n.parse(query)
	files, err := n.listAll(q)
	defer closeFiles(files)
	n.must(err)

	for _, f := range files {
		n.must(f.open())
		blocks, err := n.newScanner(q).findBlocks(f, timeRange{q.Since, q.Until})
		n.must(err)
		count += len(blocks)
	}

	return count
}

// follow starts following now. The result makes a pass and returns all texts so far.
func (n *testNode) follow() func() []string {
	var texts []string
	f := n.newFollower(n.parse("since:"+time.Now().Format(time.RFC3339Nano)), func(lines []logquery.Line, _ time.Time) {
		for _, l := range lines {
			texts = append(texts, l.Text)
		}
	})
	return func() []string {
		n.must(f.pass(n.t.Context()))
		return texts
	}
}

func TestLinesAreFoundAtEveryStage(t *testing.T) {
	for name, target := range map[string]shimdata.Target{
		"no rotation": {},
		"one file":    {MaxSize: 100 << 10},
		"compressed":  {MaxSize: 340 << 10, MaxFile: 2, Compress: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.pieceSize = 300 << 10
			c, lines := n.addTask("web"), numbered("a", 700)
			n.write(c, target, lines[:10])
			eager, late := n.follow(), n.follow()
			n.write(c, target, lines[10:20])
			eager()
			late()

			for i, stage := range []func(){func() { n.write(c, target, lines[20:]) }, n.settle, func() { n.removeTask(c) }, n.settle} {
				stage()
				n.wantLines("", lines...)
				n.wantLines("A290 stack:../a@b", lines[290])
				n.wantLines("service:db")
				if got := eager(); !slices.Equal(got, lines[10:]) {
					t.Fatalf("stage %d: followed %.5s", i, got)
				}
			}

			if got := late(); !slices.Equal(got, lines[10:]) {
				t.Errorf("a slow follower got %.5s", got)
			}

			if got, most := n.countBlocks("a290"), 1+len(n.glob("v1/*/*.log")); got > most {
				t.Errorf("%d blocks are read for one word", got)
			}

			if indexes, files := n.glob("index/*"), n.glob("v1/*/*.gz"); len(indexes) != len(files) {
				t.Errorf("indexes %v for %v", indexes, files)
			}
		})
	}
}

func TestLongLinesAreJoinedAtEveryStage(t *testing.T) {
	n := newTestNode(t)
	n.pieceSize = 300 << 10

	var lines []string
	for i := range 40 {
		start := fmt.Sprintf(`{"req":"r%d","pad":"`, i)
		start += strings.Repeat("x", 16<<10-len(start)-4) // the next word lies across the first cut
		lines = append(lines, fmt.Sprintf(`%s across%d %s"}`, start, i, strings.Repeat("y", i*1000)))
	}

	c := n.addTask("web")
	for _, stage := range []func(){
		func() { n.write(c, shimdata.Target{}, lines) }, n.settle, func() { n.removeTask(c) }, n.settle,
	} {
		stage()
		n.wantLines("", lines...)
		for i := 0; i < len(lines); i += 3 {
			n.wantLines(fmt.Sprint("req=r", i), lines[i])
			n.wantLines(fmt.Sprint("across", i), lines[i])
		}
	}
}

func TestSearchWhileFilesMove(t *testing.T) {
	n := newTestNode(t)
	n.searchTime = time.Hour
	followed := n.follow()

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	rounds := make(chan struct{}, 1)
	wg.Go(func() {
		for u := n.newUpkeep(); ctx.Err() == nil; {
			select {
			case <-rounds:
				if _, err := u.round(); err != nil {
					t.Error(err)
				}
			case <-ctx.Done():
			}
		}
	})

	var all []string
	for task := range 3 {
		c := n.addTask("web")
		for lines := range slices.Chunk(numbered(fmt.Sprint("t", task, "n"), 90), 30) {
			n.write(c, shimdata.Target{MaxSize: 20 << 10, MaxFile: 2, Compress: task == 1}, lines)
			all = append(all, lines...)
			rounds <- struct{}{}
			followed()
			n.wantLines("", all...)
		}

		n.removeTask(c)
	}

	cancel()
	wg.Wait()
	if got := followed(); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(all))) {
		t.Errorf("followed %.7s", got)
	}
}

func TestClockSetBackAndEqualTimes(t *testing.T) {
	n := newTestNode(t)
	n.pieceSize = pieceSize
	c, now := n.addTask("web"), time.Now()
	first, second := numbered("a", 300), numbered("b", 300)
	n.must(os.WriteFile(c.LogPath(),
		append(entries(now.Add(time.Hour), first...), entries(now.Add(-time.Hour), second...)...), 0o600))

	for _, stage := range []func(){func() {}, n.settle, func() { n.removeTask(c); n.settle() }} {
		stage()
		n.wantLines("", slices.Concat(second, first)...)
		n.wantLines("since:"+now.Format(time.RFC3339), first...)
		n.wantLines("until:"+now.Format(time.RFC3339), second...)
	}
}

func TestLargeFileWithoutIndex(t *testing.T) {
	n := newTestNode(t)
	c, start := n.addTask("web"), time.Now().Add(-time.Hour).Truncate(time.Second)
	filler := strings.Repeat("x", 16000)
	var log []byte
	for i := range 850 {
		log = append(log, entries(start.Add(time.Duration(i)*time.Second), fmt.Sprint("mark ", i), filler)...)
	}

	n.must(os.WriteFile(c.LogPath(), log, 0o600))
	at := start.Add(400 * time.Second).Format(time.RFC3339)
	query := `"mark" since:` + at + " until:" + at
	n.wantLines(query, "mark 400")
	if all, some := n.countBlocks(""), n.countBlocks(query); some >= all {
		t.Errorf("%d of %d blocks are read for one second", some, all)
	}

	if got := len(n.find(`"mark"`)); got != 850 {
		t.Errorf("found %d lines", got)
	}
}

// An older shim compresses a file as one member and truncates a log in place. One that is killed leaves a file in both
// forms, a temporary file and half an entry.
func TestOlderAndKilledShims(t *testing.T) {
	n := newTestNode(t)
	c, now := n.addTask("web"), time.Now().Add(-time.Minute)
	old, twice := numbered("a", 300), entries(now.Add(1), "twice")
	for suffix, content := range map[string][]byte{
		".2.gz":     gzipped(entries(now, old...)),
		".1":        twice,
		".1.gz":     gzipped(twice),
		".1.gz.tmp": gzipped(twice)[:30],
		"":          entries(now.Add(2), numbered("b", 300)...),
	} {
		n.must(os.WriteFile(c.LogPath()+suffix, content, 0o600))
	}

	n.settle()
	lines := numbered("c", 300)
	n.must(os.WriteFile(c.LogPath(), append(entries(now.Add(3), lines...), `{"log":"c7 ha`...), 0o600))
	for _, stage := range []func(){func() {}, func() { n.removeTask(c) }} {
		stage()
		n.wantLines("a299", old[299])
		n.wantLines("twice", "twice")
		n.wantLines("c7", lines[7])
	}
}

func TestDamage(t *testing.T) {
	n := newTestNode(t)
	c, lines := n.addTask("web"), numbered("a", 60)
	n.write(c, shimdata.Target{}, lines)
	n.removeTask(c)
	n.settle()

	path := n.glob("index/*.0.gz.idx")[0]
	good, err := os.ReadFile(path)
	n.must(err)
	zeroed := bytes.Clone(good)
	clear(zeroed[len(indexMagic)+recordHeaderSize:])

	for _, bad := range [][]byte{nil, good[:len(good)-1], zeroed, []byte("SHOALIX9")} {
		n.must(os.WriteFile(path, bad, 0o600))
		n.wantLines("a3", lines[3])
		n.settle()
		if got, _ := os.ReadFile(path); !bytes.Equal(got, good) {
			t.Errorf("the index %q was not rebuilt", bad)
		}
	}

	piece := n.glob("v1/*/*.0.*")[0]
	n.must(os.Truncate(piece, 20))
	n.settle()
	n.searchTime = time.Hour
	page, err := n.Search(t.Context(), n.parse("a59"), logquery.Cursor{}, 10)
	if len(page.Lines) != 1 || err == nil || !strings.Contains(err.Error(), piece) {
		t.Errorf("with a damaged piece: %d lines, %v", len(page.Lines), err)
	}
}

func TestFilterRarelyErrs(t *testing.T) {
	word := func(i int) []logquery.Word { return logquery.AppendWords(nil, fmt.Append(nil, i)) }
	filter := make(wordFilter, maxFilterBytes)
	for i := range 4500 {
		filter.add(word(i))
	}

	filter = filter.shrink()
	wrong := 0
	for i := range 24500 {
		held := filter.mayHold(word(i))
		if i < 4500 && !held {
			t.Fatalf("word %d is lost", i)
		}

		if i >= 4500 && held {
			wrong++
		}
	}

	if wrong > 40 || len(filter) != 8<<10 {
		t.Errorf("%d of 20,000 wrong with %d bytes", wrong, len(filter))
	}
}

func FuzzIndex(f *testing.F) {
	x := newIndexer(indexEnd{})
	x.addText(entries(time.Unix(1, 0), "word"))
	x.endBlock(70)
	f.Add(x.records)
	f.Fuzz(func(t *testing.T, data []byte) {
		end := decodeIndex(bufio.NewReader(bytes.NewReader(data)), 100, func(b block, filter wordFilter) {
			filter.mayHold([]logquery.Word{math.MaxUint64})
			if b.start < 0 || b.start >= b.end || b.end > 100 {
				t.Fatalf("block %+v", b)
			}
		})
		if end.index > int64(len(data)) {
			t.Fatalf("%d bytes are valid up to %d", len(data), end.index)
		}
	})
}
