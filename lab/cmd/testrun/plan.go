package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The speeds of tests, named after their targets in the Makefile.
const (
	quick    = "quick"
	usual    = "test"
	full     = "test-ci"
	thorough = "test-long"
)

const (
	labDir    = "lab"
	e2eDir    = "test/e2e"
	twinDir   = "compat/twin"
	clientDir = "cmd/shoal"
	pagesTest = "TestPages"
)

// suite is what there is to run.
type suite struct {
	packages []pkg
	pages    []string // the subtests of TestPages, each of which has a lab of its own
	ci       testList
	long     testList
	alone    testList
	shards   shardList
	affected []affectedTests
	race     bool // the race detector is available
}

// job is one run of a package's test program.
type job struct {
	name      string
	pkg       pkg
	tests     []string // the top-level tests that it runs; none for a page
	page      string   // the subtest of TestPages that it runs, if that is all
	race      bool
	alone     bool   // nothing else may run meanwhile
	run, skip string // as the flags of go test
	shard     string // only in a run of the long tests without a pattern
}

// program returns the path of the job's test program. It is kept, so that go test links it only after a change.
func (j job) program() string {
	kind := "plain"
	if j.race {
		kind = "race"
	}
	return filepath.Join("bin", "tests", fmt.Sprint(kind, j.pkg.namesakes), j.pkg.base+".test")
}

// runs reports whether a test or subtest is among those of the job.
func (j job) runs(name string) bool {
	if j.page != "" {
		return name == pagesTest || name == pagesTest+"/"+j.page
	}

	top, _, _ := strings.Cut(name, "/")
	return slices.Contains(j.tests, top)
}

func (j job) isLab() bool { return needsLab(j.pkg.dir) }

// needsLab reports whether each test of the package in dir gets a lab of its own.
func needsLab(dir string) bool {
	return dir == labDir || dir == twinDir || strings.HasPrefix(dir, e2eDir+"/")
}

// computingDirs have packages whose tests mostly compute, and start no daemon, edge or shim that would inherit GOGC.
var computingDirs = []string{
	"cmd/shoal/internal", "internal/agent", "internal/api", "internal/cluster", "internal/control", "internal/monitor",
	"test/sim",
}

// mayCollectLess reports whether the job may trade memory for fewer garbage collections.
func (j job) mayCollectLess() bool {
	contains := func(dir string) bool { return strings.HasPrefix(j.pkg.dir+"/", dir+"/") }
	return !j.alone && slices.ContainsFunc(computingDirs, contains)
}

// planJobs returns the jobs for the tests that match run, as go test's flag of that name does. Without a
// pattern, test-ci plans only what it adds to the usual speed.
func (s suite) planJobs(speed, run string) ([]job, error) {
	top, below, _ := strings.Cut(run, "/")
	selected, err := regexp.Compile(top)
	if err != nil {
		return nil, err
	}

	pagePattern, _, _ := strings.Cut(below, "/")
	selectedPage, err := regexp.Compile(pagePattern)
	if err != nil {
		return nil, err
	}

	var jobs []job
	for _, p := range s.packages {
		omitted := s.listOmitted(speed, p)
		tests := filter(p.tests, func(name string) bool {
			return selected.MatchString(name) && !slices.Contains(omitted, name)
		})
		if len(tests) == 0 {
			continue
		}

		alone := filter(tests, func(name string) bool {
			return speed == thorough && slices.Contains(s.alone[p.dir], name)
		})
		tests = filter(tests, func(name string) bool { return !slices.Contains(alone, name) })

		j := job{
			name: p.dir,
			pkg:  p,
			race: s.usesRace(speed, p),
			run:  run,
			skip: matchExactly(slices.Concat(omitted, alone)...),
		}
		if j.isLab() {
			pages := filter(s.pages, func(page string) bool {
				return selectedPage.MatchString(page) && !slices.Contains(omitted, pagesTest+"/"+page)
			})
			jobs = append(jobs, splitLab(j, tests, below, pages)...)
		} else if len(tests) > 0 {
			jobs = append(jobs, s.splitByRace(j, tests, below)...)
		}

		jobs = append(jobs, planAlone(p, alone, below)...)
	}

	if speed == full && run == "" {
		return s.dropUsual(jobs), nil
	}
	return jobs, nil
}

// dropUsual returns the jobs without the tests that the usual speed runs in the same way. That leaves the jobs with the
// race detector, and of the others what test/ci.txt lists.
func (s suite) dropUsual(jobs []job) []job {
	var added []job
	for _, j := range jobs {
		listed := filter(s.ci[j.pkg.dir], j.runs)
		switch {
		case j.race:
		case len(listed) == 0:
			continue
		case j.page == "":
			j.run = matchExactly(listed...)
		}

		added = append(added, j)
	}

	return added
}

