package manager

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/httpapi"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/store"
)

const (
	// checkTime bounds the asking of one node. What differs for less is on its way.
	checkTime = 5 * time.Second
	// checkAgain is the time between two questions.
	checkAgain = 200 * time.Millisecond
)

// CheckNetworks compares the network state of every node with the records. A non-empty ref selects one network.
func (m *Manager) CheckNetworks(ctx context.Context, ref string) (*httpapi.NetworkCheck, error) {
	all, err := m.cfg.Control.Networks(ctx)
	if err != nil {
		return nil, err
	}

	only := ""
	if ref != "" {
		i, err := local.Pick(all, ref, "swarm")
		if err != nil {
			return nil, err
		}

		only = i.ID
	}

	c := &checking{
		only:  only,
		names: map[string]string{},
		down:  map[string]bool{},
		out:   &httpapi.NetworkCheck{Networks: []httpapi.NetworkOnNode{}},
	}
	for _, i := range all {
		c.names[i.ID] = i.Name
		if i.Ingress {
			c.ingress = i.ID
		}
	}

	var up []httpapi.SilentNode
	for node := range store.List[*cluster.Node](m.store.Snapshot()) {
		who := httpapi.SilentNode{NodeID: node.ID, Hostname: node.Description.Hostname}
		if node.Status.State == swarm.NodeStateDown {
			who.Why = node.Status.Message
			c.out.Down = append(c.out.Down, who)
			c.down[node.ID] = true
			continue
		}

		up = append(up, who)
	}

	var asked sync.WaitGroup
	for _, who := range up {
		asked.Go(func() {
			found, want, err := m.compareNetwork(ctx, who.NodeID)
			c.add(who, found, want, err)
		})
	}

	asked.Wait()
	slices.SortFunc(c.out.Networks, func(a, b httpapi.NetworkOnNode) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Hostname, b.Hostname), cmp.Compare(a.NodeID, b.NodeID))
	})
	for _, list := range [][]httpapi.SilentNode{c.out.Silent, c.out.Down} {
		slices.SortFunc(list, func(a, b httpapi.SilentNode) int { return cmp.Compare(a.Hostname, b.Hostname) })
	}

	return c.out, nil
}

// compareNetwork asks a node until it agrees with the records, or its time is over. What its kernel had lost counts even
// though it is there again.
func (m *Manager) compareNetwork(ctx context.Context, nodeID string) (found []network.Finding, want *network.Desired, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTime)
	defer cancel()
	again := time.NewTicker(checkAgain)
	defer again.Stop()
	for {
		var own rpc.NetworkReport
		if own, err = m.askNetwork(ctx, nodeID); err != nil && ctx.Err() == nil {
			return nil, nil, err
		}
		if want = m.dispatch.Network(nodeID); want == nil {
			return nil, nil, errdefs.ErrUnavailable.WithMessage("this manager is starting")
		}

		var differ []network.Finding
		if err == nil {
			found = append(found, own.Found...)
			differ = network.Differences(*want, own.Told)
			if own.Failed != "" {
				differ = append(differ, network.Finding{What: "the kernel does not hold what the node was told: " + own.Failed})
			}

			if len(differ) == 0 {
				return found, want, nil
			}
		}

		select {
		case <-again.C:
		case <-ctx.Done():
			if err != nil {
				return nil, nil, err
			}

			return append(found, differ...), want, nil
		}
	}
}

func (m *Manager) askNetwork(ctx context.Context, nodeID string) (out rpc.NetworkReport, err error) {
	to, err := m.Reach(ctx, nodeID)
	if err != nil {
		return out, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+rpc.PathNetworkReport, nil)
	if err != nil {
		return out, err
	}

	resp, err := to.RoundTrip(req)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return out, fmt.Errorf("it answered %s", resp.Status)
	}

	return out, json.NewDecoder(io.LimitReader(resp.Body, protocol.MaxFrame)).Decode(&out)
}

// checking puts together what nodes answer.
type checking struct {
	only    string // the ID of the one network that is asked for, or ""
	ingress string // the routing mesh's ID
	names   map[string]string
	down    map[string]bool // nodes, by ID: that others do not reach them says nothing

	mu  sync.Mutex
	out *httpapi.NetworkCheck
}

func (c *checking) add(who httpapi.SilentNode, found []network.Finding, want *network.Desired, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		who.Why = err.Error()
		c.out.Silent = append(c.out.Silent, who)
		return
	}

	by := map[string][]string{}
	if want.Ingress != nil {
		by[c.ingress] = []string{}
	}

	for _, o := range want.Overlays {
		by[o.ID] = []string{}
	}

	for _, f := range found {
		if c.down[f.Node] {
			continue
		}

		id := f.Network
		if id == network.MeshNetwork {
			id = c.ingress
		}

		by[id] = append(by[id], f.What)
	}

	for id, what := range by {
		if c.only == "" || id == c.only {
			c.out.Networks = append(c.out.Networks, httpapi.NetworkOnNode{
				ID:          id,
				Name:        cmp.Or(c.names[id], id),
				NodeID:      who.NodeID,
				Hostname:    who.Hostname,
				Differences: what,
			})
		}
	}
}
