package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/compat/twin/judge"
)

func readCase(file string) (judge.Case, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return judge.Case{}, err
	}

	c, err := judge.ParseCase(string(text))
	if err != nil {
		return c, fmt.Errorf("%s: %w", file, err)
	}
	return c, nil
}

// checkCases plays the cases in files. A known fault that does not show fails its case, like a new one.
func checkCases(ctx context.Context, p *player, o options, files []string) error {
	cases := make([]judge.Case, len(files))
	for i, file := range files {
		c, err := readCase(file)
		if err != nil {
			return err
		}
		cases[i] = c
	}

	var group errgroup.Group
	var failed atomic.Int32
	group.SetLimit(o.labs)
	for i, file := range files {
		group.Go(func() error {
			report, err := checkCase(ctx, p, o, file, cases[i])
			if err != nil {
				failed.Add(1)
				report += fmt.Sprintf("FAIL %s: %v\n", file, err)
			}

			fmt.Print(report)
			return ctx.Err()
		})
	}

	if err := group.Wait(); err != nil {
		return err
	}
	if n := failed.Load(); n > 0 {
		return fmt.Errorf("%d of %d cases have failed", n, len(files))
	}
	return nil
}

func checkCase(ctx context.Context, p *player, o options, file string, want judge.Case) (report string, _ error) {
	engines := []string{docker, shoal}
	if o.isStored {
		engines = engines[1:]
	}

	got, log, err := p.play(ctx, want, engines...)
	if err != nil {
		return log, err
	}

	diff := cmp.Diff(strings.Split(want.String(), "\n"), strings.Split(got.String(), "\n"))
	if diff != "" && !o.updates {
		return log, fmt.Errorf("its file (-) differs from this run (+); if the run is right, add UPDATE=1\n%s", diff)
	}

	if o.isVerbose {
		report = log
	}
	if diff != "" {
		return report + "updated " + file + "\n", os.WriteFile(file, []byte(got.String()), 0o644)
	}
	return report + fmt.Sprintf("ok %s: %s\n", file, describeResult(got)), nil
}

func describeResult(c judge.Case) string {
	var text strings.Builder
	if len(c.Faults) == 0 {
		text.WriteString("as under Docker")
	} else {
		text.WriteString("differs")
	}
	if c.EndsAt > 0 {
		fmt.Fprintf(&text, ", compared up to step %d of %d", c.EndsAt, len(c.History))
	}

	for _, d := range c.Faults {
		fmt.Fprintf(&text, "\n    step %d: %s", d.Step, d.Signature)
	}
	return text.String()
}
