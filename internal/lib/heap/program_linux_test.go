package heap

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const exampleSmaps = `1000-2000 r-xp 00000000 fe:00 77 /usr/bin/my shoald (deleted)
Anonymous:             0 kB
Swap:                  0 kB
VmFlags: rd ex mr mw me
2000-3000 r--p 00001000 fe:00 77 /usr/bin/my shoald (deleted)
Anonymous:             0 kB
3000-4000 r--p 00002000 fe:00 77 /usr/bin/my shoald (deleted)
Anonymous:             4 kB
Swap:                  0 kB
4000-5000 r--p 00003000 fe:00 77 /usr/bin/my shoald (deleted)
Anonymous:             0 kB
Swap:                  4 kB
5000-6000 rw-p 00004000 fe:00 77 /usr/bin/my shoald (deleted)
Anonymous:             0 kB
6000-7000 r--s 00000000 fe:01 77 /var/lib/shoal/log.db
7000-8000 ---p 00000000 00:00 0
`

func TestOnlyUnchangedPagesOfTheProgramAreUnmapped(t *testing.T) {
	var got []uintptr
	for _, m := range unchangedProgramMappings(exampleSmaps, 0x1234) {
		got = append(got, m.start, m.end)
	}
	if want := []uintptr{0x1000, 0x2000, 0x2000, 0x3000}; !slices.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}

	UnmapProgram()
	smaps, err := os.ReadFile("/proc/self/smaps")
	if len(unchangedProgramMappings(string(smaps), reflect.ValueOf(readUsage).Pointer())) == 0 {
		t.Errorf("this program's own code was not found: %v", err)
	}
}

func FuzzProgramMappings(f *testing.F) {
	f.Add(exampleSmaps)
	f.Fuzz(func(t *testing.T, smaps string) {
		if found := unchangedProgramMappings(smaps, 0x1234); len(found) > strings.Count(smaps, "-") {
			t.Errorf("more mappings than ranges: %v", found)
		}
	})
}

func TestProgramIsUnmappedAtRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var allocated, unmappings atomic.Uint64
		go watchRest(t.Context(), func() usage { return usage{allocated: allocated.Load()} }, func() { unmappings.Add(1) })
		synctest.Wait()

		for _, step := range []struct {
			name      string
			intervals int
			allocates uint64
			want      uint64
		}{
			{"at work", 50, restBytes, 0},
			{"come to rest", 1, restBytes / 2, 1},
			{"still at rest", maxRestIntervals - 1, restBytes / 2, 0},
			{"at rest for long", 1, 0, 1},
			{"a deploy", 1, restBytes, 0},
			{"after it", 2, 0, 1},
		} {
			for range step.intervals {
				allocated.Add(step.allocates)
				<-time.After(restInterval)
				synctest.Wait()
			}

			if got := unmappings.Swap(0); got != step.want {
				t.Errorf("%s: %d unmappings, want %d", step.name, got, step.want)
			}
		}
	})
}
