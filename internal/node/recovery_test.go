package node

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

// stableRecords returns the records that recovery must not change: all except the swarm and the nodes.
func stableRecords(m *manager.Manager) map[string]cluster.Object {
	out := map[string]cluster.Object{}
	snap := m.Store().Snapshot()
	for o := range store.List[*cluster.Task](snap) {
		out["task "+o.ID] = o
	}

	for o := range store.List[*cluster.Network](snap) {
		out["network "+o.ID] = o
	}

	for o := range store.List[*cluster.Claim](snap) {
		out["claim "+o.ID] = o
	}

	for o := range store.List[*cluster.Authority](snap) {
		out["authority"] = o
	}

	return out
}

var equateAddrs = cmp.Comparer(func(a, b netip.Addr) bool { return a == b })
var equatePrefixes = cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })

func TestTheSurvivorsSwarmHasEveryRecordAndOneManager(t *testing.T) {
	m := newTestSwarm(t)
	before, tokens := stableRecords(m.Manager), m.Store().Snapshot().Swarm().JoinTokens
	m.stop()
	next, err := soleManagerState(*m.st,
		&swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: "127.0.0.2:2399"})
	if err != nil {
		t.Fatal(err)
	}

	if next.ListenAddr != m.st.ListenAddr || next.AdvertiseAddr != "127.0.0.2:2399" {
		t.Errorf("it will listen on %s and be found at %s", next.ListenAddr, next.AdvertiseAddr)
	}

	if err := manager.Recover(t.Context(), m.owner.managerConfig(m.dir, &next, m.identity)); err != nil {
		t.Fatal(err)
	}

	alone := openTestManager(t, m.dir, &next, m.id)
	if err := alone.WaitLeading(t.Context()); err != nil {
		t.Fatal(err)
	}

	if d := cmp.Diff(before, stableRecords(alone.Manager), equateAddrs, equatePrefixes); d != "" {
		t.Errorf("records changed:\n%s", d)
	}

	s := alone.Store().Snapshot().Swarm()
	if cluster.EpochNumber(s.Epoch) != 2 || s.JoinTokens != tokens {
		t.Errorf("epoch %d, tokens kept: %v", s.Epoch, s.JoinTokens == tokens)
	}

	n := alone.node(t, "m1")
	if n.Spec.Role != swarm.NodeRoleManager || n.ManagerStatus == nil || n.ManagerStatus.Addr != "127.0.0.2:2399" ||
		n.Status.Addr != "127.0.0.2" || n.DataPathAddr != netip.MustParseAddr("127.0.0.2") {
		t.Errorf("the manager's record is %+v", n)
	}

	for _, id := range []string{"m2", "w1"} {
		n := alone.node(t, id)
		if n.Spec.Role != swarm.NodeRoleWorker || n.ManagerStatus != nil || n.Spec.Labels["disk"] != "ssd" {
			t.Errorf("%s is %+v", id, n)
		}
	}

	// The lost manager renews as a worker, and the survivor accepts writes.
	if r, err := alone.renewCertificate(t, "m2"); err != nil || r.Role != swarm.NodeRoleWorker {
		t.Errorf("m2 asks for a certificate: %s, %v", r.Role, err)
	}

	if _, err := alone.Store().Update(t.Context(), func(tx *store.Tx) error {
		c := tx.Swarm().Clone().(*cluster.Swarm)
		c.Spec.Labels = map[string]string{"a": "b"}
		tx.Write(store.PutSpec(c))
		return nil
	}); err != nil {
		t.Error(err)
	}
}

func TestARestoredSwarmHasEveryRecordAndANewManager(t *testing.T) {
	m := newTestSwarm(t)
	before := stableRecords(m.Manager)
	if _, err := m.Store().Update(t.Context(), func(tx *store.Tx) error {
		s := tx.Swarm().Clone().(*cluster.Swarm)
		s.Spec.Labels = map[string]string{cluster.LabelPublicAddress: "203.0.113.9"}
		tx.Write(store.PutSpec(s))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	var file bytes.Buffer
	if err := m.Store().Snapshot().Backup(&file); err != nil {
		t.Fatal(err)
	}

	m.stop()
	backup, err := store.ReadBackup(&file)
	if err != nil {
		t.Fatal(err)
	}

	st, err := (&localNode{}).initState(&swarm.InitRequest{ListenAddr: "127.0.0.1:0", AdvertiseAddr: "127.0.0.3:2399"})
	if err != nil {
		t.Fatal(err)
	}

	id, err := identityFromBackup(st, backup.Snapshot())
	if err != nil {
		t.Fatal(err)
	}

	if id.NodeID != st.NodeID || id.SwarmID != "sw" || id.Role != swarm.NodeRoleManager || st.Bootstrap {
		t.Errorf("the new manager's certificate is of %+v", id.Peer)
	}

	dir := t.TempDir()
	cfg := m.owner.managerConfig(dir, st, pki.NewHolder(id))
	if err := manager.Restore(t.Context(), cfg, backup, swarm.NodeDescription{Hostname: "node9"}); err != nil {
		t.Fatal(err)
	}

	next := openTestManager(t, dir, st, id)
	if err := next.WaitLeading(t.Context()); err != nil {
		t.Fatal(err)
	}

	if d := cmp.Diff(before, stableRecords(next.Manager), equateAddrs, equatePrefixes); d != "" {
		t.Errorf("records changed:\n%s", d)
	}

	if epoch := next.Store().Snapshot().Swarm().Epoch; cluster.EpochNumber(epoch) != 2 {
		t.Errorf("epoch %d", epoch)
	}

	if host := next.Store().Snapshot().PublicAddress("").Host(); host != "" {
		t.Errorf("got the old swarm's public address %s, want none", host)
	}

	n := next.node(t, st.NodeID)
	if n.ManagerStatus == nil || n.ManagerStatus.Addr != "127.0.0.3:2399" || n.Description.Hostname != "node9" {
		t.Errorf("the new manager's record is %+v", n)
	}

	for _, id := range []string{"m1", "m2", "w1"} {
		n := next.node(t, id)
		if n.Spec.Role != swarm.NodeRoleWorker || n.ManagerStatus != nil {
			t.Errorf("%s is %+v", id, n)
		}
		if n.Status.State == swarm.NodeStateReady && !n.IsUnheard() {
			t.Errorf("%s has the status %+v, want it marked as unheard", id, n.Status)
		}
	}

	// The swarm accepts writes, and its join tokens still work.
	join := rpc.JoinRequest{
		Token:         next.Store().Snapshot().Swarm().JoinTokens.Worker,
		AdvertiseAddr: "198.51.100.9:2377",
		CSR:           newCSR(t),
		Level:         cluster.Level,
	}
	if err := next.Call(t.Context(), next.LocalAddr(), rpc.PathIssue, join, nil); err != nil {
		t.Error(err)
	}

	empty := store.New()
	if _, err := identityFromBackup(st, empty.Snapshot()); err == nil || !strings.Contains(err.Error(), "the backup has no swarm") {
		t.Errorf("empty backup: %v", err)
	}
}
