package dispatch_test

import (
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestOnlyNodesWithTheEdgeGetKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		site := &cluster.Service{}
		site.ID, site.Spec.Name, site.Spec.Labels = "site", "site", map[string]string{"shoal.http": "a.test"}
		pair := httproute.KeyPair{Chain: "chain", Key: "key"}
		w.create(site, &cluster.Edge{Enabled: true},
			&cluster.Certificate{ID: "a.test", Pair: pair}, &cluster.Certificate{ID: "unused.test", Pair: pair})

		leader := w.startLeader()
		worker, err := openSession(t, w.dial(leader, "n1"), protocol.SessionRequest{Level: cluster.Level})
		if err != nil {
			t.Fatal(err)
		}

		constrain := func(constraints ...string) {
			w.update(func(tx *store.Tx) {
				e := *tx.Edge()
				e.Spec.Constraints = constraints
				tx.Write(store.PutSpec(&e))
			})
		}

		if f := worker.next(); f.Edge != nil {
			t.Errorf("a worker got %+v", f.Edge)
		}

		constrain("node.id!=m1")
		if c := worker.next().Edge; c == nil || len(c.Certificates) != 1 || c.Certificates["a.test"] != pair {
			t.Errorf("a selected worker got %+v", c)
		}

		constrain()
		if f := worker.next(); !f.EdgeGone {
			t.Errorf("a worker that is no longer selected got %+v", f)
		}
	})
}
