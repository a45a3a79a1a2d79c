// Package tunnelcheck finds out whether the tunnels between nodes carry packets, and words what is wrong.
//
// A manager conducts the check of a pair of nodes over their links:
//
//  1. It asks each node to watch its end of the tunnel. The node describes that end, and then streams what arrives.
//  2. It asks each node to send a round of packets: sizes that rise to the tunnel's MTU, and then small ones, with and
//     without a checksum. A small packet's arrival ends the round, so only a tunnel that is silent costs a timeout.
//  3. A direction works as soon as one packet of full size has arrived. Otherwise further rounds close in on the
//     largest size that does. No size counts as lost before it has been sent several times.
//
// pairs.go chooses the pairs, this file conducts the check, measure.go does the rounds, and verdict.go has the words.
// Package probe has the sockets.
package tunnelcheck

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/network/probe"
)

const (
	// PairTimeout limits the check of one pair, and so a node's watch.
	PairTimeout = 15 * time.Second
	// MaxArrivals limits the arrivals that a watch reports. It exceeds what a check sends.
	MaxArrivals = 2 * maxRounds * probe.MaxPackets
	// maxWatchBytes limits what is read of a watch.
	maxWatchBytes = 128 * MaxArrivals
	// maxErrorLength limits a node's own words in a verdict, which a switch to encryption may store.
	maxErrorLength = 300
	// maxParallel limits the pairs that are checked at a time.
	maxParallel = 32
	// totalTimeout limits the check of all pairs. It is less than the API gives a request.
	totalTimeout = 25 * time.Second
)

// Request asks a node to watch its tunnel to another node, or to send packets into it.
type Request struct {
	// Peer is the other node's ID. A request holds no address, so packets can go to members only.
	Peer string
	// WireGuard selects the WireGuard interface instead of the routing mesh's tunnel.
	WireGuard bool `json:",omitempty"`
	Token     probe.Token
	// Packets are those to send. Without any, the node only shows that it responds.
	Packets []probe.Packet `json:",omitempty"`
}

// Nodes passes requests to nodes. It must be safe for concurrent use.
type Nodes interface {
	// Watch returns a stream of JSON values that ends with ctx: a [probe.End] as soon as the node watches, and then
	// each [probe.Arrival].
	Watch(ctx context.Context, nodeID string, r Request) (io.ReadCloser, error)
	// Send returns when the node has sent the packets.
	Send(ctx context.Context, nodeID string, r Request) error
}

// Check returns a verdict on each pair's tunnel, in their order. wireGuard is as in [Request].
func Check(ctx context.Context, nodes Nodes, pairs []Pair, wireGuard bool) []shoalapi.Tunnel {
	ctx, cancel := context.WithTimeout(ctx, totalTimeout)
	defer cancel()

	results := make([]shoalapi.Tunnel, len(pairs))
	var g errgroup.Group
	g.SetLimit(maxParallel)
	for i, p := range pairs {
		g.Go(func() error {
			result, err := checkPair(ctx, nodes, p, wireGuard)
			if err != nil {
				result = shoalapi.Tunnel{Status: shoalapi.TunnelUntested, Found: "not tested: " + err.Error()}
			}

			result.From, result.To, result.Via = p.From.Name, p.To.Name, p.Via
			results[i] = result
			return nil
		})
	}

	_ = g.Wait() // none fails
	return results
}

// checkPair returns the verdict on one tunnel, or an error that says why there is none.
func checkPair(ctx context.Context, nodes Nodes, p Pair, wireGuard bool) (shoalapi.Tunnel, error) {
	if verdict, decided := p.judgeByRecords(); decided {
		return verdict, nil
	}

	ctx, cancel := context.WithTimeout(ctx, PairTimeout)
	defer cancel()

	a := &side{Node: p.From, nodes: nodes, request: Request{Peer: p.To.ID, WireGuard: wireGuard}}
	b := &side{Node: p.To, nodes: nodes, request: Request{Peer: p.From.ID, WireGuard: wireGuard}}
	_, _ = rand.Read(a.request.Token[:]) // never fails
	b.request.Token = a.request.Token

	for _, s := range []*side{a, b} {
		if err := s.watch(ctx); err != nil {
			return shoalapi.Tunnel{}, err
		}
	}

	if a.end.Encrypted != b.end.Encrypted {
		return shoalapi.Tunnel{}, errors.New("the nodes are switching to encryption")
	}

	there, back := &direction{from: a, to: b, via: p.Via}, &direction{from: b, to: a, via: p.Via}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return there.measure(ctx) })
	g.Go(func() error { return back.measure(ctx) })
	if err := g.Wait(); err != nil {
		return shoalapi.Tunnel{}, err
	}

	return judge(there, back), nil
}

// side is a node that takes part in the check of a pair.
type side struct {
	Node
	nodes   Nodes
	request Request

	end      probe.End
	arrivals chan probe.Arrival // closed when the watch ends
}

// watch has the node watch the tunnel until ctx is done.
func (s *side) watch(ctx context.Context) error {
	stream, err := s.nodes.Watch(ctx, s.ID, s.request)
	if err != nil {
		return s.explain(err)
	}

	context.AfterFunc(ctx, func() { stream.Close() })
	values := json.NewDecoder(io.LimitReader(stream, maxWatchBytes))
	if err := values.Decode(&s.end); err != nil {
		return s.explain(err)
	}
	if err := checkEnd(s.end); err != nil {
		return s.explain(err)
	}

	s.arrivals = make(chan probe.Arrival, MaxArrivals)
	go func() { // ends with the stream
		defer close(s.arrivals)

		for range MaxArrivals {
			var a probe.Arrival
			if values.Decode(&a) != nil {
				return
			}

			s.arrivals <- a
		}
	}()

	return nil
}

func (s *side) send(ctx context.Context, packets []probe.Packet) error {
	r := s.request
	r.Packets = packets
	if err := s.nodes.Send(ctx, s.ID, r); err != nil {
		return s.explain(err)
	}

	return nil
}

// explain returns err with the node's name.
func (s *side) explain(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s did not answer in time", s.Name)
	}

	return fmt.Errorf("%s: %.*s", s.Name, maxErrorLength, err)
}
