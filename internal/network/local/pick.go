package local

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
)

// Pick finds a network by ID, name or unique ID prefix, in that order. scope is "swarm", "local", "global", or "" for
// any.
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

	return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
		"network %s is ambiguous (%d matches found based on %s)", ref, len(matches), by))
}

// CheckSwarmName returns an error if a new swarm network would share its name with a local network in all.
func CheckSwarmName(all []network.Inspect, name string) error {
	if isPredefined(name) {
		return forbidden("%s is a pre-defined network and cannot be created", name)
	}
	if slices.ContainsFunc(all, func(n network.Inspect) bool { return n.Name == name && n.Scope != "swarm" }) {
		return conflict("network with name %s already exists", name)
	}

	return nil
}
