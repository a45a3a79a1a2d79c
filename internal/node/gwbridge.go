package node

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/network/local"
)

// gwbridge is Docker's name for the network that carries the outbound traffic of containers on swarm networks. Shoal
// uses the default bridge for that, but programs look up this name's gateway to reach the host from a service.
const gwbridge = "docker_gwbridge"

// withGwbridge appends the default bridge under the alias docker_gwbridge, if the node is in a swarm.
func (b networkBackend) withGwbridge(all []network.Inspect) []network.Inspect {
	i := slices.IndexFunc(all, func(n network.Inspect) bool { return n.Name == local.Bridge })
	inSwarm := b.node.member.Load() != nil || b.node.suspended.Load() != nil
	nameTaken := slices.ContainsFunc(all, func(n network.Inspect) bool { return n.Name == gwbridge })
	if i < 0 || !inSwarm || nameTaken {
		return all
	}

	out := all[i]
	sum := sha256.Sum256([]byte(out.ID + gwbridge))
	out.Name = gwbridge
	out.ID = hex.EncodeToString(sum[:])
	out.Options = maps.Clone(out.Options)
	delete(out.Options, "com.docker.network.bridge.default_bridge")
	return append(all, out)
}

// refuseGwbridge rejects a user-created docker_gwbridge, which nothing would use.
func refuseGwbridge(name string) error {
	if name != gwbridge {
		return nil
	}
	return errdefs.ErrNotImplemented.WithMessage(
		"a " + gwbridge + " of one's own is not implemented: containers of services leave by the network bridge")
}
