//go:build !race

package swarm

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// chat is a receiver on the last host.
type chat struct {
	mu        sync.Mutex
	texts     []string
	ids       []string
	onMessage func() // called once, before the response
}

func newChat(t *testing.T, w *world) *chat {
	l, err := w.net.listen(w.hosts[len(w.hosts)-1].daemon(), ":80")
	if err != nil {
		t.Fatal(err)
	}

	c := &chat{}
	server := &http.Server{Handler: c}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { server.Close() })

	secret := map[string]any{"Name": "url", "Data": []byte("http://" + l.Addr().String())}
	receiver := cluster.ReceiverSpec{Name: "ops", Type: cluster.ReceiverSlack, URLSecret: "url"}
	w.retryRequest(t, http.MethodPost, "/secrets/create", secret)
	w.retryRequest(t, http.MethodPost, "/shoal/v1/alerts/receivers", receiver, w.waitForLeader(t))
	return c
}

func (c *chat) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var m struct{ Text string }
	_ = json.NewDecoder(r.Body).Decode(&m)

	c.mu.Lock()
	c.texts = append(c.texts, m.Text)
	c.ids = append(c.ids, r.Header.Get("Idempotency-Key"))
	hook := c.onMessage
	c.onMessage = nil
	c.mu.Unlock()

	if hook != nil {
		hook()
	}
}

// expect checks how often the text has arrived, and returns the ID of each message with it.
func (c *chat) expect(t *testing.T, count int, text string) (ids []string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()

	for i, got := range c.texts {
		for range strings.Count(got, text) {
			ids = append(ids, c.ids[i])
		}
	}
	if len(ids) != count {
		t.Fatalf("got %d times %q, want %d:\n%s", len(ids), text, count, strings.Join(c.texts, "\n\n"))
	}

	return ids
}

func TestAlertOutlivesTheLeaderThatSendsIt(t *testing.T) {
	runScenario(t, 3, 2, func(t *testing.T, w *world) {
		c := newChat(t, w)
		leader, worker := w.waitForLeader(t), w.hosts[3]
		c.onMessage = func() { leader.crash(true) }
		worker.crash(true)
		advanceTime(3 * time.Minute)

		// Twice about the worker, then about the leader.
		if ids := c.expect(t, 3, " is down"); ids[0] != ids[1] || ids[1] == ids[2] {
			t.Errorf("the notices have the IDs %v", ids)
		}
		c.expect(t, 1, "is a manager and cannot be reached")

		leader.start()
		worker.start()
		advanceTime(2 * time.Minute)
		c.expect(t, 2, "is up again")
		c.expect(t, 1, "can be reached as a manager again")
		c.expect(t, 0, "no majority")
	})
}

func TestLostMajorityIsReportedOnce(t *testing.T) {
	runScenario(t, 4, 1, func(t *testing.T, w *world) {
		c := newChat(t, w)
		advanceTime(time.Second)
		w.hosts[0].crash(true)
		w.hosts[1].crash(true)
		advanceTime(50 * time.Second)
		c.expect(t, 0, "")

		advanceTime(2 * time.Minute)
		c.expect(t, 1, "Critical: the swarm has no majority")
		c.expect(t, 1, "--force-new-cluster")

		w.hosts[0].start()
		advanceTime(time.Minute)
		c.expect(t, 1, "has a leader again")
	})
}

func TestLostMajorityIsListedWithoutAReceiver(t *testing.T) {
	runScenario(t, 2, 0, func(t *testing.T, w *world) {
		wantListed := func(want bool) {
			t.Helper()
			resp, err := w.call(w.hosts[0], membershipTimeout, http.MethodGet, "/shoal/v1/alerts", nil)
			if got := strings.Contains(string(resp.body), "no majority"); err != nil || got != want {
				t.Errorf("got %s and the error %v, want the alert listed: %t", resp.body, err, want)
			}
		}

		w.hosts[1].crash(true)
		advanceTime(2 * time.Minute)
		wantListed(true)

		w.hosts[1].start()
		advanceTime(time.Minute)
		wantListed(false)
	})
}
