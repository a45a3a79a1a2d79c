package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

// mountSmallDisk mounts a tmpfs of size bytes.
func mountSmallDisk(t *testing.T, size int) string {
	t.Helper()
	need.Root(t)

	dir := t.TempDir()
	if err := unix.Mount("none", dir, "tmpfs", 0, fmt.Sprintf("size=%d", size)); err != nil {
		t.Skip("mounting a small disk: ", err)
	}

	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})

	return dir
}

// fillDisk fills the disk with a file and returns a function that removes it.
func fillDisk(t *testing.T, dir string) (free func()) {
	t.Helper()
	name := filepath.Join(dir, "ballast")
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	for err == nil {
		_, err = f.Write(bytes.Repeat([]byte("x"), 4<<10))
	}

	if !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}

	return func() {
		if err := os.Remove(name); err != nil {
			t.Error(err)
		}
	}
}

// While one manager's disk is full, the others accept writes, even across leader changes. That manager loses nothing
// and catches up once it has space.
func TestAFullDiskStopsOneManagerOnly(t *testing.T) {
	for full, name := range []string{"leader", "follower"} {
		t.Run(name, func(t *testing.T) {
			disk := mountSmallDisk(t, 16<<20)
			dir := t.TempDir()
			var ms []*member
			for i := range 3 {
				id := fmt.Sprint("m", i)
				at := filepath.Join(dir, id)
				if i == full {
					at = filepath.Join(disk, "raft")
				}

				ms = append(ms, startMember(t, id, "127.0.0.1:0", at, nil))
				if i == 0 {
					if err := ms[0].Bootstrap(); err != nil {
						t.Fatal(err)
					}

					eventually(t, "m0 leads", ms[0].IsLeader)
				} else if err := ms[0].AddVoter(t.Context(), id, ms[i].addr); err != nil {
					t.Fatal(err)
				}
			}

			mustWrite(t, ms[0], "before")
			free := fillDisk(t, disk)
			done := 0

			// Write enough to make the log file grow, and change leaders along the way.
			for done < 60 {
				id := fmt.Sprint("t", done)
				eventually(t, id+" is written", func() bool {
					for i, m := range ms {
						if hasTask(m, id) {
							return true // written by an unacknowledged attempt
						}
						if !m.IsLeader() {
							continue
						}

						task := newTask(id)
						task.ServiceName = string(bytes.Repeat([]byte("x"), 4<<10))
						if _, err := writeRecord(t.Context(), m, task); err == nil {
							return true
						} else if i != full {
							t.Log(err)
						}
					}

					return false
				})

				done++
				if done%20 == 0 {
					for _, m := range ms {
						if m.IsLeader() {
							// A transfer to the manager with the full disk fails.
							if err := m.TransferLeadership(t.Context()); err != nil {
								t.Log(err)
							}
						}
					}
				}
			}

			if hasTask(ms[full], "t59") {
				t.Fatal("the full disk was not full enough")
			}

			free()
			eventually(t, "the full one has all again", func() bool {
				return hasTask(ms[full], "t59") && hasTask(ms[full], "t0") && hasTask(ms[full], "before")
			})
		})
	}
}

// A manager that is waiting for disk space can be closed without losing data.
func TestAManagerOnAFullDiskCloses(t *testing.T) {
	disk := mountSmallDisk(t, 16<<20)
	m := startMember(t, "m0", "127.0.0.1:0", filepath.Join(disk, "raft"), nil)
	if err := m.Bootstrap(); err != nil {
		t.Fatal(err)
	}

	eventually(t, "it leads", m.IsLeader)
	mustWrite(t, m, "a")
	free := fillDisk(t, disk)
	written := make(chan error, 1)
	logs := m.logs
	go func() { written <- logs.Set([]byte("k"), bytes.Repeat([]byte("x"), 20<<20)) }()
	select {
	case err := <-written:
		t.Fatalf("with the disk full: %v", err)
	case <-time.After(100 * time.Millisecond):
	}

	if err := m.Close(); err != nil {
		t.Fatal(err)
	}

	free()
	m = m.restart(t)
	eventually(t, "it has what it had", func() bool { return hasTask(m, "a") })
	eventually(t, "it leads again", m.IsLeader)
	mustWrite(t, m, "b")
}

func TestATermIsKeptWhenThereIsRoomAgain(t *testing.T) {
	disk := mountSmallDisk(t, 16<<20)
	s, err := openLogStore(filepath.Join(disk, "log.db"), testKey())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	free := fillDisk(t, disk)
	want := bytes.Repeat([]byte("x"), 2<<20)
	written := make(chan error, 1)
	go func() { written <- s.Set([]byte("term"), want) }()
	select {
	case err := <-written:
		t.Fatalf("with the disk full: %v", err)
	case <-time.After(100 * time.Millisecond):
	}

	free()
	if err := <-written; err != nil {
		t.Fatal(err)
	}

	if got, err := s.Get([]byte("term")); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

func startOnlyMember(t *testing.T, disk string) *member {
	t.Helper()
	m := startMember(t, "m0", "127.0.0.1:0", filepath.Join(disk, "raft"), nil)
	if err := m.Bootstrap(); err != nil {
		t.Fatal(err)
	}

	eventually(t, "it leads", m.IsLeader)
	return m
}

func TestTheLogGrowsIntoItsReserveAndThenNamesTheCause(t *testing.T) {
	disk := mountSmallDisk(t, 16<<20)
	m := startOnlyMember(t, disk)
	if err := m.logs.preallocate(1 << 20); err != nil {
		t.Fatal(err)
	}
	fillDisk(t, disk)

	write := func(id string, size int) error {
		task := newTask(id)
		task.ServiceName = strings.Repeat("x", size)
		_, err := writeRecord(t.Context(), m, task)
		return err
	}
	for i := range 50 {
		if err := write(fmt.Sprint("t", i), 4<<10); err != nil {
			t.Fatalf("write %d on a full disk: %v", i, err)
		}
	}

	if err := write("large", 1<<20); err == nil {
		t.Fatal("a write beyond the reserve succeeded")
	}
	if f := m.logs.failure.Load(); f == nil || !errors.Is(f.err, unix.ENOSPC) {
		t.Errorf("the recorded failure is %v, want ENOSPC", f)
	}
}

func TestRecordsAreReadFromAFullDisk(t *testing.T) {
	disk := mountSmallDisk(t, 16<<20)
	m := startOnlyMember(t, disk)
	mustWrite(t, m, "in-snapshot")
	if err := m.Snapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustWrite(t, m, "in-log")
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	fillDisk(t, disk)

	for range 2 { // the first call must leave the files intact
		records, err := PeekRecords(t.Context(), m.cfg, t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"in-snapshot", "in-log"} {
			if !hasTask(&member{store: records}, id) {
				t.Errorf("task %s is missing", id)
			}
		}
	}
}
