package scale

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
)

// hollowNode is a simulated worker with no containers or networking. It joins and holds a session like a real agent,
// and immediately reports each task as having reached its desired state.
type hollowNode struct {
	name, manager  string
	addr           string // advertised tunnel address
	id             string
	identity       *pki.Holder
	tasks          map[string]swarm.TaskState // last reported states
	version        atomic.Uint64
	meshReceivedAt atomic.Int64 // first routing mesh update since the reset to 0, in Unix nanoseconds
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

	c, err := link.JoinDial(ctx, nil, h.manager, t)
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
		NodeID string
		Cert   []byte
	}
	if resp.StatusCode != http.StatusOK || json.Unmarshal(data, &out) != nil {
		return nil, nil, fmt.Errorf("status %d: %s", resp.StatusCode, data)
	}

	h.id = out.NodeID
	return out.Cert, c.RootPEM, nil
}

func (h *hollowNode) description() swarm.NodeDescription {
	d := swarm.NodeDescription{Hostname: h.name, Platform: swarm.Platform{OS: "linux", Architecture: "x86_64"}}
	d.Resources = swarm.Resources{NanoCPUs: 256e9, MemoryBytes: 1 << 40}
	d.Engine.EngineVersion = "29.0.0"
	return d
}

// run maintains a session until ctx is done.
func (h *hollowNode) run(ctx context.Context) {
	for ctx.Err() == nil {
		_ = h.runSession(ctx) // fails while the manager restarts
		select {
		case <-time.After(100*time.Millisecond + rand.N(400*time.Millisecond)):
		case <-ctx.Done():
		}
	}
}

func (h *hollowNode) runSession(ctx context.Context) error {
	l, err := link.Dial(ctx, h.manager, link.DialConfig{
		Identity:    h.identity,
		Log:         slog.New(slog.DiscardHandler),
		DeadTimeout: time.Minute,
	})
	if err != nil {
		return err
	}
	defer l.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	resp, err := protocol.Open(ctx, l, protocol.PathSession, protocol.SessionRequest{
		Version:     h.version.Load(),
		Epoch:       1,
		Description: h.description(),
		Addr:        h.addr,
	})
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	var beats sync.WaitGroup
	defer beats.Wait()
	defer cancel()
	beats.Go(func() { h.sendHeartbeats(ctx, l) })

	frames := bufio.NewReader(resp.Body)
	h.tasks = map[string]swarm.TaskState{}
	for {
		f, err := protocol.ReadFrame(frames)
		if err != nil {
			return err
		}

		if f.Mesh != nil {
			h.meshReceivedAt.CompareAndSwap(0, time.Now().UnixNano())
		}

		h.version.Store(f.Version)
		if err := h.reportTasks(ctx, l, f); err != nil {
			return err
		}
	}
}

func (h *hollowNode) sendHeartbeats(ctx context.Context, rt http.RoundTripper) {
	for {
		if _, err := protocol.SendHeartbeat(ctx, rt, protocol.HeartbeatRequest{Applied: h.version.Load()}); err != nil {
			return
		}

		select {
		case <-time.After(protocol.DefaultHeartbeatPeriod * 9 / 10):
		case <-ctx.Done():
			return
		}
	}
}

// reportTasks reports the frame's tasks as having reached their desired state.
func (h *hollowNode) reportTasks(ctx context.Context, rt http.RoundTripper, f *protocol.Frame) error {
	var statuses []protocol.TaskStatus
	for _, t := range f.Tasks {
		want := swarm.TaskStateRunning
		if !t.WantsToRun() {
			want = swarm.TaskStateShutdown
		}

		if t.Draining() || t.Ended() || h.tasks[t.ID] == want || !cluster.StateBefore(t.Status.State, want) {
			continue
		}

		h.tasks[t.ID] = want
		statuses = append(statuses, protocol.TaskStatus{TaskID: t.ID, Status: swarm.TaskStatus{
			State:     want,
			Message:   "started",
			Timestamp: f.Now,
			ContainerStatus: &swarm.ContainerStatus{
				ContainerID: t.ID + t.ID,
				PID:         4242,
			},
		}})
	}

	for _, id := range f.Removed {
		delete(h.tasks, id)
	}

	for len(statuses) > 0 {
		n := min(len(statuses), protocol.MaxStatuses)
		req := protocol.StatusRequest{Nodes: []protocol.NodeReport{{NodeID: h.id, Statuses: statuses[:n]}}}
		if err := protocol.Post(ctx, rt, protocol.PathStatus, req); err != nil {
			return err
		}

		statuses = statuses[n:]
	}

	return nil
}
