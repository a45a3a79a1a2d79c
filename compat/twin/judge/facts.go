package judge

import (
	"maps"
	"slices"
	"strings"
)

// Fact names something that can be seen after a step: "SUBJECT NAME", "SUBJECT file PATH" or [Exit]. The subject is a
// service, or its one-off container.
type Fact string

// Exit is [ExitFailed] or [ExitRefused] if the step's command has not succeeded.
const Exit Fact = "exit"

// Acknowledged has the marks that workers have stored and then acknowledged. A release that Shoal takes back may never
// start, so the sides need not have done the same work. Only the marks of both are compared.
const Acknowledged Fact = "acknowledged"

// The values of [Exit].
const (
	ExitFailed = "failed"
	// ExitRefused is a failure of Shoal that has changed nothing, where Docker has succeeded.
	ExitRefused = "refused"
)

// The names of a subject's facts.
const (
	Running  = "running"  // the number of processes
	Starts   = "starts"   // how many of those are new since the step before
	Renames  = "renames"  // how many of them have a new host name
	Runs     = "runs"     // how often a job has run since the step before
	Release  = "release"  // the settings, image and code of each process
	Port     = "port"     // 1 if the published port answers an outside client
	Loopback = "loopback" // 1 if it answers on 127.0.0.1
	File     = "file"     // the marks in a file, as all replicas together see them
)

// OneOffSuffix follows the service's name in the subject of a `compose run`.
const OneOffSuffix = ":run"

// NewFact returns the fact with a subject, a name and, for a file, its path.
func NewFact(words ...string) Fact { return Fact(strings.Join(words, " ")) }

func (f Fact) word(i int) string {
	if words := strings.SplitN(string(f), " ", 3); i < len(words) {
		return words[i]
	}
	return ""
}

// Subject returns the service or the one-off container that the fact is about.
func (f Fact) Subject() string { return f.word(0) }

// Service returns the service that the fact is about, or whose one-off container it is about.
func (f Fact) Service() string { return strings.TrimSuffix(f.Subject(), OneOffSuffix) }

// Name returns what the fact says of its subject.
func (f Fact) Name() string { return f.word(1) }

// Path returns the path of a file in its container.
func (f Fact) Path() string { return f.word(2) }

// isEvent reports whether the fact tells what has happened in one step, and not what lasts after it.
func (f Fact) isEvent() bool {
	return f == Exit || slices.Contains([]string{Starts, Renames, Runs}, f.Name()) || f.Subject() != f.Service()
}

// Facts is what one side shows after a step. A count of 0, a missing file and a success have no entry.
type Facts map[Fact]string

// Lasting returns the facts that the next step finds if it changes nothing.
func (f Facts) Lasting() Facts {
	lasting := Facts{}
	maps.Copy(lasting, f)
	maps.DeleteFunc(lasting, func(fact Fact, _ string) bool { return fact.isEvent() })
	return lasting
}
