package overlay

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/network"
)

const portListsFormat = durable.Format(1)

// savedPortLists holds [network.Desired].PortLists on disk. Host ports and the console open with the daemon, long
// before a manager has answered.
type savedPortLists struct {
	Lists []network.PortList
}

func (k *Kernel) portListsFile() string { return filepath.Join(k.cfg.StateDir, "port-lists.json") }

func (k *Kernel) loadPortLists() {
	err := portListsFormat.Read(k.portListsFile(), &k.saved)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.cfg.OnDamage.Report(err, "this node's own ports get their lists when a manager answers", "")
		k.saved = savedPortLists{}
	}
}

// savePortLists writes the lists if they have changed. A full disk must not keep them from the kernel, so it only logs
// an error. The caller must hold k.mu.
func (k *Kernel) savePortLists(lists []network.PortList) {
	if slices.Equal(k.saved.Lists, lists) {
		return
	}

	if err := portListsFormat.Write(k.portListsFile(), savedPortLists{lists}); err != nil {
		k.cfg.Log.Error("cannot save who may reach this node's ports", "error", err)
		return
	}
	k.saved.Lists = lists
}

// portLists returns the lists of the mesh's ports, and then the node's own. The caller must hold k.mu.
func (k *Kernel) portLists(m *mesh) []network.PortList {
	if k.want == nil {
		return k.saved.Lists
	}
	return append(m.ingress.PortLists(), k.want.PortLists...)
}

// SetHealthCheckers sets the subnets whose TCP health checks get an answer from ports with an allowlist.
func (k *Kernel) SetHealthCheckers(ctx context.Context, subnets []netip.Prefix) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.healthCheckers = subnets
	if k.want == nil || k.appliedMesh == nil { // the next Apply or repair writes all rules
		return nil
	}
	return k.rules.Apply(ctx, k.desiredRules(k.appliedMesh))
}

// DroppedPackets is described at [balance.Table.DroppedPackets].
func (k *Kernel) DroppedPackets() ([]network.PortDrops, error) { return k.rules.DroppedPackets() }
