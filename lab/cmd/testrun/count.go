package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// event is a line of go test -json (go doc test2json).
type event struct {
	Action      string
	Package     string
	ImportPath  string
	Test        string
	Output      string
	FailedBuild string
	Elapsed     float64
}

// testKey identifies a test, or a package if test is empty.
type testKey struct{ pkg, test string }

// counter accumulates the results of all jobs, which may run concurrently.
type counter struct {
	mu                      sync.Mutex // guards the other fields while jobs run
	out                     io.Writer
	showsPassed             bool // print the output of passed tests too
	passed, failed, skipped int
	failures                []string // one line each
	skipReasons             []string
	results                 []string // one line for each test that is counted
	output                  map[testKey]*strings.Builder
	parents                 map[testKey]bool // tests with subtests
	hasFailedChild          map[testKey]bool // tests and packages with a failed descendant
	tests                   map[string]int   // number of tests by package
	times                   []testDuration
	costs                   []string // one line for each job
	verdict                 string   // on the commit, after a run of all the long tests
}

// testDuration is the running time of a test.
type testDuration struct {
	name string
	took time.Duration
	leaf bool // it has no subtests
}

func newCounter(out io.Writer) *counter {
	return &counter{
		out:            out,
		output:         map[testKey]*strings.Builder{},
		parents:        map[testKey]bool{},
		hasFailedChild: map[testKey]bool{},
		tests:          map[string]int{},
	}
}

func (c *counter) String() string {
	return fmt.Sprintf("%d passed, %d failed, %d skipped", c.passed, c.failed, c.skipped)
}

func (c *counter) printLine(line string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprintln(c.out, line)
}

// read counts the events of one go test run and reports whether anything failed.
func (c *counter) read(r io.Reader) (failed bool, err error) {
	s := bufio.NewScanner(r)
	s.Buffer(nil, 16<<20)
	for s.Scan() {
		var e event
		if err := json.Unmarshal(s.Bytes(), &e); err != nil {
			// Not an event, but output of the go command itself.
			c.printLine(s.Text())
			continue
		}

		failed = failed || e.Action == "fail"
		c.add(e)
	}

	return failed, s.Err()
}

func (c *counter) add(e event) {
	c.mu.Lock()
	defer c.mu.Unlock()

	e.Package = strings.TrimPrefix(e.Package, "shoal.dev/shoal/")
	k := testKey{e.Package, e.Test}
	switch e.Action {
	case "build-output":
		io.WriteString(c.out, e.Output)
	case "output":
		c.buffer(k).WriteString(e.Output)
	case "run":
		if up, ok := k.parent(); ok {
			c.parents[up] = true
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			c.endPackage(e)
		} else {
			c.endTest(e, k)
		}

		delete(c.output, k)
	}
}

func (k testKey) parent() (testKey, bool) {
	i := strings.LastIndexByte(k.test, '/')
	if i < 0 {
		return testKey{}, false
	}
	return testKey{k.pkg, k.test[:i]}, true
}

func (c *counter) buffer(k testKey) *strings.Builder {
	b := c.output[k]
	if b == nil {
		b = &strings.Builder{}
		c.output[k] = b
	}
	return b
}

func (c *counter) endTest(e event, k testKey) {
	if e.Action == "fail" {
		fmt.Fprintf(c.out, "FAIL  %s %s\n%s", e.Package, e.Test, indent(c.buffer(k).String()))
	}
	if e.Action == "pass" && c.showsPassed {
		fmt.Fprintf(c.out, "ok    %s %s\n%s", e.Package, e.Test, indent(c.buffer(k).String()))
	}

	took := time.Duration(e.Elapsed * float64(time.Second))
	c.times = append(c.times, testDuration{e.Package + " " + e.Test, took, !c.parents[k]})

	// A test with subtests is counted only if it failed while they did not.
	if c.parents[k] && (e.Action != "fail" || c.hasFailedChild[k]) {
		c.markAncestors(e, k)
		return
	}

	c.tests[e.Package]++
	switch e.Action {
	case "pass":
		c.passed++
		c.addResult("passed", k)
	case "fail":
		c.addFailure(k, c.buffer(k).String())
		c.markAncestors(e, k)
	case "skip":
		c.skipped++
		c.addResult("skipped", k)
		reason := oneLine(c.buffer(k).String())
		c.skipReasons = append(c.skipReasons, fmt.Sprintf("%s %s: %s", e.Package, e.Test, reason))
	}
}

// addResult notes a test's result under a name that is the same at every speed.
func (c *counter) addResult(result string, k testKey) {
	dir := k.pkg
	if i := strings.IndexAny(dir, ":,"); i >= 0 { // the rest tells the jobs of one package apart
		dir = dir[:i]
	}

	c.results = append(c.results, fmt.Sprintln(result, dir, k.test))
}

