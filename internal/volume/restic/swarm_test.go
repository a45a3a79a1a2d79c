package restic

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
)

func TestExpiredFiles(t *testing.T) {
	now := time.Date(2026, 6, 20, 12, 0, 0, 0, time.UTC)
	var all []SwarmFile
	add := func(days time.Duration, name, id, images string) {
		f := SwarmFile{Name: name, ID: id, Images: images, At: now.Add(-days * day)}
		f.Automatic = !strings.HasPrefix(id, "hand")
		all = append(all, f)
	}

	add(9, ImagesFile, "i1", "")
	add(9, RecordsFile, "hand", "")
	add(8, ImagesFile, "i2", "")
	add(8, RecordsFile, "r1", "i2")
	add(7, ImagesFile, "i3", "")
	add(7, RecordsFile, "r2", "i3")
	add(5, ImagesFile, "i4", "")
	add(1, RecordsFile, "r3", "i3+i4")
	add(0, ImagesFile, "i5", "")

	keep := cluster.Retention{Days: 1}
	if got, want := findExpiredFiles(all, "", keep, now), []string{"r1", "r2", "i2"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := findExpiredFiles(all, "other", keep, now); got != nil {
		t.Errorf("another swarm would delete %v", got)
	}
}

func TestOnlyTheLatestGenerationPrunes(t *testing.T) {
	requireRestic(t)
	ctx, keep, old := t.Context(), cluster.Retention{Days: 1}, accessTo(t.TempDir(), "")
	old.SwarmID = "swarm"
	_, err := Prepare(ctx, old, true)
	must(t, err)

	records, err := OpenSwarm(t.Context(), old)
	must(t, err)
	defer records.Close()

	for _, age := range []time.Duration{5 * day, 0} {
		args := []string{"--host=swarm", "--tag=" + tagAutomatic, "--stdin", "--stdin-filename=" + RecordsFile}
		args = append(args, timeOption(time.Now().Add(-age)))
		_, err := records.writeSnapshot(ctx, command{args: args, stdin: strings.NewReader(fmt.Sprint(age))})
		must(t, err)
	}

	restored := old
	restored.Generation, restored.ReadOnly = 1, true
	wantError(t, Claim(ctx, restored, ""), "drill")
	restored.ReadOnly = false
	must(t, Claim(ctx, restored, ""))

	volumes, err := Open(old.ForNodes(), "")
	must(t, err)
	defer volumes.Close()

	wantError(t, volumes.Prune(ctx, "volume", keep), "--take-back")
	wantError(t, PruneSwarm(ctx, old, "", keep), "--take-back")
	must(t, PruneSwarm(ctx, restored, "", keep))
	if left, err := records.ListFiles(ctx); len(left) != 1 || time.Since(left[0].At) > day {
		t.Errorf("got %v, %v; want the newer records alone", left, err)
	}
}

// A leader keeps trying to save the records while `backup update` creates their repository.
func TestTwoWritersCreateOneRepositoryForTheRecords(t *testing.T) {
	requireRestic(t)
	access := accessTo(t.TempDir(), "")
	volumes, err := Open(access, "")
	must(t, err)
	defer volumes.Close()
	must(t, volumes.initialize(t.Context()))

	var writers errgroup.Group
	writers.Go(func() error { return prepareSwarm(t.Context(), access) })
	writers.Go(func() error { return prepareSwarm(t.Context(), access) })
	must(t, writers.Wait())

	keys, err := filepath.Glob(filepath.Join(access.Address, "*", "keys", "*"))
	if err != nil || len(keys) != 1 {
		t.Errorf("got the keys %v, %v; want one", keys, err)
	}
}

// Two admins, or one who repeats the command, run `backup update` for a repository that is yet to be created.
func TestTwoRequestsCreateOneRepositoryForTheVolumes(t *testing.T) {
	requireRestic(t)
	access := accessTo(t.TempDir(), "")

	var requests errgroup.Group
	for range 2 {
		requests.Go(func() error {
			_, err := Prepare(t.Context(), access, true)
			return err
		})
	}
	must(t, requests.Wait())
}

func TestOnlyTheLeaderCreatesTheRepositoryForTheRecords(t *testing.T) {
	requireRestic(t)
	access := accessTo(t.TempDir(), "")
	volumes, err := Open(access, "")
	must(t, err)
	defer volumes.Close()
	must(t, volumes.initialize(t.Context()))

	save := func(isFromFollower bool) error {
		f := SwarmFile{Name: RecordsFile, IsFromFollower: isFromFollower}
		_, err := SaveSwarm(t.Context(), access, "", f, strings.NewReader("records"))
		return err
	}
	if err := save(true); err == nil || !strings.Contains(err.Error(), "shoal backup update") {
		t.Errorf("got %v, want a refusal that says how to create the repository", err)
	}
	must(t, save(false))
	must(t, save(true))
}

func TestTheCreationOfARepositoryEndsWithTheLeadership(t *testing.T) {
	leadership, depose := context.WithCancel(t.Context())
	defer depose()

	runs := 0
	defer UseMock(func(ctx context.Context, cmd *exec.Cmd) error {
		if !slices.Contains(cmd.Args, "init") {
			return errors.New(noConfigPrefix + "no such file")
		}

		runs++
		depose()
		<-ctx.Done()
		return ctx.Err()
	})()

	r, err := Open(accessTo(t.TempDir(), ""), "")
	must(t, err)
	defer r.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()

	for range 2 { // the second attempt must not even begin
		if err := r.initializeIfMissing(WithLeadership(ctx, leadership)); !errors.Is(err, errLeadershipEnded) || runs != 1 {
			t.Fatalf("got %v after %d runs of init, want %q after one", err, runs, errLeadershipEnded)
		}
	}
}
