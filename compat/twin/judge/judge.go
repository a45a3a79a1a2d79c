// Package judge compares what a history did under Docker and under Shoal. Docker is right, unless [Allowed] has the
// difference. No entry of that list is ever asked about a lost write, an opened port or a repeated job.
//
// A [Case] is a history as text, with Docker's facts after each step and the differences that Shoal is known to have.
package judge

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/compat/twin/history"
)

// Kind says in which way Shoal differs from Docker.
type Kind string

// The kinds of difference, each said of Shoal.
const (
	Lost         Kind = "lost"          // a file lacks a container's write
	NotRevived   Kind = "not revived"   // a file lacks a write that had left it under Docker too, by a user's restore
	Stale        Kind = "stale"         // a file lacks an edit of the user's
	Extra        Kind = "extra"         // a file has a write or an edit that it lacks under Docker
	Repeated     Kind = "repeated"      // a job has run more often
	Skipped      Kind = "skipped"       // a job has run less often
	Opened       Kind = "opened"        // a port has begun to answer
	LeftOpen     Kind = "left open"     // a port still answers, as it did before the step
	Closed       Kind = "closed"        // a port does not answer
	Started      Kind = "started"       // more replicas run
	Stopped      Kind = "stopped"       // fewer replicas run
	Restarted    Kind = "restarted"     // a process is new, and has lost its memory
	NotRestarted Kind = "not restarted" // a process is the old one
	Renamed      Kind = "renamed"       // a replica has a new host name, under which a program may not find its data
	NotRenamed   Kind = "not renamed"   // a replica has its old host name
	OtherRelease Kind = "other release" // other code or settings run
	Failed       Kind = "failed"        // the command has failed
	Refused      Kind = "refused"       // the command has changed nothing, and its advice does not help
	Succeeded    Kind = "succeeded"     // the command has succeeded
)

// isNeverAllowed reports whether no entry of [Allowed] can excuse the kind.
func (k Kind) isNeverAllowed() bool { return k == Lost || k == Opened || k == Repeated }

// isOfFile reports whether the kind concerns the content of a file.
func (k Kind) isOfFile() bool { return k == Lost || k == NotRevived || k == Stale || k == Extra }

// Difference is a fact in which Shoal differs from Docker after a step.
type Difference struct {
	Step          int
	Kind          Kind
	Fact          Fact
	Docker, Shoal string
	// Marks has the marks of a file that only one side has.
	Marks []history.Mark
	// Signature names the kind, the place and the occasion. Differences with one signature often have one cause.
	Signature string
}

func (d Difference) String() string {
	return fmt.Sprintf("step %d, %s: %s is %q under Docker, and %q under Shoal", d.Step, d.Signature, d.Fact, d.Docker,
		d.Shoal)
}

// Verdict is the result of a comparison.
type Verdict struct {
	// Faults has the differences that are not allowed, one for each signature.
	Faults []Difference
	// Diverged is set if the sides run different things, so that later steps would show nothing new.
	Diverged bool

	// files has every file with a fault.
	files []Fact

	docker, shoal Facts
}

// IsFinal reports whether the verdict has a fault that no later event can undo, so that there is no need to wait.
func (v Verdict) IsFinal() bool {
	return slices.ContainsFunc(v.Faults, func(d Difference) bool { return d.Kind == Repeated })
}

// Judge compares the steps of one history. Its zero value is ready for the first step.
type Judge struct {
	// Faults has the faults of the recorded verdicts, with the first difference of each signature.
	Faults []Difference
	// spoiled has the files that differ since an earlier step.
	spoiled []Fact
	// before has Shoal's facts after the step before.
	before Facts
	// lastRun has, for each service, Docker's facts after the last step that left it running.
	lastRun map[string]Facts
}

// Compare returns the verdict on the state's latest step.
func (j *Judge) Compare(state *history.State, docker, shoal Facts) Verdict {
	verdict := Verdict{docker: docker, shoal: shoal}
	for _, d := range listDifferences(docker, shoal) {
		if slices.Contains(j.spoiled, d.Fact) {
			continue
		}

		if d.Kind == Opened && j.before[d.Fact] != "" {
			d.Kind = LeftOpen
		}
		if d.Kind == Lost && j.wasReplacedByHand(state, d) {
			d.Kind = NotRevived
		}

		d.Step, d.Signature = state.Now(), sign(state, d)
		if allowance := findAllowance(state, d); allowance != nil {
			verdict.Diverged = verdict.Diverged || allowance.endsHistory
			continue
		}

		verdict.Faults = appendNew(verdict.Faults, d)
		switch {
		case d.Kind.isOfFile():
			verdict.files = append(verdict.files, d.Fact)
		case d.Fact.Name() != Starts && d.Fact.Name() != Renames:
			verdict.Diverged = true
		}
	}
	return verdict
}

// wasReplacedByHand reports whether the user has restored data since the marks were written, and the service has last
// run without them under Docker.
func (j *Judge) wasReplacedByHand(state *history.State, d Difference) bool {
	facts, hasRun := j.lastRun[d.Fact.Service()]
	seen := strings.Fields(facts[d.Fact])
	wasHidden := func(mark history.Mark) bool { return !slices.Contains(seen, string(mark)) }
	return hasRun && areOlder(d.Marks, state.FindLast("fill-volume")) && all(d.Marks, wasHidden)
}

