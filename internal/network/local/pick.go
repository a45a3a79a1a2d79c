package local

import (
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
)

// Pick finds the network that a user means: by ID, by name, by a prefix of the ID that only one has. scope is "",
// "swarm", "local" or "global".
func Pick(all []network.Inspect, ref, scope string) (*network.Inspect, error) {
	var matches, byPrefix []*network.Inspect
	for i := range all {
		n := &all[i]
		switch {
		case scope != "" && n.Scope != scope:
		case n.ID == ref:
			return n, nil
		case n.Name == ref:
			matches = append(matches, n)
		case ref != "" && strings.HasPrefix(n.ID, ref):
			byPrefix = append(byPrefix, n)
		}
	}

	by := "name"
	if len(matches) == 0 {
		matches, by = byPrefix, "ID prefix"
	}

	switch len(matches) {
	case 1:
		return matches[0], nil
	case 0:
		return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("network %s not found", ref))
	}

	return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("network %s is ambiguous (%d matches found based on %s)", ref, len(matches), by))
}
