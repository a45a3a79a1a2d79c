package network_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// webhookRecord is a record set in the webhook protocol of external-dns.
type webhookRecord struct {
	Name    string   `json:"dnsName"`
	Type    string   `json:"recordType"`
	TTL     int      `json:"recordTTL"`
	Targets []string `json:"targets"`
}

// dnsHost holds a zone, and speaks that protocol.
type dnsHost struct {
	mu      sync.Mutex
	records map[string]webhookRecord // by "NAME TYPE"
}

func (h *dnsHost) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	defer h.mu.Unlock()

	switch r.Method + " " + r.URL.Path {
	case "GET /records":
		_ = json.NewEncoder(w).Encode(slices.Collect(maps.Values(h.records)))
	case "POST /adjustendpoints":
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	case "POST /records":
		var changes struct{ Create, UpdateNew, Delete []webhookRecord }
		if err := json.NewDecoder(r.Body).Decode(&changes); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		for _, record := range changes.Delete {
			delete(h.records, record.Name+" "+record.Type)
		}
		for _, record := range slices.Concat(changes.Create, changes.UpdateNew) {
			h.records[record.Name+" "+record.Type] = record
		}
	default:
		http.NotFound(w, r)
	}
}

// expectAddress returns a condition that holds while name has only this address.
func (h *dnsHost) expectAddress(name, addr string) func(context.Context) error {
	return func(context.Context) error {
		h.mu.Lock()
		defer h.mu.Unlock()

		if !slices.Equal(h.records[name+" A"].Targets, []string{addr}) {
			return fmt.Errorf("the zone has %v", h.records)
		}
		return nil
	}
}

// TestDNSWebhookOnLoopback follows docs/reference/dns.md. In place of external-dns, each manager runs a proxy that
// listens only on 127.0.0.1:8888, as external-dns does, and leads to one zone on the lab's client.
func TestDNSWebhookOnLoopback(t *testing.T) {
	const timeout = time.Minute
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 2)

	host := &dnsHost{records: map[string]webhookRecord{}}
	server := &httptest.Server{Config: &http.Server{Handler: host}}
	err := lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		server.Listener, err = net.Listen("tcp", lab.ClientAddr+":0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	server.Start()
	defer server.Close()

	config := "daemon off; events {} http { server { listen 127.0.0.1:8888; location / { proxy_pass %s; } } }"
	proxy := fmt.Sprintf("echo '"+config+"' >/proxy.conf; exec nginx -c /proxy.conf", server.URL)
	tl.CLI(1, "service", "create", "-q", "--name=dns", "--mode=global", "--constraint=node.role==manager",
		"--network=host", "nginx:1", "bash", "-c", proxy)
	tl.CLI(1, "dns", "add", "example.test", "--provider=webhook", "--server=http://127.0.0.1:8888",
		"--address=192.0.2.1")
	tl.CLI(1, "service", "create", "-d", "--name=web", "--dns-name=www.example.test", "hello:1")
	tl.WaitFor(timeout, "the zone has the address", host.expectAddress("www.example.test", "192.0.2.1"))

	// The next leader uses its own task.
	tl.CLI(2, "node", "demote", tl.Host(1).Name)
	tl.WaitFor(timeout, "the other manager leads", func(context.Context) error {
		rows, err := tl.ListNodes(2)
		if !slices.Contains(rows, e2e.NodeRow{Name: tl.Host(2).Name, Status: "Ready", Manager: "Leader"}) {
			return fmt.Errorf("the nodes are %v, %v", rows, err)
		}
		return nil
	})
	tl.WaitRunning(2, "dns", 1, timeout, 1)
	tl.CLI(2, "dns", "add", "example.test", "--address=192.0.2.2")
	tl.WaitFor(timeout, "the zone has the new address", host.expectAddress("www.example.test", "192.0.2.2"))
}
