package tunnelcheck

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	// MaxPeers limits the nodes with which one node is paired.
	MaxPeers = 10
	// pairBudget is the number of pairs above which each chosen node gets fewer peers, but at least one.
	pairBudget = 120
)

// Node is what the records say about a node.
type Node struct {
	ID, Name string
	// Addr is its data path address.
	Addr netip.Addr
	// IsBehindNAT means that Addr is its router's.
	IsBehindNAT bool
	// Obstacle says why it cannot take part, as in "is down". It is empty if it can.
	Obstacle string
}

// Pair names the two ends of a tunnel.
type Pair struct {
	From, To Node
	// Via is the name of their relay, if any.
	Via string
}

// ChoosePairs pairs each node whose ID is in chosen with up to [MaxPeers] of all. It takes those whose name or address
// is in preferred, then those that can take part, and among equals those that follow the node by name, so that
// different nodes try different peers. It returns no tunnel twice.
func ChoosePairs(all []Node, chosen, preferred []string) []Pair {
	ring := slices.SortedFunc(slices.Values(all), func(a, b Node) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})

	// A worker chooses preferred, which may have thousands of entries, so the sort must not search it.
	named := map[string]bool{}
	for _, p := range preferred {
		named[p] = true
	}
	isPreferred := func(n Node) bool { return named[n.Name] || named[n.Addr.String()] }

	var pairs []Pair
	taken := map[[2]string]bool{}
	perNode := min(max(pairBudget/max(len(chosen), 1), 1), MaxPeers)
	for i, from := range ring {
		if !slices.Contains(chosen, from.ID) {
			continue
		}

		peers := slices.Concat(ring[i+1:], ring[:i])
		slices.SortStableFunc(peers, func(a, b Node) int {
			return cmp.Or(order.TrueFirst(isPreferred(a), isPreferred(b)),
				order.TrueFirst(a.Obstacle == "", b.Obstacle == ""))
		})

		for _, to := range peers[:min(len(peers), perNode)] {
			if !taken[[2]string{to.ID, from.ID}] {
				taken[[2]string{from.ID, to.ID}] = true
				pairs = append(pairs, Pair{From: from, To: to})
			}
		}
	}

	return pairs
}

// judgeByRecords returns the verdict on a pair, and true, if no packet could change it.
func (p Pair) judgeByRecords() (shoalapi.Tunnel, bool) {
	for _, n := range []Node{p.From, p.To} {
		if n.Obstacle != "" {
			found := fmt.Sprintf("not tested: %s %s", n.Name, n.Obstacle)
			return shoalapi.Tunnel{Status: shoalapi.TunnelUntested, Found: found}, true
		}
	}

	if p.From.Addr.BitLen() != p.To.Addr.BitLen() {
		found := fmt.Sprintf("no tunnel can lead from %s to %s; let one of the nodes leave, and join with a "+
			"--data-path-addr of the other's family", p.From.Addr, p.To.Addr)
		return shoalapi.Tunnel{Status: shoalapi.TunnelBroken, Found: found}, true
	}

	return shoalapi.Tunnel{}, false
}
