package overlay

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/miekg/dns"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
	"shoal.dev/shoal/internal/lib/reach"
)

func TestSavedPortLists(t *testing.T) {
	k := &Kernel{cfg: Config{StateDir: "testdata/lists/format-1"}}
	k.loadPortLists()
	durabletest.CheckSpecimen(t, k.portListsFile(), savedPortLists{k.portLists(&mesh{})})
}

// The host's name server is on no list here. A container asks it directly, or through the daemon.
func TestOnlyEgressNoneStopsQueries(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	server := h.kernel.bridgeSubnet.Addr().Next().String()
	l.must(h.kernel.Close())
	h.cfg.ResolvConf = filepath.Join(t.TempDir(), "resolv.conf")
	l.must(os.WriteFile(h.cfg.ResolvConf, []byte("nameserver "+server+"\n"), 0o600))
	l.open(h)
	l.startNameServer(h.Namespace, server, "203.0.113.53")
	l.createNetwork(h, apinetwork.CreateRequest{Name: "inner", Internal: true})

	for list, wantAnswer := range map[string]bool{"public": true, "192.0.2.7": true, "none": false} {
		req := onNetworks("bridge", "inner")
		req.Networks[0].IsIsolated = true
		req.Egress, _ = reach.ParseEgress(list)
		c := l.runOn(h, list, req)

		forwarded := resolve(c.Namespace, "udp", "example.test", dns.TypeA)
		direct := c.Do(func() error {
			question := new(dns.Msg).SetQuestion("example.test.", dns.TypeA)
			_, _, err := (&dns.Client{Timeout: ioTimeout}).Exchange(question, server+":53")
			return err
		})
		if strings.Contains(forwarded, "203.0.113.53") != wantAnswer || (direct == nil) != wantAnswer {
			t.Errorf("%s: got %q through the daemon and %v directly, want answers: %v", list, forwarded, direct, wantAnswer)
		}
	}
}
