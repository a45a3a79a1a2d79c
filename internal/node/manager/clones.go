package manager

import (
	"context"
	"fmt"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// findTimeout limits the search for a node's link. A manager that is down must not outlast the newcomer's dial.
const findTimeout = rpc.DialTimeout / 2

// admitBoot refuses the clone of a worker. One that comes with another boot than its record's has been rebooted, unless
// the recorded machine still answers.
func (m *Manager) admitBoot(ctx context.Context, p link.Peer, boot, from string) error {
	n, ok := m.store.Snapshot().Node(p.NodeID)
	if !ok || boot != rpc.BootOfClone && (n.Boot.ID == "" || n.Boot.ID == boot) {
		return nil
	}

	other, err := m.askBoot(ctx, n.ID, rpc.BootRequest{Boot: boot, From: from})
	if boot != rpc.BootOfClone && (other == "" || other == boot) {
		return err
	}
	return fmt.Errorf("%w: %s is at %s, so its clone at %s is refused",
		link.ErrClone, n.Description.Hostname, n.Status.Addr, from)
}

// askBoot returns the boot of the machine that has a node's link, or "" if none has. It fails for one that is silent,
// whose link then ends within seconds if it is dead.
func (m *Manager) askBoot(ctx context.Context, nodeID string, req rpc.BootRequest) (boot string, err error) {
	finding, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()

	if transport, unlinked := m.Reach(finding, nodeID); unlinked == nil {
		err = rpc.Post(ctx, &http.Client{Transport: transport}, rpc.PathBoot, req, &boot)
	}
	return boot, err
}

// closeOtherBoots ends a node's links from other boots than a change records. So of two machines that were admitted at
// the same moment, one has to ask again.
func (m *Manager) closeOtherBoots(e store.Event) {
	old, _ := e.Old.(*cluster.Node)
	n, _ := e.New.(*cluster.Node)
	if old == nil || n == nil || n.Boot.ID == "" || n.Boot.ID == old.Boot.ID {
		return
	}

	for _, l := range m.server.LinksOf(n.ID) {
		if l.Boot() != "" && l.Boot() != n.Boot.ID {
			_ = l.Close() // it may be dead already
		}
	}
}

// cloneWarnings names the machines that share a node's identity.
func cloneWarnings(snap *store.Snapshot) (out []string) {
	for n := range store.List[*cluster.Node](snap) {
		if n.Boot.Clone.IsValid() {
			out = append(out, fmt.Sprintf(`node %s at %s has a clone at %s, which is refused: run "shoal swarm leave" `+
				"on the clone", n.Description.Hostname, n.Status.Addr, n.Boot.Clone))
		}
	}
	return out
}
