package view

import (
	"slices"
	"strings"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/monitor/status"
)

// maxEntries limits the users' changes in the activity, and the events apart from them, so that a service that keeps
// failing does not hide who broke it.
const maxEntries = 200

// Activity returns the latest changes and events in a stack or, for "", in the swarm.
func (r Reader) Activity(stack string) *wire.Activity {
	newestFirst := func(a, b wire.ActivityEntry) int { return b.At.Compare(a.At) }
	entries := slices.DeleteFunc(append(r.alertEvents(), r.serviceEvents()...), func(e wire.ActivityEntry) bool {
		return e.At.IsZero() || !r.sees(e.Stack) || stack != "" && e.Stack != stack
	})
	slices.SortStableFunc(entries, newestFirst)
	entries = entries[:min(len(entries), maxEntries)]

	for _, a := range audit.List(r.Records, r.Person, cluster.AuditQuery{Stack: stack, Limit: maxEntries}) {
		entries = append(entries, wire.ActivityEntry{
			At:    a.CreatedAt,
			Who:   a.Who,
			Kind:  string(a.Object),
			Name:  a.Name,
			Stack: a.Stack,
			What:  strings.TrimSuffix(a.Action+": "+a.Detail, ": "),
		})
	}

	slices.SortStableFunc(entries, newestFirst)
	out := &wire.Activity{Entries: entries}
	return out
}

// alertEvents returns two events for each alert. One that has not happened yet has no time.
func (s *Swarm) alertEvents() (events []wire.ActivityEntry) {
	for a := range store.List[*cluster.Alert](s.Records) {
		fired := wire.ActivityEntry{Kind: string(a.Subject.Kind), Name: a.Subject.Name, Stack: a.Subject.Stack}
		cleared := fired
		fired.At, fired.What = a.FiredAt, "alert: "+a.What
		cleared.At, cleared.What = a.ClearedAt, "cleared: "+a.Outcome
		events = append(events, fired, cleared)
	}
	return events
}

// serviceEvents returns the finished updates and failed tasks that the records still show.
func (s *Swarm) serviceEvents() (events []wire.ActivityEntry) {
	for svc := range store.List[*cluster.Service](s.Records) {
		e := wire.ActivityEntry{Kind: "service", Name: svc.Spec.Name, Stack: stackOf(svc)}
		if u := svc.UpdateStatus; u != nil && u.CompletedAt != nil {
			e.At, e.What = *u.CompletedAt, u.Message
			events = append(events, e)
		}

		for t := range s.Records.AllTasksOf(svc.ID) {
			if status.HasFailed(t) {
				e.At, e.What = t.EndedAt, status.DescribeTask(s.Records, t)
				events = append(events, e)
			}
		}
	}
	return events
}

// Alerts returns the alerts and silences, without rules and receivers.
func (r Reader) Alerts() *wire.Alerts {
	list := visible.For(r.Person).Alerts(r.Records.Alerts(r.Now, true))
	out := &wire.Alerts{
		Alerts:   list.Alerts,
		Warnings: list.Warnings,
		Can: r.allowedInAnyStack("silence", "unsilence", "add-rule", "update-rule", "remove-rule",
			"add-receiver", "test-receiver", "remove-receiver"),
	}

	for s := range store.List[*cluster.Silence](r.Records) {
		if s.Until.After(r.Now) && r.sees(s.Spec.Stack) {
			out.Silences = append(out.Silences, s)
		}
	}
	return out
}