// planQuick returns the arguments of each go test of the quick speed. A package that leaves tests out gets a command of
// its own, since -skip would also hit their namesakes in other packages. The first command has all other packages.
func (s suite) planQuick() [][]string {
	commands := [][]string{nil}
	for _, p := range s.packages {
		omitted := s.listOmitted(quick, p)
		isLeft := func(name string) bool { return !slices.Contains(omitted, name) }

		switch {
		case len(omitted) == 0:
			commands[0] = append(commands[0], "./"+p.dir)
		case slices.ContainsFunc(p.tests, isLeft):
			commands = append(commands, []string{"-skip=" + matchExactly(omitted...), "./" + p.dir})
		}
	}

	return commands
}

// listOmitted returns the tests and subtests of a package that a speed leaves out.
func (s suite) listOmitted(speed string, p pkg) []string {
	var names []string
	switch speed {
	case quick, usual:
		names = slices.Concat(s.ci[p.dir], s.long[p.dir]) // -skip heeds the first match, so the wider list leads
	case full:
		names = s.long[p.dir]
	}

	return filter(names, func(name string) bool { return name != raceOnly })
}

// usesRace reports whether a package gets the race detector. At the usual speed none does, since all that it imports
// would be compiled a second time.
func (s suite) usesRace(speed string, p pkg) bool {
	if speed == full {
		return s.race && p.concurrent && !slices.Contains(s.long[p.dir], raceOnly)
	}
	return s.race && speed == thorough
}

// planAlone returns a job for each of the tests. They measure time or fill the machine, so the race detector is off.
func planAlone(p pkg, tests []string, below string) []job {
	var jobs []job
	for _, name := range tests {
		jobs = append(jobs, job{
			name:  p.dir + ":" + name,
			pkg:   p,
			tests: []string{name},
			alone: true,
			run:   matchAny([]string{name}, below),
		})
	}

	return jobs
}

// splitLab returns a job for each test of a package that needs labs, and for each page. below selects among the
// tests' subtests.
func splitLab(whole job, tests []string, below string, pages []string) []job {
	var jobs []job
	add := func(name, run string, tests ...string) {
		j := whole
		j.name, j.run, j.tests = j.pkg.dir+":"+name, run, tests
		jobs = append(jobs, j)
	}

	for _, name := range tests {
		if name != pagesTest {
			add(name, matchAny([]string{name}, below), name)
			continue
		}

		for _, page := range pages {
			add(name+"/"+page, matchExactly(name+"/"+page))
			jobs[len(jobs)-1].page = page
		}
	}

	return jobs
}

// splitByRace gives the tests that cannot have the race detector a job of their own.
func (s suite) splitByRace(whole job, tests []string, below string) []job {
	noRace := filter(tests, func(name string) bool { return slices.Contains(whole.pkg.noRace, name) })
	if !whole.race || len(noRace) == 0 {
		whole.tests = tests
		return []job{whole}
	}

	whole.tests = filter(tests, func(name string) bool { return !slices.Contains(noRace, name) })
	plain := whole
	plain.tests = noRace
	plain.name, plain.race, plain.run = whole.name+", no race", false, matchAny(noRace, below)
	if len(noRace) == len(tests) {
		return []job{plain}
	}
	return []job{whole, plain}
}

// putLongestFirst moves the client's jobs, with their simulations, to the front. Started late, they would end alone.
func putLongestFirst(jobs []job) []job {
	return slices.Concat(
		filter(jobs, func(j job) bool { return j.pkg.dir == clientDir }),
		filter(jobs, func(j job) bool { return j.pkg.dir != clientDir }))
}

// planBuilds returns the commands that make the jobs' programs, one for each of their directories.
func planBuilds(jobs []job) [][]string {
	var builds [][]string
	byDir := map[string]int{}
	for _, j := range jobs {
		dir := filepath.Dir(j.program()) + "/"
		if _, ok := byDir[dir]; !ok {
			byDir[dir] = len(builds)
			builds = append(builds,
				[]string{"go", "test", "-c", "-vet=off", "-ldflags=-s -w", fmt.Sprint("-race=", j.race), "-o", dir})
		}

		if build := &builds[byDir[dir]]; !slices.Contains(*build, "./"+j.pkg.dir) {
			*build = append(*build, "./"+j.pkg.dir)
		}
	}

	return builds
}

// matchAny returns a pattern for -run that selects the named tests, and below them what below selects.
func matchAny(names []string, below string) string {
	return strings.TrimSuffix("^("+strings.Join(names, "|")+")$/"+below, "/")
}

// matchExactly returns a pattern for -run or -skip that selects the named tests and subtests.
func matchExactly(names ...string) string {
	var patterns []string
	for _, name := range names {
		patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^")+"$")
	}
	return strings.Join(patterns, "|")
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}
