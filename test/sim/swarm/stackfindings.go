package swarm

import (
	"fmt"
	"slices"
	"sync"
)

// rule names a promise that the oracle checks in every history.
type rule string

const (
	// No confirmed write leaves all disks, or the site, without a person's word.
	ruleWrites rule = "writes"
	// A container's own files stay until a person or a fault replaces it.
	ruleFiles rule = "files"
	// A release announces a checkpoint or says why it has none. An announced checkpoint can be restored until its
	// announced end, unless a message has said otherwise.
	ruleCheckpoint rule = "checkpoint"
	// No address admits more people than before, unless a message has said so.
	ruleExposure rule = "exposure"
	// `status` exits with 1 if visitors are refused, unless a person has planned that.
	ruleStatus rule = "status"
	// Every command ends, and so does every wait.
	ruleEnds rule = "ends"
	// The user who follows a printed advice is never worse off for it.
	ruleAdvice rule = "advice"

	// No request fails while the code is sound and no host is at fault.
	ruleRequests rule = "requests"
	// A site with sound code comes back by itself, also after a failed release that has left the data alone.
	ruleRecovery rule = "recovery"
	// No alert on a service fires while nothing has gone wrong.
	ruleAlerts rule = "alerts"
	// A standby cluster stays out while nothing has gone wrong, in every compatibility mode.
	ruleStandby rule = "standby"
	// A sound release goes live. Success and "live" are said only of a release that runs, with its own files.
	ruleRelease rule = "release"
	// New code starts only after its migration and its canaries.
	ruleOrder rule = "order"
	// A way back without a target takes one step.
	ruleWayBack rule = "way-back"
	// A way back succeeds, or is refused for a reason that the manual has.
	ruleRefusal rule = "refusal"
	// No older program starts on upgraded files, unless a person has asked for that.
	ruleUpgradedData rule = "upgraded-data"
	// No two programs write to one folder.
	ruleOneWriter rule = "one-writer"
	// A command keeps the changes by hand that the table [fates] says, and names them. A refusal changes nothing.
	ruleHandChanges rule = "hand-changes"
	// A stop holds until a person starts or deploys, and a start runs the current spec.
	ruleStop rule = "stop"

	// The invariants of the cluster state hold.
	ruleInvariant rule = "invariant"
	// What a history itself expects holds.
	ruleExpectation rule = "expectation"
)

// finding is a broken rule.
type finding struct {
	rule    rule
	step    int // its index
	message string
}

// findings collects the broken rules of a history. It is safe for concurrent use.
type findings struct {
	world *world

	findingsMu sync.Mutex
	step       int
	list       []finding
}

func (f *findings) beginStep(index int) {
	f.findingsMu.Lock()
	defer f.findingsMu.Unlock()
	f.step = index
}

// reportf notes a broken rule, unless an earlier finding has voided the history. The world's lock must not be held.
func (f *findings) reportf(r rule, format string, args ...any) {
	if f.isVoid() {
		return
	}

	message := fmt.Sprintf(format, args...)
	f.world.tracef("VIOLATION of the rule %q: %s", r, message)

	f.findingsMu.Lock()
	defer f.findingsMu.Unlock()
	f.list = append(f.list, finding{r, f.step, message})
}

// isVoid reports whether a rule is broken. The oracle's record may be wrong from then on, so it judges no further.
func (f *findings) isVoid() bool { return len(f.listFindings()) > 0 }

// listFindings returns the findings so far, including the first broken invariant.
func (f *findings) listFindings() []finding {
	f.findingsMu.Lock()
	list, step := slices.Clone(f.list), f.step
	f.findingsMu.Unlock()

	f.world.mu.Lock()
	defer f.world.mu.Unlock()

	if len(f.world.violations) > 0 {
		list = append(list, finding{ruleInvariant, step, f.world.violations[0]})
	}
	return list
}
