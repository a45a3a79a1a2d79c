package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/volume/keeper"
)

// newKeeper returns the keeper of a member's volumes, or nil on a simulated machine without volumes.
func (n *localNode) newKeeper(m *member, port *link.Port) *keeper.Keeper {
	if n.machine.Volumes == nil {
		return nil
	}

	return keeper.New(keeper.Config{
		NodeID:      m.state.NodeID,
		Identity:    m.identity,
		Engine:      n.machine.Volumes,
		Manager:     agentLink{m},
		Port:        port,
		Dial:        n.machine.Dial,
		FullPercent: n.cfg.DiskFull,
		MakeRoom:    n.makeRoom,
		Now:         func() time.Time { return m.agent.Load().SwarmTime() },
		Uptime:      n.machine.Uptime,
		Log:         n.log,

		FetchImage: func(ctx context.Context, image protocol.Image) error {
			return m.agent.Load().FetchImage(ctx, image)
		},
		OpenRepository: openRepository,
	})
}

// listenForPeers opens the port on which other nodes get volumes and images.
func (n *localNode) listenForPeers() (net.Listener, error) {
	addr := ":" + strconv.Itoa(n.cfg.EncryptedPort)
	if n.machine.Listen != nil {
		return n.machine.Listen(addr)
	}
	return net.Listen("tcp", addr)
}

// keeper returns the keeper of the node's volumes, or nil if there is none.
func (n *localNode) keeper() *keeper.Keeper {
	if m := n.member.Load(); m != nil {
		return m.keeper
	}
	return nil
}

// agentLink sends requests over the agent's current link.
type agentLink struct{ member *member }

func (a agentLink) RoundTrip(r *http.Request) (*http.Response, error) {
	l := a.member.link.Load()
	if l == nil {
		return nil, errors.New("there is no connection to a manager")
	}
	return l.RoundTrip(r)
}

// handleVolumeData serves a request for a volume's data that a manager relays.
func (n *localNode) handleVolumeData(w http.ResponseWriter, r *http.Request) {
	k := n.keeper()
	if p, _ := link.PeerFrom(r.Context()); k == nil || !n.isManagerPeer(p) {
		http.Error(w, "this node does not know "+p.NodeID+" as a manager", http.StatusServiceUnavailable)
		return
	}

	k.ServeData(w, r, r.Header.Get(keeper.HeaderPuller))
}

// VolumeProgress implements httpapi.VolumeKeeper.
func (n *localNode) VolumeProgress(ctx context.Context, sizes bool, ids ...string) []cluster.VolumeProgress {
	if k := n.keeper(); k != nil {
		return k.Progress(ctx, sizes, ids...)
	}
	return []cluster.VolumeProgress{}
}

// FindCheckpoint implements httpapi.VolumeKeeper.
func (n *localNode) FindCheckpoint(volumeID, id string) string {
	if k := n.keeper(); k != nil {
		return k.FindCheckpoint(volumeID, id)
	}
	return ""
}

// releaseVolumes turns the volumes of a swarm that the node has left into plain ones.
func (n *localNode) releaseVolumes(ctx context.Context) error {
	if n.machine.Volumes == nil {
		return nil
	}
	return keeper.Release(ctx, n.machine.Volumes)
}

// copyFindings returns a warning for each node whose volumes this one has to pull through the managers, and
// those of the keeper.
func (n *localNode) copyFindings() (findings []doctor.Finding) {
	k := n.keeper()
	if k == nil {
		return nil
	}

	for _, addr := range k.Blocked() {
		findings = append(findings, doctor.Finding{
			Check: "copies",
			Level: doctor.Warning,
			Found: fmt.Sprintf("%s/tcp does not answer, so volumes come through the managers, at 10 MB/s at most: "+
				"open that port between the nodes", addr),
		})
	}

	for _, warning := range k.Warnings() {
		findings = append(findings, doctor.Finding{Check: "volumes", Level: doctor.Warning, Found: warning})
	}

	return findings
}
