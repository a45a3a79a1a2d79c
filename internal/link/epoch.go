package link

import (
	"fmt"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// epochPrefix starts a pseudo-protocol in the ALPN list, by which a manager that dials a Raft connection announces
// the swarm's epoch. The epoch increases each time the swarm is recovered, as by --force-new-cluster. Raft's own
// messages have no room for it.
const epochPrefix = "shoal-epoch/"

func protoEpoch(epoch uint64) string { return epochPrefix + strconv.FormatUint(epoch, 10) }

// parseEpoch returns the epoch announced in an ALPN list, or 0 if there is none.
func parseEpoch(protos []string) uint64 {
	epoch, err := strconv.ParseUint(findAnnounced(protos, epochPrefix), 10, 64)
	if err != nil {
		return 0
	}
	return epoch
}

// findAnnounced returns what follows the prefix of a pseudo-protocol in an ALPN list, or "".
func findAnnounced(protos []string, prefix string) string {
	for _, p := range protos {
		if text, ok := strings.CutPrefix(p, prefix); ok {
			return text
		}
	}
	return ""
}

func (s *Server) epoch() uint64 {
	if s.cfg.Epoch == nil {
		return 0
	}
	return s.cfg.Epoch()
}

// checkEpoch rejects a manager from an older epoch. Its history was superseded when the swarm was recovered.
func (s *Server) checkEpoch(p Peer, peerEpoch uint64) error {
	if epoch := s.epoch(); max(peerEpoch, 1) < epoch {
		return &supersededError{fmt.Sprintf(
			"manager %s is of epoch %s of the swarm, which goes on in epoch %s without it: "+
				"make it leave and join again",
			p.NodeID, cluster.FormatEpoch(max(peerEpoch, 1)), cluster.FormatEpoch(epoch))}
	}
	return nil
}

// supersededError is the refusal of a manager from an older epoch.
type supersededError struct{ text string }

func (e *supersededError) Error() string { return e.text }
