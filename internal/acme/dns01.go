package acme

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dnszone"
)

const (
	// challengeTTL is in seconds.
	challengeTTL = 60
	// transferTimeout limits the wait for a zone's name servers to have a challenge.
	transferTimeout      = 3 * time.Minute
	transferPollInterval = time.Second
	// blindTransferTime is how long they get if the leader can ask none of them.
	blindTransferTime = time.Minute
)

// dnsSolver responds to DNS-01 challenges in one zone. It adds and removes single values, because another site may
// order the same name at the same time, and a wildcard shares its record with its parent.
type dnsSolver struct {
	issuer *issuer
	zone   cluster.DNSZoneSpec
}

// zoneError is a failure of the zone rather than of the authority. Its text is for the user.
type zoneError struct{ error }

func (s dnsSolver) Present(ctx context.Context, c acme.Challenge) error {
	return s.editRecord(ctx, c, func(values []string) []string { return append(values, c.DNS01KeyAuthorization()) })
}

// CleanUp also runs for an order that was canceled, since no later one knows the value.
func (s dnsSolver) CleanUp(ctx context.Context, c acme.Challenge) error {
	err := s.editRecord(context.WithoutCancel(ctx), c, func(values []string) []string {
		return slices.DeleteFunc(values, func(v string) bool { return v == c.DNS01KeyAuthorization() })
	})
	if err != nil {
		s.issuer.Log.Warn("cannot remove a challenge from its zone", "name", c.DNS01TXTRecordName(), "error", err)
	}
	return nil
}

func (s dnsSolver) editRecord(ctx context.Context, c acme.Challenge, edit func([]string) []string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	provider, err := s.issuer.OpenZone(s.zone)
	if err != nil {
		return zoneError{err}
	}

	key := dnszone.Key{Name: c.DNS01TXTRecordName(), Type: dnszone.TXT}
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

// Wait returns once every name server that responds has the challenge, since the authority may ask any. It asks them
// directly, because a resolver would cache the record's absence.
func (s dnsSolver) Wait(ctx context.Context, c acme.Challenge) error {
	began := time.Now()
	for ctx.Err() == nil {
		current, lagging := s.askNameServers(ctx, c)
		switch waited := time.Since(began); {
		case lagging == "" && (current > 0 || waited > blindTransferTime):
			return nil
		case waited > transferTimeout:
			return zoneError{fmt.Errorf("name server %s lacks the record %s after %s: check its zone transfers",
				lagging, c.DNS01TXTRecordName(), transferTimeout)}
		}

		sleep(ctx, transferPollInterval)
	}

	return ctx.Err()
}

// askNameServers returns how many of the zone's servers have the challenge, or the name of one that lacks it.
func (s dnsSolver) askNameServers(ctx context.Context, c acme.Challenge) (current int, lagging string) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	servers, _ := s.issuer.resolver().LookupNS(ctx, s.zone.Name+".")
	for _, server := range servers {
		values, err := s.lookupTXT(ctx, server.Host, c.DNS01TXTRecordName())
		if slices.Contains(values, c.DNS01KeyAuthorization()) {
			current++
		} else if err == nil {
			return 0, server.Host
		}
	}

	return current, ""
}

// lookupTXT asks one name server. A missing record is no error.
func (s dnsSolver) lookupTXT(ctx context.Context, server, name string) ([]string, error) {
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
