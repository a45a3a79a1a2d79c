package acme

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/reach"
)

const (
	// probeTimeout bounds a lookup, and one request to one address.
	probeTimeout = 5 * time.Second
	// maxProbedAddrs limits how many addresses of a name are checked.
	maxProbedAddrs = 16
)

// probeResult tells who responded at an address.
type probeResult int

const (
	nobody probeResult = iota
	stranger
	edgeOverTLS
	edgeOverHTTP
)

// probe checks that host leads to this swarm's edge, so that no order is wasted, and reports whether it does on port
// 80. An address that does not respond is tolerated: its node may be down, or the leader may lack IPv6. The error is
// for the user, and is the same as long as the cause is.
func (is *issuer) probe(ctx context.Context, host string) (plainWorks bool, err error) {
	if is.settings.Spec.SkipDNSCheck {
		return false, nil
	}

	addrs, err := is.resolve(ctx, host)
	if err != nil {
		return false, err
	}

	results := make([]probeResult, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() {
			results[i] = is.probeAddr(ctx, "http", host, addr, cmp.Or(is.httpPort, "80"))
			if results[i] != edgeOverHTTP {
				results[i] = max(results[i], is.probeAddr(ctx, "https", host, addr, cmp.Or(is.httpsPort, "443")))
			}
		})
	}
	wg.Wait()

	if i := slices.Index(results, stranger); i >= 0 {
		return false, is.describeStranger(addrs[i])
	}
	if slices.Max(results) == nobody {
		return false, fmt.Errorf("nothing responds at %s: check that the name points at %s, and open port 80; "+
			"if only the leader cannot reach it, run 'shoal edge enable --skip-dns-check'",
			addrs[0], is.describeEdgeAddress())
	}

	return !slices.Contains(results, edgeOverTLS), nil
}

// describeStranger returns the error for a name that leads to another server. It does not advise leaving Cloudflare's
// proxy, which may be what protects the site.
func (is *issuer) describeStranger(addr netip.Addr) error {
	if slices.ContainsFunc(reach.CloudflareSubnets(), func(p netip.Prefix) bool { return p.Contains(addr) }) {
		return fmt.Errorf("the check gets no further than Cloudflare's proxy at %s: let it pass %s over HTTP, add an "+
			"origin certificate as your own, or list the name in the label shoal.dns", addr, httproute.ChallengePath)
	}
	return fmt.Errorf("another server responds at %s: point the name only at %s", addr, is.describeEdgeAddress())
}

func (is *issuer) findPublicAddress() cluster.PublicAddress {
	balancer := ""
	if is.Balancer != nil {
		balancer = is.Balancer()
	}
	return is.Store.Snapshot().EdgeAddress(balancer)
}

// describeRecord returns the DNS record that a site's name needs.
func (is *issuer) describeRecord() string {
	if name := is.findPublicAddress().Balancer; name != "" {
		return "a CNAME or alias record for " + name // a zone's apex cannot have a CNAME
	}
	return "an A or AAAA record for " + is.describeEdgeAddress()
}

// describeEdgeAddress returns an address to put into DNS. A node in a cloud often knows only its private address, and is
// named instead.
func (is *issuer) describeEdgeAddress() string {
	if host := is.findPublicAddress().Host(); host != "" {
		return host
	}

	snap, spec := is.Store.Snapshot(), is.settings.Spec
	floating := slices.DeleteFunc(snap.Swarm().FloatingAddresses(), cluster.IsPrivate)
	if len(floating) > 0 && len(spec.Constraints) == 0 { // only managers take a floating address
		return floating[0].String()
	}

	var public, names []string
	for n := range store.List[*cluster.Node](snap) {
		if !spec.Selects(n) || n.Status.State == swarm.NodeStateDown || n.IsBehindNAT() {
			continue
		}

		names = append(names, n.Description.Hostname)
		if addr, err := netip.ParseAddr(n.Status.Addr); err == nil && !cluster.IsPrivate(addr) {
			public = append(public, addr.String())
		}
	}

	switch {
	case len(public) > 0:
		return slices.Min(public)
	case len(names) > 0:
		return "the public address of " + slices.Min(names)
	}
	return "a node with the edge"
}

func (is *issuer) resolver() *net.Resolver {
	resolver := &net.Resolver{PreferGo: true}
	if server := is.settings.Spec.DNSServer; server.IsValid() {
		resolver.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server.String())
		}
	}
	return resolver
}

// resolve returns at least one address of host, sorted.
func (is *issuer) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	addrs, err := is.resolver().LookupNetIP(ctx, "ip", host+".")
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok && dnsErr.IsNotFound {
		return nil, fmt.Errorf("the name is not in DNS: add %s", is.describeRecord())
	}
	if len(addrs) == 0 {
		return nil, errors.New("the leader's DNS lookup fails: pick a server with 'shoal edge enable --dns-server'")
	}

	for i := range addrs {
		addrs[i] = addrs[i].Unmap()
	}

	slices.SortFunc(addrs, netip.Addr.Compare)
	return addrs[:min(len(addrs), maxProbedAddrs)], nil
}

// probeAddr requests the edge's token from one address. It follows no redirect, and reveals nothing of the response.
func (is *issuer) probeAddr(ctx context.Context, scheme, host string, addr netip.Addr, port string) probeResult {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	transport := &http.Transport{
		DialContext: func(_ context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(addr.String(), port))
		},
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true}, // there is no certificate yet
		TLSHandshakeTimeout: probeTimeout,
		DisableKeepAlives:   true,
	}

	path := httproute.ProbePath
	if scheme == "http" {
		path = httproute.ChallengeProbePath
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+host+path, nil)
	if err != nil {
		return nobody
	}

	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nobody
	}
	defer resp.Body.Close()

	body, _ := io.ReadAll(io.LimitReader(resp.Body, int64(len(is.settings.Token))+1))
	switch {
	case string(body) != is.settings.Token:
		return stranger
	case scheme == "https":
		return edgeOverTLS
	}
	return edgeOverHTTP
}
