package acme

import (
	"context"
	"encoding/pem"
	"errors"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// propagationTimeout limits the wait for the edges. One that lags must not keep certificates from being renewed.
	propagationTimeout      = 15 * time.Second
	propagationPollInterval = 20 * time.Millisecond
)

// solverSet holds the solvers of an order, by type of challenge.
type solverSet map[string]acmez.Solver

// chooseSolvers decides how to prove control of host. It uses the zone only if the authority may not reach this swarm's
// edge, so that a zone's key needs no rights on other names. The error is for the user.
func (is *issuer) chooseSolvers(ctx context.Context, host string) (solverSet, error) {
	snap := is.Store.Snapshot()
	byDNS := is.findDNSSolver(ctx, snap, host)

	switch {
	case byDNS == nil && httproute.IsWildcard(host):
		return nil, errors.New("a wildcard's certificate needs a record in its zone: run 'shoal dns add'")
	case byDNS == nil:
		return is.edgeSolvers(ctx, host)
	case !httproute.IsWildcard(host) && !isPublished(snap, host):
		if solvers, err := is.edgeSolvers(ctx, host); err == nil {
			return solvers, nil
		}
	}

	return solverSet{acme.ChallengeTypeDNS01: byDNS}, nil
}

// isPublished reports whether the swarm puts host into DNS, so that another site may get its requests. It reads every
// service.
func isPublished(snap *store.Snapshot, host string) bool {
	published := snap.ServicesByDNSName()
	return published[host] != nil || published[httproute.WildcardFor(host)] != nil
}

// edgeSolvers fails unless host leads to the edge. It also offers TLS-ALPN-01 unless port 80 is known to work.
func (is *issuer) edgeSolvers(ctx context.Context, host string) (solverSet, error) {
	plainWorks, err := is.probe(ctx, host)
	solvers := solverSet{acme.ChallengeTypeHTTP01: solver{is, host}}
	if !plainWorks {
		solvers[acme.ChallengeTypeTLSALPN01] = solver{is, host}
	}
	return solvers, err
}

// solver implements [acmez.Solver] for one host by storing the challenge, which dispatch sends to every edge.
type solver struct {
	issuer *issuer
	host   string
}

func (s solver) Present(ctx context.Context, c acme.Challenge) error {
	response, err := responseTo(c)
	if err != nil {
		return err
	}

	version, err := s.issuer.editRecord(ctx, s.host, func(cert *cluster.Certificate) {
		cert.Challenge = response
		cert.Problem = ""
	})
	if err != nil {
		return err
	}

	s.issuer.waitForEdges(ctx, version)
	return nil
}

// CleanUp does nothing: the write that records the order's outcome removes the challenge.
func (solver) CleanUp(context.Context, acme.Challenge) error { return nil }

func responseTo(c acme.Challenge) (httproute.Challenge, error) {
	if c.Type == acme.ChallengeTypeHTTP01 {
		return httproute.Challenge{Token: c.Token, Response: c.KeyAuthorization}, nil
	}

	cert, err := acmez.TLSALPN01ChallengeCert(c)
	if err != nil {
		return httproute.Challenge{}, err
	}

	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})
	pair, err := encodePair(chain, cert.PrivateKey)
	return httproute.Challenge{ALPN: pair}, err
}

// waitForEdges waits until the edge of every ready node serves a store version, since the authority may ask any.
func (is *issuer) waitForEdges(ctx context.Context, version uint64) {
	ctx, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()

	for ctx.Err() == nil && is.anyEdgeLags(version) {
		_ = wait.Sleep(ctx, propagationPollInterval)
	}
}

func (is *issuer) anyEdgeLags(version uint64) bool {
	for n := range store.List[*cluster.Node](is.Store.Snapshot()) {
		if n.Status.State == swarm.NodeStateReady && is.settings.Spec.Selects(n) && is.Applied(n.ID) < version {
			return true
		}
	}
	return false
}
