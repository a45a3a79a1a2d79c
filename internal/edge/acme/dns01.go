package acme

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// challengeTTL is in seconds.
	challengeTTL = 60
	// transferTimeout limits the wait for a zone's name servers to have a challenge.
	transferTimeout      = 3 * time.Minute
	transferPollInterval = time.Second
	// syncPollInterval leaves room in the five requests a second that an account may make to Route 53.
	syncPollInterval = 4 * time.Second
	// defaultSettleTime is for the servers that share an address with those that the leader has asked.
	defaultSettleTime = 30 * time.Second
	// blindTransferTime is how long they get if the leader can ask none of them.
	blindTransferTime = time.Minute
	// cleanUpGrace is how long the removal of a challenge may outlast its order. A leader that stops waits for it.
	cleanUpGrace = 5 * time.Second
)

// dnsSolver responds to DNS-01 challenges in one zone. It adds and removes single values, because another site may
// order the same name at the same time, and a wildcard shares its record with its parent.
type dnsSolver struct {
	issuer *issuer
	zone   cluster.DNSZoneSpec
	record string        // the name of the TXT record
	change trackedChange // the last one, if the provider tracks changes
}

// trackedChange is a provider that remembers the ID of its last change.
type trackedChange struct {
	dnszone.Tracker
	id string
}

func (c *trackedChange) Apply(ctx context.Context, changes []dnszone.Change) (err error) {
	c.id, err = c.ApplyTracked(ctx, changes)
	return err
}

// findDNSSolver returns the solver for host, or nil if its challenge belongs in none of the swarm's zones. It follows
// a CNAME into another zone than the host's. One within that zone may stem from a wildcard, which the record hides.
func (is *issuer) findDNSSolver(ctx context.Context, snap *store.Snapshot, host string) *dnsSolver {
	if len(slices.Collect(store.List[*cluster.DNSZone](snap))) == 0 {
		return nil
	}

	record := "_acme-challenge." + strings.TrimPrefix(host, "*.")
	alias := is.lookupAlias(ctx, record)

	switch own, other := snap.DNSZoneOf(record), snap.DNSZoneOf(alias); {
	case other != nil && other != own:
		return &dnsSolver{issuer: is, zone: other.Spec, record: alias}
	case own != nil:
		return &dnsSolver{issuer: is, zone: own.Spec, record: record}
	}
	return nil
}

// lookupAlias returns the target of a name's CNAME. If none is found, it returns "" or the name itself.
func (is *issuer) lookupAlias(ctx context.Context, name string) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	target, _ := is.resolver().LookupCNAME(ctx, name+".")
	return strings.ToLower(strings.TrimSuffix(target, "."))
}

// zoneError is a failure of the zone rather than of the authority. Its text is for the user.
type zoneError struct{ error }

func (s *dnsSolver) Present(ctx context.Context, c acme.Challenge) error {
	return s.editRecord(ctx, func(values []string) []string { return append(values, c.DNS01KeyAuthorization()) })
}

// CleanUp also runs for an order that was canceled, since no later one knows the value.
func (s *dnsSolver) CleanUp(ctx context.Context, c acme.Challenge) error {
	ctx, cancel := wait.WithGrace(ctx, cleanUpGrace)
	defer cancel()

	err := s.editRecord(ctx, func(values []string) []string {
		return slices.DeleteFunc(values, func(v string) bool { return v == c.DNS01KeyAuthorization() })
	})
	if err != nil {
		s.issuer.Log.Warn("cannot remove a challenge from its zone", "name", s.record, "error", err)
	}
	return nil
}

func (s *dnsSolver) editRecord(ctx context.Context, edit func([]string) []string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	provider, err := s.issuer.OpenZone(s.zone)
	if err != nil {
		return zoneError{err}
	}

	if tracker, ok := provider.(dnszone.Tracker); ok {
		s.change = trackedChange{Tracker: tracker}
		provider = &s.change
	}

	key := dnszone.Key{Name: s.record, Type: dnszone.TXT}
	err = dnszone.Edit(ctx, provider, []dnszone.Key{key}, func(sets []dnszone.Set) []dnszone.Change {
		if change, differs := sets[0].Replace(edit(slices.Clone(sets[0].Values)), challengeTTL); differs {
			return []dnszone.Change{change}
		}
		return nil
	})
	if err != nil {
		return zoneError{err}
	}

	return nil
}

// Wait returns once all name servers should have the challenge, since the authority may ask any.
func (s *dnsSolver) Wait(ctx context.Context, c acme.Challenge) error {
	if s.change.id == "" {
		return s.waitForNameServers(ctx, c)
	}

	for began := time.Now(); time.Since(began) < transferTimeout; {
		if err := wait.Sleep(ctx, syncPollInterval); err != nil {
			return err
		}

		inSync, err := s.change.InSync(ctx, s.change.id)
		if err != nil { // as with a role that lacks the right to ask
			s.issuer.Log.Warn("cannot ask whether a challenge has reached its zone", "name", s.record, "error", err)
			return s.waitForNameServers(ctx, c)
		}
		if inSync {
			return nil
		}
	}

	return zoneError{fmt.Errorf("the provider still reports the record %s as pending after %s", s.record,
		transferTimeout)}
}

// waitForNameServers waits until every name server that responds has the challenge, and then for their other
// instances. It asks them directly, because a resolver would cache the record's absence.
func (s *dnsSolver) waitForNameServers(ctx context.Context, c acme.Challenge) error {
	began := time.Now()
	for ctx.Err() == nil {
		current, lagging := s.askNameServers(ctx, c)
		switch waited := time.Since(began); {
		case lagging == "" && current > 0:
			return wait.Sleep(ctx, cmp.Or(s.issuer.settleTime, defaultSettleTime))
		case lagging == "" && waited > blindTransferTime:
			return nil
		case waited > transferTimeout:
			return zoneError{fmt.Errorf("name server %s lacks the record %s after %s: check its zone transfers",
				lagging, s.record, transferTimeout)}
		}

		_ = wait.Sleep(ctx, transferPollInterval)
	}

	return ctx.Err()
}

// askNameServers returns how many of the zone's servers have the challenge, or the name of one that lacks it.
func (s *dnsSolver) askNameServers(ctx context.Context, c acme.Challenge) (current int, lagging string) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	servers, _ := s.issuer.resolver().LookupNS(ctx, s.zone.Name+".")
	for _, server := range servers {
		values, err := s.lookupTXT(ctx, server.Host, s.record)
		if slices.Contains(values, c.DNS01KeyAuthorization()) {
			current++
		} else if err == nil {
			return 0, server.Host
		}
	}

	return current, ""
}

// lookupTXT asks one name server. A missing record is no error.
func (s *dnsSolver) lookupTXT(ctx context.Context, server, name string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	dialer := &net.Dialer{Resolver: s.issuer.resolver()}
	direct := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dialer.DialContext(ctx, network, net.JoinHostPort(server, cmp.Or(s.issuer.dnsPort, "53")))
	}}

	values, err := direct.LookupTXT(ctx, name+".")
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok && dnsErr.IsNotFound {
		return nil, nil
	}

	return values, err
}
