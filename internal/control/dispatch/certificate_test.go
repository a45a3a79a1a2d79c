package dispatch_test

import (
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

// In a root rotation, managers renew their certificates before workers do.
func TestHeartbeatsSayWhichCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		old := swarm.TLSInfo{TrustRoot: "old", CertIssuerSubject: []byte("ca"), CertIssuerPublicKey: []byte("old")}
		next := swarm.TLSInfo{TrustRoot: "old", CertIssuerSubject: []byte("ca"), CertIssuerPublicKey: []byte("new")}
		setTLSInfo := func(id string, info swarm.TLSInfo) {
			w.update(func(tx *store.Tx) {
				n, _ := store.Get[*cluster.Node](tx.Snapshot, id)
				n = n.Clone().(*cluster.Node)
				n.Status.State, n.Description.TLSInfo = swarm.NodeStateReady, info
				tx.Write(store.PutState(n))
			})
		}

		setTLSInfo("m1", old)
		setTLSInfo("n1", old)
		w.update(func(tx *store.Tx) {
			sw := tx.Swarm().Clone().(*cluster.Swarm)
			sw.TLSInfo, sw.RootRotationInProgress = next, true
			tx.Write(store.PutState(sw))
		})

		srv := w.startLeader()
		certificateOf := func(id string) protocol.Certificate {
			t.Helper()
			resp, err := sendHeartbeat(t, w.dial(srv, id), protocol.HeartbeatRequest{})
			if err != nil || resp.Certificate == nil {
				t.Fatalf("%s: %+v, %v", id, resp, err)
			}

			return *resp.Certificate
		}

		c := certificateOf("m1")
		if !c.NeedsRenewal(old) || c.NeedsRenewal(next) || !c.IsRecorded(old) || c.Spread <= 0 {
			t.Errorf("a manager: %+v", c)
		}

		if c := certificateOf("n1"); c.NeedsRenewal(old) || !c.IsRecorded(old) {
			t.Errorf("a worker before the managers are done: %+v", c)
		}

		setTLSInfo("m1", next)
		if c := certificateOf("n1"); !c.NeedsRenewal(old) || c.NeedsRenewal(next) {
			t.Errorf("a worker after the managers are done: %+v", c)
		}

		setTLSInfo("n1", next)
		if c := certificateOf("n1"); !c.IsRecorded(next) || c.IsRecorded(old) {
			t.Errorf("a worker that is done: %+v", c)
		}
	})
}