// markAncestors records a failure in the test's parents and its package.
func (c *counter) markAncestors(e event, k testKey) {
	if e.Action != "fail" {
		return
	}
	c.hasFailedChild[testKey{k.pkg, ""}] = true
	for up, ok := k.parent(); ok; up, ok = up.parent() {
		c.hasFailedChild[up] = true
	}
}

func (c *counter) endPackage(e event) {
	took := time.Duration(e.Elapsed * float64(time.Second)).Round(10 * time.Millisecond)
	k := testKey{e.Package, ""}
	word := "ok  "
	if e.Action == "fail" {
		word = "FAIL"
		if !c.hasFailedChild[k] { // it failed to build, or crashed
			c.addFailure(k, c.buffer(k).String())
		}

		io.WriteString(c.out, indent(c.buffer(k).String()))
		for t, b := range c.output { // tests that were running when it crashed
			if t.pkg == e.Package && t.test != "" {
				fmt.Fprintf(c.out, "FAIL  %s %s did not end\n%s", t.pkg, t.test, indent(b.String()))
				delete(c.output, t)
			}
		}
	}

	if e.Action != "skip" { // which means that it has no tests
		fmt.Fprintf(c.out, "%s  %-48s %4d tests  %v\n", word, e.Package, c.tests[e.Package], took)
	}

	// The same package may run again in a later pass.
	delete(c.hasFailedChild, k)
	delete(c.tests, e.Package)
}

// maxFailureText limits the output that listFailed repeats for one failure.
const maxFailureText = 400

func (c *counter) addFailure(k testKey, output string) {
	c.failed++
	c.addResult("failed", k)

	// A script's log ends with its failure, after the environment and all commands that went well.
	if at := strings.LastIndex(output, " FAIL: testdata/"); at >= 0 {
		output = output[at:]
	}

	text := oneLine(output)
	c.failures = append(c.failures, fmt.Sprintf("%s %s: %.*s", k.pkg, k.test, maxFailureText, text))
}

// addError counts a job that ended badly without reporting a failure, as when it was killed.
func (c *counter) addError(name string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addFailure(testKey{pkg: name}, err.Error())
}

// listFailed repeats the failures, so that the end of a long log names them all.
func (c *counter) listFailed() {
	for _, f := range c.failures {
		fmt.Fprintln(c.out, "FAIL ", f)
	}
}

// listSkipped prints why tests were skipped.
func (c *counter) listSkipped() {
	for _, r := range c.skipReasons {
		fmt.Fprintln(c.out, "SKIP ", r)
	}
}

// Limits of listSlowest: how many tests it prints, and how long they must have taken.
const (
	maxSlowTests  = 10
	slowThreshold = 5 * time.Second
)

// listSlowest prints the slowest tests. The times of parallel tests overlap.
func (c *counter) listSlowest() {
	leaves := slices.DeleteFunc(c.sortTimes(), func(t testDuration) bool { return !t.leaf })
	for _, t := range leaves[:min(maxSlowTests, len(leaves))] {
		if t.took >= slowThreshold {
			fmt.Fprintf(c.out, "SLOW  %6.1fs  %s\n", t.took.Seconds(), t.name)
		}
	}
}

func (c *counter) addCost(name string, cpu time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.costs = append(c.costs, fmt.Sprintf("%8.2f %s\n", cpu.Seconds(), name))
}

// formatDurations returns a line for each job, then for each test and subtest, the slowest first.
func (c *counter) formatDurations() string {
	var text strings.Builder
	text.WriteString("CPU seconds of each package and lab:\n" + strings.Join(c.costs, ""))
	text.WriteString("\nSeconds on the clock of each test:\n")
	for _, t := range c.sortTimes() {
		fmt.Fprintf(&text, "%8.2f %s\n", t.took.Seconds(), t.name)
	}
	return text.String()
}

func (c *counter) sortTimes() []testDuration {
	return slices.SortedStableFunc(slices.Values(c.times), func(a, b testDuration) int {
		return cmp.Compare(b.took, a.took)
	})
}

// oneLine joins the messages in a test's output.
func oneLine(output string) string {
	var lines []string
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "=== ") || strings.HasPrefix(line, "--- ") {
			continue
		}

		lines = append(lines, line)
	}

	if len(lines) == 0 {
		return "it gives no reason"
	}

	return strings.Join(lines, " ")
}

func indent(s string) string {
	var b strings.Builder
	for line := range strings.Lines(s) {
		if t := strings.TrimSpace(line); t == "PASS" || t == "FAIL" || strings.HasPrefix(t, "=== ") {
			continue
		}
		b.WriteString("      " + line)
	}
	return b.String()
}
