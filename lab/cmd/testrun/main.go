// Command testrun runs the repository's tests at one of four speeds, and counts the results. The Makefile calls it;
// docs/internals/testing.md describes the speeds.
//
// The end-to-end tests mostly wait. So each gets a lab of its own, and several run at once, beside the other packages.
// Tests that cannot have the race detector get a job of their own: those of files tagged !race.
//
// Each leaf test or subtest counts once. A package that fails to build or crashes counts as one failure. The last
// line of output is "N passed, N failed, N skipped". The exit code is 1 if anything failed or nothing ran.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/lab"
)

const (
	resultsDir    = "bin/test-results"   // has the results of each speed's last run, which .ci/count.awk adds up
	durationsFile = "bin/test-durations" // has the times of the last run's jobs and tests
)

// options are the flags of the command.
type options struct {
	speed, pattern, base, shard string
	labs                        uint
	limit                       time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.speed, "speed", usual, "quick, test, test-ci or test-long")
	flag.StringVar(&o.pattern, "run", "", "run only the tests that match this `expression`, as in go test")
	flag.StringVar(&o.base, "since", "", "run only the tests that the changes since this `commit` can affect")
	flag.StringVar(&o.shard, "shard", "", "run only the shard of the long tests with this `name`")
	flag.DurationVar(&o.limit, "limit", 45*time.Minute, "stop each shard after this `time`")
	flag.UintVar(&o.labs, "labs", 0, "run this `number` of labs at once, beside the other packages")
	verbose := flag.Bool("v", false, "print what passed tests have logged, such as their figures")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()

	c := newCounter(os.Stdout)
	c.showsPassed = *verbose
	if err := run(ctx, c, o); err != nil {
		c.addFailure(testKey{pkg: "testrun"}, err.Error())
	}

	// A run under sudo may have left bin/ to root, which is no reason to fail.
	if err := save(c, o.speed); err != nil {
		fmt.Fprintln(os.Stderr, "testrun: results not saved:", err)
	}

	c.listSlowest()
	if o.speed != quick { // which skips hundreds for the same reason
		c.listSkipped()
	}

	c.listFailed()
	fmt.Print(c.verdict)
	fmt.Println(c)
	if c.failed > 0 || c.passed == 0 {
		os.Exit(1)
	}
}

func run(ctx context.Context, c *counter, o options) error {
	speed, pattern, base := o.speed, o.pattern, o.base
	isSharded := speed == thorough && pattern == "" && base == ""
	switch {
	case !slices.Contains([]string{quick, usual, full, thorough}, speed):
		return fmt.Errorf("the speed is %s, %s, %s or %s, not %q", quick, usual, full, thorough, speed)
	case o.shard != "" && !isSharded:
		return errors.New("SHARD is for make test-long without RUN and SINCE: leave one of them out")
	}

	s, err := readSuite(ctx)
	if err != nil {
		return err
	}

	if speed == quick {
		return runQuick(ctx, c, s.planQuick())
	}

	if base != "" {
		files, err := listChangedFiles(ctx, base)
		if err != nil {
			return err
		}

		pattern = selectAffected(s.affected, files)
		if pattern == "" {
			return fmt.Errorf("%s names no test for the changes since %s, so make test covers them", affectedFile, base)
		}
		fmt.Printf("The changes since %s can affect: %s\n", base, pattern)
	}

	s.race = hasCompiler(ctx)
	if !s.race && speed != usual {
		fmt.Println("The race detector needs a C compiler and there is none: running without it.")
	}

	switch speed {
	case usual:
		fmt.Printf("The race detector and %s are left to make test-ci, and %s to make test-long.\n", ciFile, longFile)
	case full:
		fmt.Printf("Without RUN, this adds only the race detector and %s to make test.\n", ciFile)
	}

	jobs, err := s.planJobs(speed, pattern)
	if err != nil {
		return err
	}
	if len(jobs) == 0 {
		return fmt.Errorf("no test of make %s matches %q", speed, pattern)
	}

	r, err := newRunner(ctx, c, speed, int(o.labs))
	if err != nil {
		return err
	}

	if isSharded {
		return r.runShards(ctx, s.shards, jobs, o)
	}

	return r.runJobs(ctx, jobs)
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

	s := suite{packages: packages}
	for _, page := range pages {
		s.pages = append(s.pages, page.Name)
	}

	for file, list := range map[string]*testList{ciFile: &s.ci, longFile: &s.long, aloneFile: &s.alone} {
		text, err := os.ReadFile(file)
		if err != nil {
			return suite{}, err
		}

		*list, err = parseList(file, string(text), packages)
		if err != nil {
			return suite{}, err
		}
	}

	// These are read at every speed, so that they cannot go stale.
	text, err := os.ReadFile(shardsFile)
	if err != nil {
		return suite{}, err
	}

	s.shards, err = parseShards(string(text), packages)
	if err != nil {
		return suite{}, err
	}

	s.affected, err = readAffected(packages)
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

func save(c *counter, speed string) error {
	if err := os.MkdirAll(resultsDir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(durationsFile, []byte(c.formatDurations()), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(resultsDir, speed), []byte(strings.Join(c.results, "")), 0o644)
}
