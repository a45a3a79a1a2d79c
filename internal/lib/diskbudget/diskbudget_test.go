package diskbudget

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// diskAt returns a disk with 1,000 inodes and the given usage in percent.
func diskAt(size, bytes, inodes int64) Disk {
	used := Amount{size * bytes / 100, 10 * inodes}
	return Disk{Size: size, Used: used, Free: Amount{size - used.Bytes, 1000 - used.Inodes}}
}

func defaultBudget(size int64) Budget { return Budget{SharesOf(size), 80, 90} }

func dueSteps(b Budget, s State) []Step {
	return slices.DeleteFunc(Steps(), func(step Step) bool { return !b.IsDue(step, s) })
}

func TestShares(t *testing.T) {
	for size, want := range map[int64]Shares{
		1000 * mib: {50 * mib, 50 * mib, 50 * mib, 100 * mib, 50 * mib, 50 * mib, 100 * mib, 256 * mib},
		20 * gib:   {gib, gib, gib, 2 * gib, gib, gib, 2 * gib, gib},
		1000 * gib: {50 * gib, 10 * gib, 10 * gib, 10 * gib, gib, gib, 100 * gib, 2 * gib},
	} {
		if got := SharesOf(size); got != want {
			t.Errorf("%d bytes: got %+v, want %+v", size, got, want)
		}
	}
}

func TestSharesLeaveMostOfTheDiskToUsers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.Int64Range(20*mib, unlimited).Draw(t, "size")
		s := SharesOf(size)
		if sum := s.Logs + s.RetainedLogs + s.OldImages + s.BuildCache + s.History + s.EdgeBuffers; sum > size*35/100 {
			t.Fatalf("the shares take %d bytes", sum)
		}
	})
}

func TestDueSteps(t *testing.T) {
	at := func(bytes, inodes int64) Disk { return diskAt(20*gib, bytes, inodes) }
	cleanup := []Step{OldImages, IdleBuildCache, IdleImages, RetainedLogs}
	caches := []Step{OldImages, IdleBuildCache, BuildCache, UnpackedImages}

	for name, tt := range map[string]struct {
		state State
		want  []Step
	}{
		"room":                  {State{Disk: at(80, 80)}, nil},
		"bytes above cleanup":   {State{Disk: at(81, 1)}, cleanup},
		"inodes above cleanup":  {State{Disk: at(1, 90)}, cleanup},
		"no bytes":              {State{Disk: at(91, 1)}, Steps()},
		"no inodes":             {State{Disk: at(3, 100)}, Steps()},
		"still full":            {State{Disk: at(86, 1), WasFull: true}, Steps()},
		"no longer full":        {State{Disk: at(85, 1), WasFull: true}, cleanup},
		"a small disk":          {State{Disk: diskAt(1500*mib, 83, 1)}, Steps()},
		"the next backup":       {State{Disk: at(78, 1), NextBackup: Amount{Bytes: 3 * gib}}, caches[:2]},
		"a request that fits":   {State{Disk: at(78, 1), Request: Amount{2 * gib, 800}}, nil},
		"a request":             {State{Disk: at(78, 1), Request: Amount{Bytes: 5 * gib}}, caches},
		"a request for inodes":  {State{Disk: at(1, 50), Request: Amount{Inodes: 401}}, caches},
		"logs can close a gap":  {State{Disk: at(78, 1), Request: Amount{Bytes: 3 * gib}}, append(caches, RetainedLogs)},
		"a hopeless request":    {State{Disk: at(78, 1), Request: Amount{Bytes: 19 * gib}}, nil},
		"a disk without inodes": {State{Disk: Disk{Size: gib, Free: Amount{Bytes: gib}}, Request: Amount{1, 1e9}}, nil},
	} {
		if got := dueSteps(defaultBudget(tt.state.Size), tt.state); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestRequestsTakeOnlyWhatNoRollbackNeeds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size, usage := rapid.Int64Range(mib, 1000*gib).Draw(t, "size"), rapid.Int64Range(0, 100)
		b := Budget{SharesOf(size), int(usage.Draw(t, "cleanup")), int(usage.Draw(t, "full"))}
		calm := State{Disk: diskAt(size, usage.Draw(t, "bytes"), usage.Draw(t, "inodes"))}
		asked := calm
		asked.Request = Amount{rapid.Int64Range(0, size).Draw(t, "request"), 10 * usage.Draw(t, "files")}
		asked.NextBackup = asked.Request

		fits := calm.Room(b.FullPercent).Covers(asked.Request)
		for _, step := range Steps() {
			isProtected := fits || slices.Contains([]Step{IdleImages, UnusedImages, DefaultCheckpoints, EndedContainers}, step)
			if isProtected && b.IsDue(step, asked) != b.IsDue(step, calm) {
				t.Fatalf("the request changes step %d", step)
			}
			if b.CleanupPercent == 0 && b.IsDue(step, asked) {
				t.Fatalf("step %d is due although the cleanup is off", step)
			}
		}
	})
}

func TestCountExcessImages(t *testing.T) {
	b := Budget{Shares: Shares{OldImages: 100}}
	for want, sizes := range [][]int64{{50, 50}, {1, 50, 50}, {1, 101}, make([]int64, MaxOldImages+3)} {
		if got := b.CountExcessImages(sizes); got != want {
			t.Errorf("%v: got %d, want %d", sizes, got, want)
		}
	}
}

func TestFairLimit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		sizes := rapid.SliceOfN(rapid.Int64Range(0, 1000), 1, 20).Draw(t, "sizes")
		share := rapid.Int64Range(0, 5000).Draw(t, "share")
		totalAt := func(limit int64) (total int64) {
			for _, size := range sizes {
				total += min(size, limit)
			}
			return total
		}

		limit := FairLimit(sizes, share)
		if totalAt(limit) > share {
			t.Fatalf("the limit %d exceeds the share", limit)
		}
		if limit < slices.Max(sizes) && totalAt(limit+1) <= share {
			t.Fatalf("the limit %d takes more than necessary", limit)
		}
	})
}
