package keeper

import (
	"reflect"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// orders holds the fields of a volume's record that say what a node has to do; see [protocol.Volume] for each. They are
// never stale, since a change to any of them cancels the assignment. A field that must not interrupt work does not
// belong here: read it with [Keeper.latestRecords] when it is needed.
type orders struct {
	// Node is the ID of the node that has these orders.
	Node string

	ID       string
	Name     string
	Epoch    uint64
	Home     string
	HomeAddr string
	LostAt   time.Time
	Lease    string
	InUse    bool
	// Idle means that no task is to run with the volume.
	Idle     bool
	Settings cluster.VolumeSettings
	Origin   cluster.VolumeOrigin
	CopyOn   []string
	Moving   *moveOrders // nil if there is no move

	// Closed is [cluster.Volume.Closed], and Pullers the result of [Pullers].
	Closed  bool
	Pullers []string

	ShortLease time.Duration
	// MigratedAt is when the data last had a migration. Only a holder has it.
	MigratedAt time.Time
}

// moveOrders is the part of a [cluster.VolumeMove] that belongs to the orders.
type moveOrders struct {
	ID     string
	To     string
	Source cluster.MoveSource
	Step   cluster.MoveStep
	Backup cluster.BackupRef

	Checkpoint string
	AsideEpoch uint64
	Requested  bool
}

// ordersFor returns a node's orders, in a form in which equal ones are deeply equal: no time zone, no empty slice.
func ordersFor(node string, record protocol.Volume) orders {
	o := orders{
		Node:     node,
		ID:       record.ID,
		Name:     record.Name,
		Epoch:    record.Epoch,
		Home:     record.Home,
		HomeAddr: record.HomeAddr,
		LostAt:   record.LostAt.UTC(),
		Lease:    record.Lease,
		InUse:    record.InUse,
		Idle:     !record.InUse || record.ScaledAway,
		Settings: record.Settings,
		Origin:   record.Origin,
		CopyOn:   append([]string(nil), record.CopyOn...),
		Closed:   record.Closed(),
		Pullers:  append([]string(nil), Pullers(&record.Volume)...),
	}

	o.ShortLease = record.ShortLease
	if o.isHolder() {
		o.MigratedAt = record.Mark.At.UTC()
	}

	if m := record.Moving; m != nil {
		o.Moving = &moveOrders{
			ID:     m.ID,
			To:     m.To,
			Source: m.Source,
			Step:   m.Step,
			Backup: m.Backup,

			Checkpoint: m.Checkpoint,
			AsideEpoch: m.AsideEpoch,
			Requested:  m.Requested,
		}
	}

	return o
}

// equal reports whether work under o may go on under other. It compares every field, also one that is added later.
func (o orders) equal(other orders) bool { return reflect.DeepEqual(o, other) }

func (o orders) isHome() bool     { return o.Home == o.Node }
func (o orders) isTarget() bool   { return o.Moving != nil && o.Moving.To == o.Node }
func (o orders) isHolder() bool   { return !o.isHome() && slices.Contains(o.CopyOn, o.Node) }
func (o orders) atLastStep() bool { return o.Moving != nil && o.Moving.Step == cluster.StepLast }

// finalVersion returns v, marked as the data with which the move begins the next epoch.
func (o orders) finalVersion(v treecopy.Version) treecopy.Version {
	v.Move, v.Next = o.Moving.ID, o.Epoch+1
	return v
}
