package notify

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// fixture has the receiver ops, whose secret is named "key".
type fixture struct {
	*plantest.Swarm
	sender *Sender
}

func newFixture(t *testing.T, spec cluster.ReceiverSpec, secretText string) fixture {
	s := plantest.New(t)
	spec.Name = "ops"
	secret := &cluster.Secret{}
	secret.ID, secret.Spec.Name = "1", "key"
	s.Put(&cluster.Swarm{}, secret, &cluster.SecretData{ID: "1", Data: []byte(secretText)},
		&cluster.Receiver{ID: "ops", Spec: spec})
	return fixture{s, &Sender{Store: s.Store, Log: slog.New(slog.DiscardHandler)}}
}

func (f fixture) receiver() *cluster.Receiver { return plantest.Get[*cluster.Receiver](f.Swarm, "ops") }

// bubble is a fixture in virtual time, with a web server in memory.
type bubble struct {
	fixture
	status atomic.Int64 // 0 means no response

	mu       sync.Mutex
	requests []string // "ID at TIME"
}

func inBubble(t *testing.T, kind cluster.ReceiverType, test func(*bubble)) {
	synctest.Test(t, func(t *testing.T) {
		b := &bubble{fixture: newFixture(t, cluster.ReceiverSpec{Type: kind, URLSecret: "key"}, "http://ops.test")}
		b.status.Store(http.StatusOK)
		b.sender.Dial = func(context.Context, string) (net.Conn, error) {
			client, server := net.Pipe()
			go b.respond(server)
			return client, nil
		}
		test(b)
	})
}

func (b *bubble) respond(conn net.Conn) {
	req, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	_, _ = io.Copy(io.Discard, req.Body)

	b.mu.Lock()
	b.requests = append(b.requests, fmt.Sprint(req.Header.Get("Idempotency-Key"), " at ", time.Since(b.Now)))
	b.mu.Unlock()

	if status := b.status.Load(); status != 0 {
		fmt.Fprintf(conn, "HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", status)
	}
}

// lead runs one term of leadership. It ends between two polls.
func (b *bubble) lead(d time.Duration) {
	ctx, cancel := context.WithTimeout(b.Context(), d-pollInterval/2)
	defer cancel()

	b.sender.Run(ctx)
	time.Sleep(pollInterval / 2)
}

func (b *bubble) queue(id string) {
	b.Put(&cluster.Notice{ID: id, ReceiverID: "ops", Sequence: b.Store.Index(), Alerts: sampleAlerts()})
}

func (b *bubble) expect(want ...string) {
	b.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()

	if !slices.Equal(b.requests, want) {
		b.Errorf("got %q, want %q", b.requests, want)
	}
	b.requests = nil
}

func TestRetries(t *testing.T) {
	inBubble(t, cluster.ReceiverWebhook, func(b *bubble) {
		b.status.Store(http.StatusBadGateway)
		b.queue("z")
		b.lead(40 * time.Minute)
		b.expect("z at 1s", "z at 11s", "z at 1m11s", "z at 6m11s", "z at 36m11s")
		failed := b.receiver().Delivery

		b.status.Store(http.StatusNoContent)
		b.queue("a")
		b.lead(time.Minute)
		b.expect("z at 40m1s", "a at 40m2s")

		if failed.Problem != "the server responded 502 Bad Gateway" || b.receiver().Delivery.Problem != "" {
			b.Errorf("%+v, then %+v", failed, b.receiver().Delivery)
		}
	})
}

// deposedAfter is the log of a leader that can commit a limited number of entries.
type deposedAfter struct {
	store.Proposer
	commits int
}

func (d *deposedAfter) Propose(ctx context.Context, entry []byte) (*store.Result, error) {
	if d.commits == 0 {
		return nil, store.ErrNotLeader
	}
	d.commits--
	return d.Proposer.Propose(ctx, entry)
}

func TestLeaderIsDeposed(t *testing.T) {
	for commits, want := range [][]string{
		{"n at 1m1s"},             // before the claim
		{"n at 1s", "n at 1m15s"}, // before the deletion
		{"n at 1s"},
	} {
		inBubble(t, cluster.ReceiverWebhook, func(b *bubble) {
			b.queue("n")
			b.Store.SetProposer(&deposedAfter{store.NewLocal(b.Store), commits})
			b.lead(time.Minute)

			store.NewLocal(b.Store)
			b.lead(time.Minute)
			b.expect(want...)
		})
	}
}

func TestSilentServer(t *testing.T) {
	inBubble(t, cluster.ReceiverWebhook, func(b *bubble) {
		b.status.Store(0)
		b.queue("n")
		b.lead(15 * time.Second)

		if problem := b.receiver().Delivery.Problem; problem != "no response within 10s" {
			b.Error(problem)
		}
	})
}

func TestHeartbeatWritesOnce(t *testing.T) {
	inBubble(t, cluster.ReceiverHeartbeat, func(b *bubble) {
		before := b.Store.Index()
		b.lead(3 * time.Minute)

		b.expect(" at 1s", " at 1m1s", " at 2m1s")
		if writes := b.Store.Index() - before; writes != 1 {
			b.Errorf("%d writes", writes)
		}
	})
}
