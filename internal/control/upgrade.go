package control

import (
	"context"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// Migrations finishes a swarm's upgrade; see package migrate.
type Migrations interface {
	// FinishUpgrade saves the cluster state, and then migrates it. It returns where it has saved it, or "". It is
	// called on the leader, once all managers run this release.
	FinishUpgrade(ctx context.Context) (saved string, err error)
	// Rehearse gives the records in a fork the form that they will have after the upgrade, but leaves that unfinished.
	Rehearse(ctx context.Context, fork *store.Store) error
}

// CheckLevel returns what a change by a client of the given level would mean for the swarm.
func (c *Control) CheckLevel(ctx context.Context, level int) (*shoalapi.LevelCheck, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	has := snap.Swarm().Level
	return &shoalapi.LevelCheck{Level: has, OldManagers: snap.OldManagers(level), EndsUpgrade: has < level}, nil
}

// CheckManagersAreUpgraded returns a FailedPrecondition error while a manager runs an earlier release.
func CheckManagersAreUpgraded(snap *store.Snapshot) error {
	old := snap.OldManagers(cluster.Level)
	if len(old) == 0 {
		return nil
	}
	return refusal("the swarm is being upgraded, and these managers still run the earlier version: %s\n"+
		"Run 'shoal upgrade', or demote a manager that is gone, and try again", strings.Join(old, ", "))
}

// CheckManagerLevel returns a FailedPrecondition error if a node of that level cannot read the swarm's records.
func CheckManagerLevel(s *cluster.Swarm, node string, level int) error {
	if level >= s.Level {
		return nil
	}
	return refusal("node %s cannot become a manager, because its version of Shoal is older than the swarm's: "+
		"upgrade that node first", node)
}

// FinishUpgrade lets the records use all that this release knows. Managers cannot be downgraded afterwards.
func (c *Control) FinishUpgrade(ctx context.Context) (*shoalapi.FinishedUpgrade, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if err := CheckManagersAreUpgraded(snap); err != nil {
		return nil, err
	}

	finished := &shoalapi.FinishedUpgrade{From: snap.Swarm().Level, To: cluster.Level}
	if snap.UpgradeIsFinished() {
		return finished, nil
	}
	if m.IsFork() { // it has been rehearsed
		return finished, m.Update(ctx, func(tx *store.Tx) error {
			sw := cluster.ShallowCopy(tx.Swarm())
			sw.Level, sw.NextMigration = cluster.Level, 0
			tx.Write(store.PutState(sw))
			return nil
		})
	}

	// These writes are not the request's own, which may follow them.
	finished.Saved, err = m.Migrations.FinishUpgrade(once.WithoutRequest(roles.WithoutPerson(ctx)))
	return finished, err
}
