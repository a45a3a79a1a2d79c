package pki

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// proveWithExpiredKey returns a proof of the request by node n1 of a new swarm, and that swarm's root.
func proveWithExpiredKey(t testing.TB, request []byte) (Proof, []byte) {
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}

	longAgo := time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)
	ca, err := NewAuthority(longAgo)
	check(err)
	key, csr, err := NewRequest()
	check(err)
	cert, err := Sign(ca, csr, Peer{SwarmID: "s", NodeID: "n1", Role: swarm.NodeRoleWorker}, time.Hour, longAgo)
	check(err)
	id, err := NewIdentity(key, cert, ca.Cert)
	check(err)
	proof, err := id.Prove(request)
	check(err)
	return proof, ca.Cert
}

func TestProofOfAnExpiredKey(t *testing.T) {
	request := []byte("request")
	proof, root := proveWithExpiredKey(t, request)
	if peer, err := proof.Verify(request, root); err != nil || peer.NodeID != "n1" {
		t.Errorf("got %+v and %v, want node n1", peer, err)
	}
	if _, err := proof.Verify([]byte("another request"), root); err == nil {
		t.Error("the proof is valid for another request")
	}

	foreign, _ := proveWithExpiredKey(t, request)
	for name, bad := range map[string]Proof{
		"no certificate":              {},
		"another CA":                  foreign,
		"a certificate without a key": {Chain: proof.Chain, Signature: foreign.Signature},
	} {
		if peer, err := bad.Verify(request, root); err == nil {
			t.Errorf("%s: got %+v, want an error", name, peer)
		}
	}
}

func FuzzProof(f *testing.F) {
	proof, root := proveWithExpiredKey(f, []byte("request"))
	f.Add(proof.Chain[0], proof.Signature)
	f.Fuzz(func(t *testing.T, cert, signature []byte) {
		if _, err := (Proof{[][]byte{cert}, signature}).Verify([]byte("never signed"), root); err == nil {
			t.Error("a request that was never signed is accepted")
		}
	})
}
