// Package reminder lists the maintenance that is due, for `shoal status` and `shoal doctor`.
//
// Reminders are for an owner who looks about once a month, so they come earlier than the alerts on the same subjects.
// They are computed from the cluster state and the nodes' reports. Nothing is stored or sent, and no outside address is
// asked.
package reminder

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/usage"
)

const (
	// lookahead is a little longer than the time between two monthly looks.
	lookahead = 35 * 24 * time.Hour
	// maxReleaseMonths is the age from which a release counts as old.
	maxReleaseMonths = 6
	// maxNames is how many nodes, tokens or certificates one reminder names.
	maxNames = 3
)

// ForSwarm returns all reminders. reports holds the nodes' latest reports by node ID, and may be nil.
func ForSwarm(snap *store.Snapshot, reports map[string]*usage.Report, now time.Time) []cluster.Reminder {
	hosts := map[string]usage.Maintenance{}
	for n := range store.List[*cluster.Node](snap) {
		name := cmp.Or(cluster.AlertText(n.Description.Hostname), n.ID)
		if _, isTaken := hosts[name]; isTaken {
			name = n.ID
		}
		if report := reports[n.ID]; report != nil {
			hosts[name] = report.Maintenance
		}
	}

	return slices.Concat(ForState(snap, now), ForHosts(hosts, now))
}

// ForState returns the reminders that follow from the cluster state alone.
func ForState(snap *store.Snapshot, now time.Time) []cluster.Reminder {
	return slices.Concat(checkReceivers(snap), checkTokens(snap, now), checkCertificates(snap, now))
}

func checkReceivers(snap *store.Snapshot) (due []cluster.Reminder) {
	var hasReceiver, hasHeartbeat bool
	var failing []string
	for r := range store.List[*cluster.Receiver](snap) {
		if r.Spec.Type == cluster.ReceiverHeartbeat {
			hasHeartbeat = true
		} else {
			hasReceiver = true
		}
		if r.Delivery.Problem != "" {
			failing = append(failing, r.Spec.Name)
		}
	}

	if !hasReceiver {
		due = append(due, cluster.Reminder{
			Topic:   "alerts",
			Text:    "no alert receiver exists, so Shoal cannot notify you of problems",
			Command: shoalapi.AlertsGuide,
		})
	}
	if !hasHeartbeat {
		due = append(due, cluster.Reminder{
			Topic:   "heartbeat",
			Text:    "no heartbeat receiver exists, so nobody notices if all servers go off",
			Command: shoalapi.AlertsGuide,
		})
	}
	if len(failing) > 0 {
		due = append(due, cluster.Reminder{
			Topic:   "alerts",
			Text:    "notifications do not reach " + listNames("receiver", failing),
			Command: "shoal alert receiver ls",
		})
	}
	return due
}

func checkTokens(snap *store.Snapshot, now time.Time) []cluster.Reminder {
	var ending []string
	for a := range store.List[*cluster.Account](snap) {
		// The end of a token that was made for a short time surprises nobody.
		isLongLived := a.IsToken() && a.ExpiresAt.Sub(a.CreatedAt) > lookahead
		if isLongLived && a.ExpiresAt.Sub(now) <= lookahead {
			ending = append(ending, describeExpiry(a.TokenStatus(now).Name, a.ExpiresAt))
		}
	}
	return remindOfExpiry("token", ending, "shoal token ls")
}

func checkCertificates(snap *store.Snapshot, now time.Time) []cluster.Reminder {
	var ending []string
	isServed := snap.Edge() != nil || snap.Console() != nil
	for c := range store.List[*cluster.OwnCertificate](snap) {
		if isServed && c.NotAfter.Sub(now) <= lookahead {
			ending = append(ending, describeExpiry(c.Secret, c.NotAfter))
		}
	}
	return remindOfExpiry("certificate", ending, "shoal secret rotate NAME FILE")
}

func describeExpiry(name string, end time.Time) string {
	return fmt.Sprintf("%s (valid until %s)", name, end.UTC().Format(time.DateOnly))
}

func remindOfExpiry(noun string, ending []string, command string) []cluster.Reminder {
	if len(ending) == 0 {
		return nil
	}
	return []cluster.Reminder{{Topic: "expiry", Text: "replace " + listNames(noun, ending), Command: command}}
}

func listNames(noun string, names []string) string {
	return text.Plural(len(names), noun) + " " + text.ListSome(slices.Sorted(slices.Values(names)), maxNames)
}

// ForHosts returns the reminders about the software of hosts, which are given by name.
func ForHosts(hosts map[string]usage.Maintenance, now time.Time) (due []cluster.Reminder) {
	var toReboot, toRestart, toUpgrade []string
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		host := hosts[name]
		if host.NeedsReboot {
			toReboot = append(toReboot, name)
		} else if host.HasNewRoots { // a reboot restarts the daemon too
			toRestart = append(toRestart, name)
		}
		if !host.ReleasedAt.IsZero() && now.After(host.ReleasedAt.AddDate(0, maxReleaseMonths, 0)) {
			toUpgrade = append(toUpgrade, name)
		}
	}

	if len(toReboot) > 0 {
		command := "shoal node reboot " + strings.Join(toReboot[:min(len(toReboot), maxNames)], " ")
		if len(hosts) == 1 { // that command refuses a lone manager, and does not run on a worker
			command = "reboot, on that node"
		}

		due = append(due, cluster.Reminder{
			Topic:   "reboot",
			Text:    "installed updates wait for a reboot of " + text.ListSome(toReboot, maxNames),
			Command: command,
		})
	}
	if len(toRestart) > 0 {
		due = append(due, cluster.Reminder{
			Topic:   "root CAs",
			Text:    "the daemon has not loaded the updated root CAs of " + text.ListSome(toRestart, maxNames),
			Command: "systemctl restart shoal, on that node",
		})
	}
	if len(toUpgrade) > 0 {
		due = append(due, cluster.Reminder{
			Topic: "release",
			Text: fmt.Sprintf("the release of Shoal on %s is over %d months old, and only an upgrade updates its "+
				"container runtime and its list of Cloudflare's addresses",
				text.ListSome(toUpgrade, maxNames), maxReleaseMonths),
			Command: "shoal docs upgrading",
		})
	}
	return due
}
