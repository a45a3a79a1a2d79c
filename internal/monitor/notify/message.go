package notify

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/timespec"
)

// maxShortAlerts keeps a shortened message within the 2,000 characters that some chats allow.
const maxShortAlerts = 5

// message holds what one attempt sends. Only a heartbeat has no alerts.
type message struct {
	id       string // the same in every attempt
	swarmID  string
	receiver *cluster.ReceiverSpec
	alerts   []cluster.AlertInfo
	omitted  int // alerts that shorten has left out
}

// shorten returns a message with only the most urgent alerts, and without their causes, which quote tasks' errors.
func (m *message) shorten() *message {
	short := *m
	short.id += "-short"
	short.alerts = m.byUrgency()[:min(len(m.alerts), maxShortAlerts)]
	short.omitted = len(m.alerts) - len(short.alerts)
	for i := range short.alerts {
		short.alerts[i].Why = ""
	}

	return &short
}

// byUrgency returns the alerts with the critical ones first and the cleared ones last.
func (m *message) byUrgency() []cluster.AlertInfo {
	return slices.SortedStableFunc(slices.Values(m.alerts), func(a, b cluster.AlertInfo) int {
		return a.Rank() - b.Rank()
	})
}

// subject sums up the message in a line. The receiver's name tells apart swarms that write to one mailbox.
func (m *message) subject() string {
	line := fmt.Sprintf("[%s] %s", m.receiver.Name, headline(m.byUrgency()[0]))
	if more := len(m.alerts) + m.omitted - 1; more > 0 {
		line += fmt.Sprintf(" (and %d more)", more)
	}
	return line
}

// text describes up to limit alerts, and counts the others.
func (m *message) text(limit int) string {
	var lines []string
	shown := min(limit, len(m.alerts))
	for _, a := range m.byUrgency()[:shown] {
		lines = append(lines, headline(a))
		if !a.Cleared() {
			lines = append(lines, "  "+details(a))
		}
	}

	if more := len(m.alerts) + m.omitted - shown; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more: see 'shoal alert ls --all'", more))
	}
	return strings.Join(lines, "\n")
}

func headline(a cluster.AlertInfo) string {
	switch {
	case a.Cleared():
		return fmt.Sprintf("Cleared: %s, after %s", a.Outcome, timespec.Approximate(a.EndedAt.Sub(a.Since)))
	case a.Level == cluster.AlertCritical:
		return "Critical: " + a.What
	}
	return "Warning: " + a.What
}

// details includes the date, because a notice can arrive a day late.
func details(a cluster.AlertInfo) string {
	return strings.TrimSpace(fmt.Sprintf("%s (%s, since %s)", a.Why, a.Rule, a.Since.UTC().Format("Jan 2 15:04 MST")))
}
