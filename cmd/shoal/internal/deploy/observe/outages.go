package observe

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// usualOutage is how long a service whose connections do not wait may be down before the deploy says so.
const usualOutage = 30 * time.Second

// outageLog is what a wait has seen of the times in which services had no ready task.
type outageLog struct {
	printer   *progress.Printer
	longest   map[string]time.Duration // by service name
	began     map[string]time.Time     // of those under way, by the daemon's clock
	announced []string                 // the services that a warning has named
}

func newOutageLog(printer *progress.Printer) outageLog {
	return outageLog{printer: printer, longest: map[string]time.Duration{}, began: map[string]time.Time{}}
}

// note records whether a service is down. now is the daemon's time.
func (l *outageLog) note(s serviceView, now time.Time) {
	if s.Outage != nil {
		l.began[s.Name] = now.Add(-s.Outage.Length - s.outageAge)
		l.longest[s.Name] = max(l.longest[s.Name], s.Outage.Length)
		return
	}

	began, wasDown := l.began[s.Name]
	if !wasDown {
		return
	}
	delete(l.began, s.Name)

	// Refreshes may be seconds apart, so the end is read from the first task that runs.
	var lengths []time.Duration
	for _, t := range s.tasks {
		if t.Status.State == swarm.TaskStateRunning {
			lengths = append(lengths, t.Status.Timestamp.Sub(began))
		}
	}
	if len(lengths) > 0 {
		length := min(slices.Min(lengths), now.Sub(began)) // its node has its own clock
		l.longest[s.Name] = max(l.longest[s.Name], length)
	}
}

// announceOutage tells the user how to end the wait for a service whose requests have begun to fail. The warning also
// names the other services that are down, and no service is named twice in a deploy.
func (r *rollout) announceOutage(s serviceView) {
	if s.Outage == nil {
		return
	}

	log, length, patience := &r.outages, s.Outage.Length+s.outageAge, s.Outage.Patience-s.outageAge
	isLate := length >= cmp.Or(cluster.QueueTimeout(&s.api.Spec), usualOutage)
	if slices.Contains(log.announced, s.Name) || !isLate || r.outcome.Reason != "" || r.lastLive == 0 {
		return
	}

	var wait, offer string
	switch step := lastHook(s.Steps); {
	case s.Steps.Held && step.Task != "" && step.Ended.IsZero(): // the rollback of a stack would let the hook finish
		wait = "Shoal waits for as long as its pre_start hook runs."
		offer = advice.Command{"service", "rollback", s.Name}.Offer("To stop the hook, and go back")
	case patience > 0:
		wait = fmt.Sprintf("Its new task may be migrating data, so Shoal waits for up to %s more, until %s.",
			patience.Round(time.Second), time.Now().Add(patience).Format("15:04:05 MST"))
		offer = r.offerToEndWait()
	default:
		return
	}

	log.announced = append(log.announced, s.Name)
	var others []string
	for _, other := range r.services {
		if other.Outage != nil && !slices.Contains(log.announced, other.Name) {
			others, log.announced = append(others, other.Name), append(log.announced, other.Name)
		}
	}

	warning := fmt.Sprintf("%s has been down for %s, and requests to it fail. %s",
		s.Name, progress.Seconds(length), wait)
	if len(others) > 0 {
		warning += " " + subjectWithVerb(others, "is", "are") + " down too."
	}
	log.printer.WarnAndOffer(warning, offer)
}

// offerToEndWait returns the lines that advise the rollback of a revision that is still rolling out.
func (r Snapshot) offerToEndWait() string {
	purpose := fmt.Sprintf("To stop that task, and return to revision %d", r.lastLive)
	advised := recovery{stack: r.stack, purpose: purpose}

	var refused []shoalapi.PlanFinding
	if r.listRefused != nil {
		refused = r.listRefused(advised, shoalapi.Stack{IsProtected: r.isProtected})
	}
	return advised.offer(refused)
}

// warnOfOutages names the services that serve again, but were down for longer than their connections wait.
func (r *rollout) warnOfOutages() {
	for _, name := range slices.Sorted(maps.Keys(r.outages.longest)) {
		s, length := r.findService(name), r.outages.longest[name]
		if timeout := cluster.QueueTimeout(&s.api.Spec); timeout > 0 && length > timeout && !s.IsDown {
			warning := fmt.Sprintf("%s was down for %s, but requests wait only for %s. %s",
				name, progress.Seconds(length), progress.Seconds(timeout), adviseOnOutage(length, r.outcome.State))
			r.outages.printer.Warnf("%s", strings.TrimSpace(warning))
		}
	}
}

// adviseOnOutage returns the change to the Compose file that would have kept requests from failing, or "". The outage
// of a failed release is no measure of how long a start takes, so it is no reason to let requests wait longer.
func adviseOnOutage(length time.Duration, state cluster.RevisionState) string {
	// The next start may be a little slower.
	const step = 10 * time.Second
	timeout := min((length+length/4).Truncate(step)+step, cluster.MaxQueueTimeout)

	switch hasFailed := state == cluster.RevisionFailed; {
	case hasFailed && length < timeout:
		return ""
	case hasFailed:
		return fmt.Sprintf("To give up sooner, set %s=1m under its deploy.labels.", cluster.LabelReadyTimeout)
	case length < timeout:
		return fmt.Sprintf("To let them wait longer, set %s=%.0fs under its deploy.labels.",
			cluster.LabelQueueTimeout, timeout.Seconds())
	}
	return "No request can wait that long, so move the slow part of its start into a pre_start hook."
}
