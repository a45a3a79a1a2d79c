package scale

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
)

// hollowNode is a simulated worker with no containers or networking. It joins and holds a session like a real agent,
// and immediately reports each task as having reached its desired state.
type hollowNode struct {
	name     string
	addr     string     // advertised tunnel address
	source   netip.Addr // the address that its links come from
	progress *progress  // shared by all nodes
	id       string
	identity *pki.Holder

	// Only the goroutine of run uses these.
	managers []swarm.Peer
	dials    uint32
	epoch    uint64
	tasks    map[string]swarm.TaskState // the state that each has reached

	manager        atomic.Value // the address of the last link's manager, a string
	failureLimit   atomic.Int64 // failed heartbeats in a row that end a session
	version        atomic.Uint64
	sessionSince   atomic.Int64 // when the session's first frame came, in Unix nanoseconds; 0 without a session
	meshReceivedAt atomic.Int64 // first routing mesh update since the reset to 0, in Unix nanoseconds
}

func newHollowNode(i int, p *progress) *hollowNode {
	return &hollowNode{
		name:     fmt.Sprintf("hollow-%d", i),
		addr:     "127.0.0.1",
		source:   netip.AddrFrom4([4]byte{198, 19, byte(i / 250), byte(i%250 + 1)}),
		progress: p,
		tasks:    map[string]swarm.TaskState{},
	}
}

// progress counts what the hollow nodes do with their tasks.
type progress struct {
	changes atomic.Int64 // tasks that were started or stopped
	links   atomic.Int64 // links that were opened

	mu           sync.Mutex
	lastReport   time.Time
	longestPause time.Duration // between two reports that a manager has accepted
}

func (p *progress) noteReport() {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	if !p.lastReport.IsZero() {
		p.longestPause = max(p.longestPause, now.Sub(p.lastReport))
	}
	p.lastReport = now
}

func (p *progress) standstill() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.longestPause
}

// join joins the swarm. It retries, because the manager rate-limits joins per address.
func (h *hollowNode) join(ctx context.Context, token string) error {
	t, err := pki.ParseToken(token)
	if err != nil {
		return err
	}

	key, csr, err := pki.NewRequest()
	if err != nil {
		return err
	}

	for {
		cert, root, err := h.requestJoin(ctx, t, token, csr)
		if err == nil {
			id, err := pki.NewIdentity(key, cert, root)
			if err != nil {
				return err
			}

			h.identity = pki.NewHolder(id)
			return nil
		}

		select {
		case <-time.After(500*time.Millisecond + rand.N(time.Second)):
		case <-ctx.Done():
			return fmt.Errorf("node %s cannot join: %w", h.name, err)
		}
	}
}

func (h *hollowNode) requestJoin(
	ctx context.Context,
	t pki.Token,
	token string,
	csr []byte,
) (cert, root []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	c, err := link.JoinDial(ctx, nil, hollowAddr+managerPort, t)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()

	body, err := json.Marshal(map[string]any{
		"Token":         token,
		"CSR":           csr,
		"Availability":  swarm.NodeAvailabilityActive,
		"AdvertiseAddr": ":2377",
		"Description":   h.description(),
	})
	if err != nil {
		return nil, nil, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://manager/join", bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}

	req.Header.Set("Content-Type", "application/json")
	resp, err := c.Client.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil {
		return nil, nil, err
	}

	var out struct {
		NodeID   string
		Cert     []byte
		Managers []swarm.Peer
	}
	if resp.StatusCode != http.StatusOK || json.Unmarshal(data, &out) != nil {
		return nil, nil, fmt.Errorf("status %d: %s", resp.StatusCode, data)
	}

	h.id, h.managers = out.NodeID, out.Managers
	return out.Cert, c.RootPEM, nil
}

func (h *hollowNode) description() swarm.NodeDescription {
	d := swarm.NodeDescription{Hostname: h.name, Platform: swarm.Platform{OS: "linux", Architecture: "x86_64"}}
	d.Resources = swarm.Resources{NanoCPUs: 256e9, MemoryBytes: 1 << 40}
	d.Engine.EngineVersion = "29.0.0"
	return d
}
