package main

import (
	"context"
	"net/netip"
	"strings"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/authority"
)

// startAuthority starts the lab's ACME and DNS servers. Names below example.test resolve to host 2, so that a node
// other than the first leader responds to the challenges, or to host 1 if it is alone.
func startAuthority(ctx context.Context, l *lab.Lab) error {
	hosts, err := l.Hosts()
	if err != nil {
		return err
	}

	site := l.Host(min(len(hosts), 2))
	addr := netip.MustParseAddrPort(lab.Authority)
	_, err = authority.Start(ctx, authority.Options{
		Addr:       addr.Addr(),
		Port:       addr.Port(),
		DNSPort:    netip.MustParseAddrPort(lab.DNSServer).Port(),
		HTTPPort:   80,
		HTTPSPort:  443,
		Zone:       lab.Zone,
		ZoneServer: netip.MustParseAddrPort(lab.ZoneServer),
		Resolve: func(name string) string {
			if !strings.HasSuffix("."+name, ".example.test") {
				return ""
			}
			return site.Addr
		},
	})
	return err
}
