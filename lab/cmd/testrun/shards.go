package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"
)

const shardsFile = "test/shards.txt"

// The shards whose names begin with these share the jobs that shardsFile does not list.
const (
	labShards     = "labs-"
	packageShards = "packages-"
)

// shardList says how the long tests are divided into shards, each of which can run apart from the others.
type shardList struct {
	names []string
	rules []shardRule
}

// shardRule puts a test or subtest into a shard. allTests stands for what other rules leave of the package.
type shardRule struct{ shard, dir, test string }

// overlaps reports whether both rules claim the same test, or one claims a subtest of the other's.
func (r shardRule) overlaps(other shardRule) bool {
	a, b := r.test+"/", other.test+"/"
	return r.dir == other.dir && (strings.HasPrefix(a, b) || strings.HasPrefix(b, a))
}

// parseShards reads lines of the form "[SHARD]", each followed by that shard's lines as in parseList.
func parseShards(text string, packages []pkg) (shardList, error) {
	var list shardList
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		if err := list.addLine(strings.Fields(line), packages); err != nil {
			return shardList{}, fmt.Errorf("%s:%d: %w", shardsFile, i+1, err)
		}
	}

	for _, prefix := range []string{labShards, packageShards} {
		if len(list.listNames(prefix)) == 0 {
			return shardList{}, fmt.Errorf("%s needs a shard [%s1] for unlisted jobs", shardsFile, prefix)
		}
	}

	return list, nil
}

func (l *shardList) addLine(fields []string, packages []pkg) error {
	if len(fields) == 0 {
		return nil
	}

	if len(fields) == 1 && strings.HasPrefix(fields[0], "[") {
		name := strings.Trim(fields[0], "[]")
		if slices.Contains(l.names, name) {
			return fmt.Errorf("there is already a shard %s", name)
		}

		l.names = append(l.names, name)
		return nil
	}

	if len(fields) != 2 || len(l.names) == 0 {
		return fmt.Errorf("want [SHARD], or below that a directory and a test, got %q", strings.Join(fields, " "))
	}

	rule := shardRule{l.names[len(l.names)-1], fields[0], fields[1]}
	if _, err := findPackage(packages, rule.dir, rule.test, allTests); err != nil {
		return err
	}
	if at := slices.IndexFunc(l.rules, rule.overlaps); at >= 0 {
		return fmt.Errorf("%s overlaps with %s in shard %s", rule.test, l.rules[at].test, l.rules[at].shard)
	}

	l.rules = append(l.rules, rule)
	return nil
}

func (l shardList) listNames(prefix string) []string {
	return filter(l.names, func(name string) bool { return strings.HasPrefix(name, prefix) })
}

// assignJobs returns the jobs with one shard each. A listed test or subtest becomes a job of its own. The job that
// had it runs all the rest, so no subtest is lost when it is added or renamed.
func (l shardList) assignJobs(jobs []job) []job {
	var assigned []job
	for _, whole := range jobs {
		whole.shard = l.chooseShard(whole)

		for _, rule := range l.rules {
			top, _, _ := strings.Cut(rule.test, "/")
			name := rule.dir + ":" + rule.test
			switch {
			case name == whole.name:
				whole.shard = rule.shard
			case rule.dir == whole.pkg.dir && slices.Contains(whole.tests, top):
				part := whole
				part.name, part.shard = name, rule.shard
				part.run, part.skip = matchExactly(rule.test), ""
				assigned = append(assigned, part)
				whole.skip = strings.TrimPrefix(whole.skip+"|"+part.run, "|")
			}
		}

		assigned = append(assigned, whole)
	}

	return assigned
}

// chooseShard returns the shard of a job's package or, without one, a shard that depends only on the job's name.
func (l shardList) chooseShard(j job) string {
	for _, rule := range l.rules {
		if rule.dir == j.pkg.dir && rule.test == allTests {
			return rule.shard
		}
	}

	names := l.listNames(packageShards)
	if j.isLab() {
		names = l.listNames(labShards)
	}

	return names[crc32.ChecksumIEEE([]byte(j.name))%uint32(len(names))]
}

func selectShard(jobs []job, shard string) []job {
	return filter(jobs, func(j job) bool { return j.shard == shard })
}

// runShards runs the shard o.shard, or all shards in turn, and gives the counter a verdict on the commit. It leaves out
// the jobs that have passed on this commit.
func (r *runner) runShards(ctx context.Context, list shardList, jobs []job, o options) error {
	chosen := list.names
	if o.shard != "" {
		chosen = []string{o.shard}
	}
	if !slices.Contains(list.names, chosen[0]) {
		return fmt.Errorf("there is no shard %q: choose from %s", o.shard, strings.Join(list.names, ", "))
	}

	jn, err := openJournal(ctx, r.root)
	if err != nil {
		return err
	}

	r.journal = jn
	if jn == nil {
		r.counter.verdict = "The files are not those of a commit, so this run proves none and cannot be resumed.\n"
		fmt.Print(r.counter.verdict)
	}

	jobs = list.assignJobs(jobs)
	for _, shard := range chosen {
		err := r.runShard(ctx, shard, selectShard(jobs, shard), o.limit)
		if errors.Is(err, errLimit) {
			r.counter.addError("shard "+shard, err)
			err = nil // the other shards have their own time
		}

		if jn != nil {
			r.counter.verdict = jn.formatVerdict(list.names, jobs)
			err = errors.Join(err, jn.saveVerdict(r.counter.verdict))
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// runShard runs those of a shard's jobs that have not passed. The limit begins when their programs are built.
func (r *runner) runShard(ctx context.Context, shard string, jobs []job, limit time.Duration) error {
	left, err := r.journal.replay(r.counter, jobs)
	if err != nil {
		return err
	}

	fmt.Printf("Shard %s: %d of %d jobs are left to run.\n", shard, len(left), len(jobs))
	if err := r.buildPrograms(ctx, left); err != nil {
		return err
	}

	return runWithin(ctx, limit, func(ctx context.Context) error { return r.runJobs(ctx, left) })
}

var errLimit = errors.New("it has reached its time limit")

// runWithin calls run, and stops it with errLimit when the limit has passed.
func runWithin(ctx context.Context, limit time.Duration, run func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errLimit)
	defer cancel()

	err := run(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errLimit) {
		return fmt.Errorf("%w of %v: run it again for the jobs that are left, and divide it in %s",
			errLimit, limit, shardsFile)
	}

	return err
}