// Record keeps the last verdict on a step.
func (j *Judge) Record(verdict Verdict) {
	if j.lastRun == nil {
		j.lastRun = map[string]Facts{}
	}
	for fact := range verdict.docker {
		if fact.Name() == Running {
			j.lastRun[fact.Subject()] = verdict.docker
		}
	}

	j.spoiled = append(j.spoiled, verdict.files...)
	j.before = verdict.shoal
	for _, d := range verdict.Faults {
		j.Faults = appendNew(j.Faults, d)
	}
}

func appendNew(all []Difference, d Difference) []Difference {
	if slices.ContainsFunc(all, func(other Difference) bool { return other.Signature == d.Signature }) {
		return all
	}
	return append(all, d)
}

// listDifferences returns the differences between two sets of facts.
func listDifferences(docker, shoal Facts) (all []Difference) {
	either := maps.Clone(docker)
	maps.Copy(either, shoal)

	for _, fact := range slices.Sorted(maps.Keys(either)) {
		if docker[fact] == shoal[fact] || fact == Acknowledged || followsFromAnother(fact, docker, shoal) {
			continue
		}

		d := Difference{Fact: fact, Docker: docker[fact], Shoal: shoal[fact]}
		if fact.Name() == File {
			d.Docker, d.Shoal = keepCommonWork(d.Docker, shoal), keepCommonWork(d.Shoal, docker)
			if running := NewFact(fact.Subject(), Running); docker[running] != shoal[running] {
				d.Docker, d.Shoal = dropRepeats(d.Docker), dropRepeats(d.Shoal) // each replica adds its marks
			}
			all = append(all, compareFile(d)...)
		} else {
			d.Kind = classify(d)
			all = append(all, d)
		}
	}
	return all
}

// followsFromAnother reports whether a fact must differ because another does, like the files of a stopped service.
func followsFromAnother(fact Fact, docker, shoal Facts) bool {
	differs := func(name string) bool {
		other := NewFact(fact.Subject(), name)
		return docker[other] != shoal[other]
	}
	running := NewFact(fact.Subject(), Running)
	isRefused := shoal[Exit] == ExitRefused

	switch fact.Name() {
	case Runs:
		return isRefused && shoal[fact] == ""
	case Port, Loopback:
		return (isRefused || differs(Running)) && shoal[fact] == "" // an open port is always worth its own report
	}
	if isRefused {
		return fact != Exit
	}

	switch fact.Name() {
	case File:
		return differs(Running) && (docker[running] == "" || shoal[running] == "")
	case Release:
		return differs(Running)
	case Starts:
		return differs(Running) || differs(Release)
	case Renames:
		return differs(Running) || differs(Release) || differs(Starts)
	}
	return false
}

// keepCommonWork returns a file's content without the marks of work that the other side has not done.
func keepCommonWork(content string, other Facts) string {
	done := strings.Fields(other[Acknowledged])
	marks := slices.DeleteFunc(strings.Fields(content), func(mark string) bool {
		return history.Mark(mark).IsWork() && !slices.Contains(done, mark)
	})
	return strings.Join(marks, " ")
}

func dropRepeats(content string) string {
	return strings.Join(slices.Compact(strings.Fields(content)), " ")
}

// classify returns the kind of a difference in any fact but a file.
func classify(d Difference) Kind {
	choose := func(ifMore, ifFewer Kind) Kind {
		docker, _ := strconv.Atoi(d.Docker) // an absent count is 0
		shoal, _ := strconv.Atoi(d.Shoal)
		if shoal > docker {
			return ifMore
		}
		return ifFewer
	}

	switch name := d.Fact.Name(); {
	case d.Fact == Exit && d.Shoal == "":
		return Succeeded
	case d.Fact == Exit && d.Shoal == ExitRefused:
		return Refused
	case d.Fact == Exit:
		return Failed
	case name == Runs:
		return choose(Repeated, Skipped)
	case name == Port || name == Loopback:
		return choose(Opened, Closed)
	case name == Running:
		return choose(Started, Stopped)
	case name == Starts:
		return choose(Restarted, NotRestarted)
	case name == Renames:
		return choose(Renamed, NotRenamed)
	}
	return OtherRelease
}

// compareFile returns a difference for each kind of mark that only one side's file has.
func compareFile(d Difference) (all []Difference) {
	marks := map[Kind][]history.Mark{Extra: subtract(d.Shoal, d.Docker)}
	for _, mark := range subtract(d.Docker, d.Shoal) {
		kind := Lost
		if mark.IsEdit() {
			kind = Stale
		}
		marks[kind] = append(marks[kind], mark)
	}

	for _, kind := range []Kind{Lost, Stale, Extra} {
		if len(marks[kind]) > 0 {
			d.Kind, d.Marks = kind, marks[kind]
			all = append(all, d)
		}
	}
	return all
}

// subtract returns the marks of a content that another lacks, or has less often.
func subtract(content, other string) (rest []history.Mark) {
	counts := map[string]int{}
	for mark := range strings.FieldsSeq(other) {
		counts[mark]++
	}

	for mark := range strings.FieldsSeq(content) {
		counts[mark]--
		if counts[mark] < 0 {
			rest = append(rest, history.Mark(mark))
		}
	}
	return rest
}
