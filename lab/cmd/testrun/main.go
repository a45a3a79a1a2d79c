// Command testrun runs the repository's tests at one of three speeds, and counts the results. The Makefile calls it;
// docs/internals/testing.md describes the speeds.
//
// The lab's tests mostly wait. So each gets a lab of its own, and several run at once, beside the other packages. Test
// files tagged !race get a job of their own, because large synctest bubbles crash under the race detector before
// Go 1.27.
//
// Each leaf test or subtest counts once. A package that fails to build or crashes counts as one failure. The last
// line of output is "N passed, N failed, N skipped". The exit code is 1 if anything failed or nothing ran.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"

	"shoal.dev/shoal/lab"
)

// These files keep the last line of the last run, and the times of its jobs and tests.
const (
	countFile     = "bin/test-count"
	durationsFile = "bin/test-durations"
)

func main() {
	speed := flag.String("speed", usual, "quick, test or test-long")
	pattern := flag.String("run", "", "run only the tests that match this `expression`, as in go test")
	labs := flag.Uint("labs", 0, "run this `number` of labs at once, beside the other packages")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	c := newCounter(os.Stdout)
	if err := run(ctx, c, *speed, *pattern, int(*labs)); err != nil {
		c.addFailure(testKey{pkg: "testrun"}, err.Error())
	}

	// A run under sudo may have left bin/ to root, which is no reason to fail.
	if err := save(c); err != nil {
		fmt.Fprintln(os.Stderr, "testrun: results not saved:", err)
	}

	c.listSlowest()
	if *speed != quick { // which skips hundreds for the same reason
		c.listSkipped()
	}

	c.listFailed()
	fmt.Println(c)
	if c.failed > 0 || c.passed == 0 {
		os.Exit(1)
	}
}

func run(ctx context.Context, c *counter, speed, pattern string, labsAtOnce int) error {
	switch {
	case speed == quick:
		return runQuick(ctx, c)
	case speed != usual && speed != thorough:
		return fmt.Errorf("the speed is %s, %s or %s, not %q", quick, usual, thorough, speed)
	}

	s, err := readSuite(ctx)
	if err != nil {
		return err
	}

	s.race = hasCompiler(ctx)
	if !s.race {
		fmt.Println("The race detector needs a C compiler and there is none: running without it.")
	}

	if speed == usual {
		fmt.Printf("What %s lists is left to make test-long.\n", longFile)
	}

	jobs, err := s.planJobs(speed, pattern)
	if err != nil {
		return err
	}
	if len(jobs) == 0 {
		return fmt.Errorf("no test of make %s matches %q", speed, pattern)
	}

	return runJobs(ctx, c, jobs, speed, labsAtOnce)
}

func readSuite(ctx context.Context) (suite, error) {
	packages, err := listPackages(ctx)
	if err != nil {
		return suite{}, err
	}

	pages, err := lab.ReadPages(".")
	if err != nil {
		return suite{}, err
	}

	text, err := os.ReadFile(longFile)
	if err != nil {
		return suite{}, err
	}

	s := suite{packages: packages}
	for _, page := range pages {
		s.pages = append(s.pages, page.Name)
	}

	s.long, err = parseLong(string(text), packages)
	return s, err
}

// hasCompiler reports whether the C compiler that the race detector needs is installed.
func hasCompiler(ctx context.Context) bool {
	out, err := exec.CommandContext(ctx, "go", "env", "CC").Output()
	if err != nil {
		return false
	}

	cc := strings.Fields(string(out))
	if len(cc) == 0 {
		return false
	}

	_, err = exec.LookPath(cc[0])
	return err == nil
}

func save(c *counter) error {
	if err := os.MkdirAll("bin", 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(durationsFile, []byte(c.formatDurations()), 0o644); err != nil {
		return err
	}
	return os.WriteFile(countFile, []byte(c.String()+"\n"), 0o644)
}
