package keeper

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/test/testsize"
)

// TestCostOfACheckpoint compares further checkpoints of 1 GB of uploads, of which a hundredth has changed, with cp.
// Its subtests are named by the number of files. The usual size has only 20 MB.
func TestCostOfACheckpoint(t *testing.T) {
	if !testsize.IsFull() {
		t.Run("200", func(t *testing.T) { measureCheckpoints(t, 200, 20<<20, 1) })
		return
	}

	for _, files := range []int{5000, 50_000} {
		t.Run(strconv.Itoa(files), func(t *testing.T) { measureCheckpoints(t, files, 1e9, 5) })
	}
}

func measureCheckpoints(t *testing.T, files, total, rounds int) {
	s := newSwarmIn(t, t.TempDir()) // on the usual tmpfs, every pass would read every file
	s.addVolume("db")
	local, err := s.a.store.Describe("db")
	must(t, err)

	random, content := rand.NewChaCha8([32]byte{}), make([]byte, total/files)
	write := func(i int) (name string) {
		name = fmt.Sprint("uploads/", i/100, "/", i)
		_, _ = random.Read(content) // never fails
		path := filepath.Join(local.Dir, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644))
		return name
	}
	for i := range files {
		write(i)
	}

	peer := t.TempDir()
	runTimed(t, local.Dir, `cp -a . "$0/0"`, peer)
	s.addCheckpoint(cluster.Checkpoint{ID: "0"})

	var ratios []float64
	checkpoints := filepath.Join(s.a.store.CopiesDir(), "db", checkpointsDirName)
	for round := 1; round <= rounds; round++ {
		args := []string{peer, fmt.Sprint(round - 1), fmt.Sprint(round)}
		for i := round; i < files; i += 100 {
			args = append(args, write(i))
		}
		unix.Sync()

		// Like a checkpoint, the peer's copy must be on the disk in the end.
		const script = `cp -al "$0/$1" "$0/$2" && to=$0/$2 && shift 2 && cp -a --parents --remove-destination "$@" "$to"`
		peerTook := runTimed(t, local.Dir, script+` && sync -f "$to"`, args...)

		before := measureKB(t, checkpoints)
		took := s.addCheckpoint(cluster.Checkpoint{ID: fmt.Sprint(round)}).Took
		added, whole := measureKB(t, checkpoints)-before, measureKB(t, local.Dir)
		if added > whole/10 {
			t.Errorf("the checkpoint takes %d KB, want at most a tenth of a full copy's %d KB", added, whole)
		}

		ratios = append(ratios, took.Seconds()/peerTook.Seconds())
		t.Logf("%s and %d of %d KB; cp -al and a copy of the changes took %s", took, added, whole, peerTook)
	}

	slices.Sort(ratios)
	t.Logf("time beside cp: a median of %.2f (%.2f to %.2f)", ratios[rounds/2], ratios[0], ratios[rounds-1])
}

func runTimed(t *testing.T, dir, script string, args ...string) time.Duration {
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-c", script}, args...)...)
	cmd.Dir = dir

	began := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return time.Since(began)
}

// measureKB returns the room that a directory takes. du counts a linked file once.
func measureKB(t *testing.T, dir string) (size int) {
	out, err := exec.CommandContext(t.Context(), "du", "-sk", dir).Output()
	must(t, err)

	_, err = fmt.Sscan(string(out), &size)
	must(t, err)
	return size
}
