package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
)

// knownDir has a case for each fault that waits for its fix.
const knownDir = "compat/twin/testdata/known"

// readKnownSignatures returns the name of a known fault for each signature that one shows.
func readKnownSignatures(root string) (map[string]string, error) {
	files, err := filepath.Glob(filepath.Join(root, knownDir, "*.txt"))
	if err != nil {
		return nil, err
	}

	known := map[string]string{}
	for _, file := range files {
		c, err := readCase(file)
		if err != nil {
			return nil, err
		}
		for _, d := range c.Faults {
			known[d.Signature] = filepath.Base(file)
		}
	}
	return known, nil
}

// finding is a signature with the seeds that show it.
type finding struct {
	signature string
	seeds     []uint64
	// knownAs is the known fault with this signature, or "".
	knownAs string
	// shortest is the shortest beginning of a history that shows it, and from is that history's seed.
	shortest history.History
	from     uint64
}

// groupBySignature returns the findings of a run, in the order of their signatures.
func groupBySignature(results map[uint64]judge.Case, known map[string]string) (all []*finding) {
	bySignature := map[string]*finding{}
	for _, seed := range slices.Sorted(maps.Keys(results)) {
		for _, d := range results[seed].Faults {
			f := bySignature[d.Signature]
			if f == nil {
				f = &finding{signature: d.Signature, knownAs: known[d.Signature]}
				bySignature[d.Signature] = f
			}

			f.seeds = append(f.seeds, seed)
			if f.shortest == nil || d.Step < len(f.shortest) {
				f.shortest, f.from = results[seed].History[:d.Step], seed
			}
		}
	}

	for _, signature := range slices.Sorted(maps.Keys(bySignature)) {
		all = append(all, bySignature[signature])
	}
	return all
}

func (e *exploration) printSummary(findings []*finding, took time.Duration) {
	fmt.Println()
	for _, f := range findings {
		origin := "known from " + f.knownAs
		if f.knownAs == "" {
			origin = fmt.Sprintf("NEW; to repeat it: sudo make twin SEED=%d", f.from)
		}
		fmt.Printf("%4d  %s\n      %s\n", len(f.seeds), f.signature, origin)
	}

	var differing, cutShort int
	for _, c := range e.results {
		if len(c.Faults) > 0 {
			differing++
		} else if c.EndsAt > 0 {
			cutShort++
		}
	}

	fmt.Printf("\nAs under Docker: %d. The same up to an allowed difference that ends them: %d.\n",
		len(e.results)-differing-cutShort, cutShort)
	fmt.Printf("With faults: %d. Without a verdict: %d.\n", differing, len(e.broken))
	if e.played > 0 {
		fmt.Printf("This run played %d in %s, which is %.0f an hour.\n", e.played, took.Round(time.Second),
			float64(e.played)/took.Hours())
	}
}

// shrinkNew writes a small case for each signature that no known fault has.
func (e *exploration) shrinkNew(ctx context.Context, findings []*finding) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(e.labs)
	for _, f := range findings {
		if f.knownAs == "" {
			group.Go(func() error { return e.shrink(ctx, f) })
		}
	}
	return group.Wait()
}

var notInFileName = regexp.MustCompile(`[^a-zA-Z]+`)

func (e *exploration) shrink(ctx context.Context, f *finding) error {
	file := filepath.Join(e.dir, notInFileName.ReplaceAllString(f.signature, "-")+".txt")
	if _, err := os.Stat(file); err == nil {
		fmt.Printf("%s was shrunk before.\n", file)
		return nil
	}

	fmt.Printf("Shrinking %d steps of seed %d, which takes minutes: %s\n", len(f.shortest), f.from, f.signature)
	var smallest judge.Case
	shows := func(h history.History) bool {
		c, _, err := e.play(ctx, judge.Case{History: h}, docker, shoal)
		hasSignature := func(d judge.Difference) bool { return d.Signature == f.signature }
		if err != nil || !slices.ContainsFunc(c.Faults, hasSignature) {
			return false
		}

		smallest = c
		return true
	}

	if !shows(f.shortest) {
		fmt.Printf("Seed %d has not shown it again, so it may be a race: %s\n", f.from, f.signature)
		return ctx.Err()
	}

	history.Shrink(f.shortest, shows)
	if ctx.Err() != nil {
		return ctx.Err()
	}

	smallest.Comment = fmt.Sprintf("# Shrunk from seed %d.\n", f.from)
	fmt.Printf("\n%s\nTo repeat it: sudo make twin CASE=%s\n\n", smallest, file)
	return writeCase(file, smallest)
}

// conclude returns an error unless every seed has a verdict, and every fault has the signature of a known one.
func (e *exploration) conclude(findings []*finding) error {
	unknown := slices.DeleteFunc(slices.Clone(findings), func(f *finding) bool { return f.knownAs != "" })
	switch {
	case len(e.broken) > 0:
		return fmt.Errorf("the seeds %d have no verdict; their logs are in %s", e.broken, e.dir)
	case len(unknown) > 0:
		return fmt.Errorf("new signatures: %d; fix each fault, or keep its case in %s", len(unknown), knownDir)
	}
	return nil
}
