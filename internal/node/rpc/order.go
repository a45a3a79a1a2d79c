package rpc

import (
	"bytes"
	"crypto/sha256"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// DialOrder returns the managers' addresses in the order in which a node tries them. Each node has an order of its own,
// so that nodes spread evenly over the managers, and over the others when one is lost. Each further attempt begins with
// the next manager.
func DialOrder(nodeID string, managers []swarm.Peer, attempt uint32) []string {
	if len(managers) == 0 {
		return nil
	}

	var addrs []string
	for _, p := range managers {
		addrs = append(addrs, p.Addr)
	}

	rank := func(addr string) []byte {
		sum := sha256.Sum256([]byte(nodeID + " " + addr))
		return sum[:]
	}
	slices.SortFunc(addrs, func(a, b string) int { return bytes.Compare(rank(a), rank(b)) })

	first := attempt % uint32(len(addrs))
	return slices.Concat(addrs[first:], addrs[:first])
}
