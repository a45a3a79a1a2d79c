package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/pki"
)

func TestCertificatesAreRenewedInTime(t *testing.T) {
	ca, err := pki.NewAuthority(time.Now())
	if err != nil {
		t.Fatal(err)
	}

	key, csr, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}

	cert, err := pki.Sign(ca, csr, pki.Peer{SwarmID: "s", NodeID: "n", Role: swarm.NodeRoleWorker},
		90*24*time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}

	id, err := pki.NewIdentity(key, cert, ca.Cert)
	if err != nil {
		t.Fatal(err)
	}

	seen := map[time.Time]bool{}
	for range 1000 {
		at := renewalTime(id)
		life := id.NotAfter().Sub(id.NotBefore())
		if at.Before(id.NotBefore().Add(life/2)) || at.After(id.NotBefore().Add(4*life/5)) {
			t.Fatalf("a certificate from %s to %s is renewed at %s", id.NotBefore(), id.NotAfter(), at)
		}

		seen[at] = true
	}

	if len(seen) < 900 {
		t.Errorf("%d different times of 1000: nodes would ask at once", len(seen))
	}
}

// All certificates of a swarm expire while it is powered off.
func TestAManagerThatWasOffForLongCertifiesItself(t *testing.T) {
	m := newTestSwarm(t)
	ca, _ := store.Get[*cluster.Authority](m.Store().Snapshot(), cluster.SingletonID)
	m.stop()
	// The CA is an hour old; this certificate expired 30 minutes ago.
	old := identityIssuedAgo(t, ca, "m1", swarm.NodeRoleManager, 90*time.Minute)
	if pki.ValidAt(old, time.Now()) == nil {
		t.Fatal("the certificate is valid, want expired")
	}

	if err := pki.SaveIdentity(m.dir, old, nil); err != nil {
		t.Fatal(err)
	}

	again := openTestManager(t, m.dir, m.st, old)
	now := again.identity.Get()
	if err := pki.ValidAt(now, time.Now()); err != nil || now.NodeID != "m1" || now.Role != swarm.NodeRoleManager {
		t.Fatalf("it has the certificate of %+v: %v", now.Peer, err)
	}

	if saved, err := pki.LoadIdentity(m.dir, nil); err != nil || !saved.NotAfter().Equal(now.NotAfter()) {
		t.Errorf("it is not on the disk: %v", err)
	}

	if err := again.WaitLeading(t.Context()); err != nil {
		t.Fatal(err)
	}

	if again.Store().Snapshot().Swarm() == nil {
		t.Error("the records are gone")
	}

	// A running manager that cannot reach any other does the same.
	running := &member{
		state:    *m.st,
		dir:      m.dir,
		identity: pki.NewHolder(old),
		manager:  again.Manager,
	}

	role, err := running.renewFromReplica()
	if err != nil || role != swarm.NodeRoleManager || pki.ValidAt(running.identity.Get(), time.Now()) != nil {
		t.Errorf("it has none: %s, %v", role, err)
	}

	again.stop()
	// A node that is not a manager according to its own log gets no certificate.
	st := *m.st
	st.NodeID = "w1"
	worker := identityIssuedAgo(t, ca, "w1", swarm.NodeRoleManager, 90*time.Minute)
	h := pki.NewHolder(worker)
	(&localNode{log: slog.New(slog.DiscardHandler)}).ensureValidCertificate(m.dir, &st, h)
	if h.Get() != worker {
		t.Error("a worker signed its own manager certificate")
	}
}

// A simulated swarm would hang if the second renewal kept the clock from ending the first.
func TestARenewalWaitsForAnotherWithoutStoppingTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := func(ctx context.Context, _ string, _, _ any) error {
			<-ctx.Done()
			return ctx.Err()
		}

		var m member
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				if _, err := m.renewCertificate(t.Context(), silent); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("the renewal ended with %v, want a timeout", err)
				}
			})
		}

		wg.Wait()
	})
}
