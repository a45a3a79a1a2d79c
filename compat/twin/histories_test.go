package twin

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/seed"
)

const (
	// passingCases are histories in which Shoal does what Docker does. Those named seed-N.txt are drawn.
	passingCases = "testdata/histories/*.txt"
	// knownFaults are histories in which it does not yet.
	knownFaults = "testdata/known/*.txt"

	// casesAtOnce leaves room for the other labs of a test run.
	casesAtOnce = 4
	freshSeeds  = 60
)

func listCases(t *testing.T, patterns ...string) (all []string) {
	for _, pattern := range patterns {
		files, err := filepath.Glob(pattern)
		check(t, err)
		all = append(all, files...)
	}

	if len(all) == 0 {
		t.Fatalf("there are no cases in %s", patterns)
	}
	return all
}

// findCommand returns the path of the command that plays histories.
func findCommand(t *testing.T) string {
	need.Root(t)
	root, err := lab.FindRoot()
	check(t, err)

	command := filepath.Join(root, "bin", "twin")
	if _, err := os.Stat(command); err != nil {
		need.Missing(t, "%v (make ci-tools builds it)", err)
	}
	return command
}

func runCommand(t *testing.T, command string, args ...string) {
	cmd := exec.CommandContext(t.Context(), command, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // so that it removes its labs
	cmd.WaitDelay = time.Minute

	output, err := cmd.CombinedOutput()
	t.Logf("%s", output)
	check(t, err)
}

// playCases plays each case in a subtest. They mostly wait, so more run at once than t.Parallel would allow.
func playCases(t *testing.T, flags ...string) {
	command := findCommand(t)

	var group errgroup.Group
	group.SetLimit(casesAtOnce)
	for _, file := range listCases(t, passingCases, knownFaults) {
		group.Go(func() error {
			t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
				runCommand(t, command, slices.Concat(flags, []string{file})...)
			})
			return nil
		})
	}
	check(t, group.Wait())
}

// TestKeptHistories checks that Shoal shows exactly the faults that each case names, beside Docker's stored facts.
func TestKeptHistories(t *testing.T) { playCases(t, "-stored") }

// TestKeptHistoriesBesideDocker also checks that today's Docker still shows those facts.
func TestKeptHistoriesBesideDocker(t *testing.T) { playCases(t) }

func TestFreshHistories(t *testing.T) {
	runCommand(t, findCommand(t), "-shrink=false", fmt.Sprint("-labs=", casesAtOnce),
		fmt.Sprint("-first=", seed.First(t)), fmt.Sprint("-count=", freshSeeds))
}

func readCase(t *testing.T, file string) judge.Case {
	text, err := os.ReadFile(file)
	check(t, err)

	c, err := judge.ParseCase(string(text))
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return c
}

func TestOnlyKnownFaultsExpectAFault(t *testing.T) {
	for _, file := range listCases(t, passingCases) {
		c := readCase(t, file)
		if len(c.Faults) > 0 {
			t.Errorf("%s expects %q: fix that, or move the case to testdata/known", file, c.Faults[0].Signature)
		}

		var number uint64
		if _, err := fmt.Sscanf(filepath.Base(file), "seed-%d.txt", &number); err != nil {
			continue
		}
		if drawn := history.Draw(number); drawn.String() != c.History.String() {
			t.Errorf("%s has an older draw: rename it, or copy the result of make twin SEED=%d", file, number)
		}
	}

	files, err := filepath.Glob(knownFaults)
	check(t, err)
	for _, file := range files {
		switch c := readCase(t, file); {
		case len(c.Faults) == 0:
			t.Errorf("%s shows no fault any more: move it to testdata/histories", file)
		case !strings.Contains(c.Comment, "# Cause: "):
			t.Errorf("%s needs a comment with a line \"# Cause: \"", file)
		}
	}
}
