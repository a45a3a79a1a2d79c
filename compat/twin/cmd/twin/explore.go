package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
)

// exploration is a run of drawn histories.
type exploration struct {
	*player
	options
	// dir keeps each history with its result, so that a stopped run resumes.
	dir string

	mu      sync.Mutex
	results map[uint64]judge.Case
	// broken has the seeds that could not be played to a verdict.
	broken []uint64
	// played counts the histories of this run, without those that an earlier one has kept.
	played int
}

// explore plays the seeds. It fails if one of them shows a signature that no known fault has.
func explore(ctx context.Context, p *player, o options) error {
	known, err := readKnownSignatures(p.lab.Root)
	if err != nil {
		return err
	}
	dir, err := makeRunDir(p)
	if err != nil {
		return err
	}
	version, err := p.lab.DockerVersion(ctx)
	if err != nil {
		return err
	}

	e := &exploration{player: p, options: o, dir: dir}
	fmt.Printf("Playing the seeds %d to %d beside Docker %s.\n", o.first, o.first+o.count-1, version)
	fmt.Printf("%s has their logs. To resume this run:\n", dir)
	fmt.Printf("  sudo make twin FIRST=%d SEEDS=%d\n\n", o.first, o.count)
	began := time.Now()
	if err := e.playSeeds(ctx); err != nil {
		return err
	}

	groups := groupBySignature(e.results, known)
	e.printSummary(groups, time.Since(began))
	if o.shrinks {
		if err := e.shrinkNew(ctx, groups); err != nil {
			return err
		}
	}
	return e.conclude(groups)
}

// makeRunDir returns the folder for the results of these very programs, from the clone's root. A change of Shoal or
// of the twins thus starts anew.
func makeRunDir(p *player) (string, error) {
	if err := os.Chdir(p.lab.Root); err != nil {
		return "", err
	}

	sum := sha256.New()
	for _, program := range []string{p.self, "bin/shoal", "bin/shoald"} {
		f, err := os.Open(program)
		if err != nil {
			return "", err
		}

		_, err = io.Copy(sum, f)
		f.Close()
		if err != nil {
			return "", err
		}
	}

	dir := fmt.Sprintf("bin/twins/%x", sum.Sum(nil)[:4])
	return dir, os.MkdirAll(dir, 0o755)
}

func (e *exploration) playSeeds(ctx context.Context) error {
	e.results = map[uint64]judge.Case{}
	group, shared := errgroup.WithContext(ctx)
	group.SetLimit(e.labs)
	for seed := e.first; seed < e.first+e.count && shared.Err() == nil; seed++ {
		group.Go(func() error { return e.playSeed(shared, seed) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

func (e *exploration) playSeed(ctx context.Context, seed uint64) error {
	name := filepath.Join(e.dir, fmt.Sprint("seed-", seed))
	c, err := readCase(name + ".txt")
	if !errors.Is(err, fs.ErrNotExist) && e.count > 1 { // whoever names one seed wants to see it again
		e.mu.Lock()
		defer e.mu.Unlock()
		e.results[seed] = c
		return err
	}

	c, log, failure := e.play(ctx, judge.Case{History: history.Draw(seed)}, docker, shoal)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := os.WriteFile(name+".log", []byte(log), 0o644); err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	if failure != nil {
		e.broken = append(e.broken, seed)
		fmt.Printf("seed %d has no verdict, %v\n", seed, failure)
		return nil
	}

	e.results[seed] = c
	e.played++
	fmt.Printf("seed %d (%d of %d): %s\n", seed, len(e.results)+len(e.broken), e.count, describeResult(c))
	return writeCase(name+".txt", c)
}

// writeCase leaves the whole case or none, because a resumed run believes what it finds.
func writeCase(file string, c judge.Case) error {
	if err := os.WriteFile(file+".new", []byte(c.String()), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}
