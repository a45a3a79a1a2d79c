package reminder

import (
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/usage"
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func expect(t *testing.T, got []cluster.Reminder, want ...string) {
	t.Helper()
	if !slices.EqualFunc(got, want, func(r cluster.Reminder, part string) bool { return strings.Contains(r.Text, part) }) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestMissingAndFailingReceivers(t *testing.T) {
	s := plantest.New(t)
	expect(t, ForState(s.Store.Snapshot(), start), "no alert receiver", "no heartbeat")

	s.Put(&cluster.Receiver{ID: "1", Spec: cluster.ReceiverSpec{Type: cluster.ReceiverHeartbeat}})
	expect(t, ForState(s.Store.Snapshot(), start), "no alert receiver")

	s.Put(&cluster.Receiver{ID: "2", Spec: cluster.ReceiverSpec{Name: "ops", Type: cluster.ReceiverMail}})
	expect(t, ForState(s.Store.Snapshot(), start))

	plantest.Change(s, "2", func(r *cluster.Receiver) { r.Delivery.Problem = "refused" })
	expect(t, ForState(s.Store.Snapshot(), start), "do not reach receiver ops")
}

func TestAMonthlyLookSeesWhatExpires(t *testing.T) {
	s := plantest.New(t)
	s.Store.SetClock(func() time.Time { return start })
	end := start.AddDate(0, 3, 0)
	s.Put(&cluster.Edge{Enabled: true},
		&cluster.Account{ID: "token:ci", ExpiresAt: end},
		&cluster.Account{ID: "token:brief", ExpiresAt: start.Add(time.Hour)},
		&cluster.OwnCertificate{OwnCertificateInfo: cluster.OwnCertificateInfo{Secret: "shop", NotAfter: end}})

	expect(t, ForState(s.Store.Snapshot(), end.AddDate(0, 0, -36)), "no alert", "no heartbeat")
	expect(t, ForState(s.Store.Snapshot(), end.AddDate(0, 0, -35)), "no alert", "no heartbeat",
		"replace token ci (valid until 2030-04-01)", "replace certificate shop (valid until 2030-04-01)")
}

func TestSoftwareOfHosts(t *testing.T) {
	hosts := map[string]usage.Maintenance{"dated": {ReleasedAt: start}, "undated": {}}
	expect(t, ForHosts(hosts, start.AddDate(0, 6, 0)))
	expect(t, ForHosts(hosts, start.AddDate(0, 6, 1)), "Shoal on dated is over 6 months old")

	s := plantest.New(t)
	s.Node("a")
	s.Node("b")
	s.Node("silent")
	reports := map[string]*usage.Report{
		"a": {Maintenance: usage.Maintenance{NeedsReboot: true, HasNewRoots: true}},
		"b": {Maintenance: usage.Maintenance{HasNewRoots: true}},
	}
	expect(t, ForSwarm(s.Store.Snapshot(), reports, start),
		"no alert", "no heartbeat", "a reboot of host-a", "root CAs of host-b")
}
