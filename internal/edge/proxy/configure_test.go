package proxy

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// configWithSites returns routes with a certificate and a backend each.
func configWithSites(count int) *httproute.Config {
	cert := must(selfSigned())
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})
	der := must(x509.MarshalPKCS8PrivateKey(cert.PrivateKey))
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})

	c := &httproute.Config{
		Backends:     map[string][]netip.Addr{},
		Services:     map[string]httproute.Service{},
		Certificates: map[string]httproute.KeyPair{},
	}
	for i := range count {
		name := fmt.Sprint("site", i)
		c.Routes = append(c.Routes, httproute.Route{
			Name:     name + "/r",
			Rule:     "Host(`" + name + ".test`)",
			HTTPS:    true,
			Upstream: httproute.Upstream{Services: []string{name}, Port: 80, Scheme: "http"},
		})
		c.Backends[name] = []netip.Addr{netip.AddrFrom4([4]byte{127, 1, byte(i >> 8), byte(i)})}
		c.Services[name] = httproute.Service{ID: fmt.Sprintf("%025d", i)}
		c.Certificates[name+".test"] = httproute.KeyPair{Chain: name + "\n" + string(chain), Key: string(key)}
	}
	return c
}

func TestOneChangedBackendRebuildsNothingElse(t *testing.T) {
	for _, sites := range []int{100, 1000} {
		p, c := New(slog.New(slog.DiscardHandler)), configWithSites(sites)
		must(0, p.Configure(c))

		hello := &tls.ClientHelloInfo{ServerName: "site7.test"}
		parsed := must(p.certificateFor(hello))
		allocations := testing.AllocsPerRun(5, func() {
			next := *c
			next.Backends = maps.Clone(c.Backends)
			next.Backends["site7"] = []netip.Addr{c.Backends["site7"][0].Next()}

			c = must(httproute.Diff(c, &next).Apply(c))
			must(0, p.Configure(c))
		})

		t.Logf("%d routes: %.0f allocations", sites, allocations)
		if allocations > 80 {
			t.Errorf("%d routes: want at most 80 allocations", sites)
		}

		next := *c
		next.Certificates = maps.Clone(c.Certificates)
		delete(next.Certificates, "site8.test")
		must(0, p.Configure(&next))
		if must(p.certificateFor(hello)) != parsed {
			t.Errorf("%d routes: an unchanged certificate was parsed again", sites)
		}
	}
}
