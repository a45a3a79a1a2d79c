package consensus

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// A few large entries cause a snapshot and leave the log, although the interval is 10,000 entries.
func TestLogIsBoundedInBytes(t *testing.T) {
	m := startGroup(t, 1, func(c *Config) { c.Tuning.LogBytes = 256 << 10 })[0]
	for i := range 30 {
		task := newTask(fmt.Sprint("t", i))
		task.ServiceName = strings.Repeat("x", 60<<10)
		if _, err := writeRecord(t.Context(), m, task); err != nil {
			t.Fatal(err)
		}
	}

	eventually(t, "at most twice the limit is left", func() bool {
		first, _ := m.logs.FirstIndex()
		return m.Stats().LastIndex-first < 8
	})
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}

	m = m.restart(t)
	eventually(t, "every record is there", func() bool { return hasTask(m, "t0") && hasTask(m, "t29") })
}

func TestLogFileShrinksAtStartup(t *testing.T) {
	m := startGroup(t, 1, nil)[0]
	last := mustWrite(t, m, "before")
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}

	logs, err := openLogStore(m.logs.path, testKey())
	if err != nil {
		t.Fatal(err)
	}

	for _, size := range []int{3 * minShrinkBytes, 0} { // the second entry replaces the first
		entry := &raft.Log{Index: last + 1, Term: m.raft.CurrentTerm(), Type: raft.LogNoop}
		entry.Data = make([]byte, size)
		if err := logs.StoreLog(entry); err != nil {
			t.Fatal(err)
		}
	}

	if err := logs.Close(); err != nil {
		t.Fatal(err)
	}

	m = m.restart(t)
	mustWrite(t, waitForLeader(t, []*member{m}), "after")
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}

	if info, err := os.Stat(logs.path); err != nil || info.Size() >= 3*minShrinkBytes {
		t.Errorf("the file did not shrink: %+v, %v", info, err)
	}

	m = m.restart(t)
	eventually(t, "every record is there", func() bool { return hasTask(m, "before") && hasTask(m, "after") })
}
