package consensus

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/hashicorp/raft"
)

func TestUnmapPages(t *testing.T) {
	logs, err := openLogStore(filepath.Join(t.TempDir(), "log.db"), testKey())
	if err != nil {
		t.Fatal(err)
	}
	defer logs.Close()

	data := bytes.Repeat([]byte("x"), minUnmapBytes)
	if err := logs.StoreLog(&raft.Log{Index: 1, Data: data}); err != nil {
		t.Fatal(err)
	}

	resident := regexp.MustCompile(regexp.QuoteMeta(logs.path) + `\n(?s:.*?)Rss: +(\d+) kB`)
	for range 2 { // the second time reads what was unmapped
		var entry raft.Log
		if err := logs.GetLog(1, &entry); err != nil || !bytes.Equal(entry.Data, data) {
			t.Fatalf("read %d bytes, want %d: %v", len(entry.Data), len(data), err)
		}
		if err := logs.unmapPages(); err != nil {
			t.Fatal(err)
		}

		maps, err := os.ReadFile("/proc/self/smaps")
		if err != nil {
			t.Fatal(err)
		}
		if m := resident.FindSubmatch(maps); m == nil || string(m[1]) != "0" {
			t.Fatalf("the log's mapping is %q, want an Rss of 0", m)
		}
	}
}

func TestAnIdleLogDropsItsCache(t *testing.T) {
	logs, err := openLogStore(filepath.Join(t.TempDir(), "log.db"), testKey())
	if err != nil {
		t.Fatal(err)
	}
	defer logs.Close()

	if err := logs.StoreLog(&raft.Log{Index: 1, Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}

	var lastIndex uint64
	for check, want := range []int{1, 0} { // the log has grown before the first check only
		if lastIndex = logs.dropRecentIfIdle(lastIndex); len(logs.recent) != want {
			t.Errorf("check %d: got %d cached entries, want %d", check, len(logs.recent), want)
		}
	}

	var entry raft.Log
	if err := logs.GetLog(1, &entry); err != nil || string(entry.Data) != "x" {
		t.Errorf("got %q, %v; want the entry from the file", entry.Data, err)
	}
}
