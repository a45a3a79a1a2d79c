package alert

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/redact"
	"shoal.dev/shoal/internal/monitor/alertrules"
)

const (
	// clearDelay is how long a rule must not hold before its alert clears. A problem that comes and goes is one alert.
	clearDelay = time.Minute
	// rewordInterval limits the writes of an alert whose text alone changes, as it does with each measurement.
	rewordInterval = time.Minute
	// maxPerRule limits the open alerts of each rule, so that no rule crowds out another. One more counts the rest.
	maxPerRule = 200
)

// checkRules advances the alerts of all rules. It consumes open.
func (b *planBuilder) checkRules(world *alertrules.World, open map[string]bySubject) {
	for _, rule := range alertrules.All(b.snap) {
		if !rule.Spec.Off {
			b.checkRule(world, rule, open[rule.Spec.Name])
			delete(open, rule.Spec.Name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(open)) {
		b.closeAll(open[name], "is no longer watched by rule "+name)
	}
}

func (b *planBuilder) checkRule(world *alertrules.World, rule alertrules.Rule, open bySubject) {
	room, omitted := maxPerRule-len(open), 0
	rest := alertrules.Verdict{What: "has room for all its alerts again"}
	for subject, verdict := range rule.Check(world) {
		old := open[subject.ID]
		delete(open, subject.ID)

		if old == nil && verdict.Holds {
			room--
			if room < 0 {
				omitted++
				rest = verdict
				continue
			}
		}
		b.advance(old, rule.Spec, subject, verdict)
	}

	if omitted > 0 {
		rest.What, rest.Why = fmt.Sprintf("has %d more alerts than are listed", omitted), ""
	}

	self := cluster.AlertSubject{Kind: cluster.KindAlertRule, ID: "rule/" + rule.Spec.Name, Name: rule.Spec.Name}
	b.advance(open[self.ID], rule.Spec, self, rest)
	delete(open, self.ID)

	b.closeAll(open, "was removed")
}

// advance applies a verdict to the subject's open alert, which may be nil.
func (b *planBuilder) advance(
	old *cluster.Alert,
	rule cluster.AlertRuleSpec,
	subject cluster.AlertSubject,
	v alertrules.Verdict,
) {
	switch {
	case old == nil && v.Holds:
		info := cluster.AlertInfo{ID: b.env.NewID(), Rule: rule.Name, Since: b.env.Now}
		b.save(&cluster.Alert{}, b.describe(info, rule, subject, v), v.Cause)
	case old == nil:
	case v.Holds:
		b.save(old, b.describe(old.AlertInfo, rule, subject, v), v.Cause)
	case v.Known():
		b.end(old, v.What, clearDelay)
	default:
		b.save(old, old.AlertInfo, "") // a silence may have ended
	}
}

// describe updates an alert whose rule holds, and fires it if its time has come.
func (b *planBuilder) describe(
	a cluster.AlertInfo,
	rule cluster.AlertRuleSpec,
	subject cluster.AlertSubject,
	v alertrules.Verdict,
) cluster.AlertInfo {
	if v.Why != "" { // it can quote a hook's command, and goes to chat services
		v.Why = redact.ForStack(b.snap, subject.Stack).Hide(v.Why)
	}

	subject.Name, subject.Stack = cluster.AlertText(subject.Name), cluster.AlertText(subject.Stack)
	a.Subject = subject
	a.What, a.Why = sentence(subject, v.What), cluster.AlertText(v.Why)
	a.EndedAt = time.Time{}

	a.Level = rule.Level
	if v.Critical {
		a.Level = cluster.AlertCritical
	}

	delay := max(rule.For, v.Wait)
	if v.Urgent {
		delay = v.Wait
	}
	if !a.Firing() && b.env.Now.Sub(a.Since) >= delay {
		a.FiredAt = b.env.Now
	}

	return a
}

// end deletes a pending alert, or clears a firing one once its rule has not held for delay.
func (b *planBuilder) end(old *cluster.Alert, outcome string, delay time.Duration) {
	if !old.Firing() {
		b.remove(old)
		return
	}

	a := old.AlertInfo
	if a.EndedAt.IsZero() {
		a.EndedAt = b.env.Now
	}
	if b.env.Now.Sub(a.EndedAt) >= delay {
		a.ClearedAt, a.Outcome = b.env.Now, sentence(a.Subject, outcome)
	}

	b.save(old, a, "")
}

func (b *planBuilder) closeAll(open bySubject, outcome string) {
	for _, id := range slices.Sorted(maps.Keys(open)) {
		b.end(open[id], outcome, 0)
	}
}

// save adds an alert to the notices that are due, and writes it if it has changed. For a new one, old is empty.
// cause is an [alertrules.Verdict.Cause].
func (b *planBuilder) save(old *cluster.Alert, info cluster.AlertInfo, cause string) {
	if b.isFull() {
		return
	}

	a := *old
	a.AlertInfo = info
	hasNewCause := b.addCause(&a, cause)
	b.repeatIfDue(&a)
	a.Notified = b.notify(&a)

	// A Git deployment's cause changes only with a new attempt, whose result somebody is waiting for.
	mayFluctuate := info.Subject.Kind != cluster.KindFollow
	if mayFluctuate && b.env.Now.Sub(old.UpdatedAt) < rewordInterval {
		info.What, info.Why = old.What, old.Why
	}

	switch {
	case old.ID == "":
		b.changes = append(b.changes, store.Create(&a))
	case hasNewCause, info != old.AlertInfo, !maps.Equal(a.Notified, old.Notified), !a.RepeatedAt.Equal(old.RepeatedAt):
		b.changes = append(b.changes, store.PutSpec(&a))
	}
}

// sentence joins a subject and a predicate. Services and nodes go by their name alone.
func sentence(subject cluster.AlertSubject, predicate string) string {
	text := subject.Name + " " + predicate
	switch subject.Kind {
	case cluster.KindService, cluster.KindNode:
	case cluster.KindFollow:
		text = "stack " + text
	default:
		text = strings.ReplaceAll(string(subject.Kind), "-", " ") + " " + text
	}
	return cluster.AlertText(text)
}
