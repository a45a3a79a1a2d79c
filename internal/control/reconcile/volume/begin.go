package volume

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// retryInterval is the delay before a move that failed or found no node is tried again.
	retryInterval = 15 * time.Second
	// failureMemory is how long a failed move affects the choice of the next target.
	failureMemory = 10 * time.Minute
	// maxMovesPerNode limits the moves that copy from or to one node, each of which takes memory and room there.
	maxMovesPerNode = 4
)

// need is a task's reason to move a volume.
type need struct {
	task   *cluster.Task
	volume *cluster.Volume
	// join is another of the task's volumes, if the two have different homes. Otherwise the home is ruled out.
	join *cluster.Volume
}

// findNeeds returns the moves that tasks depend on. Data that no task needs stays where it is, even on a drained node.
func (b *planBuilder) findNeeds() []need {
	var needs []need
	for _, t := range b.homes.Tasks() {
		svc, _ := store.Get[*cluster.Service](b.snap, t.ServiceID)
		for _, name := range homes.LeavingNames(b.snap, svc, t) {
			if v := b.homes.At(t.NodeID, name); homes.HoldsData(v) {
				needs = append(needs, need{task: t, volume: v})
			}
		}

		if t.NodeID != "" || !t.WantsToRun() || t.Ended() {
			continue
		}

		verdict := b.homes.Resolve(t)
		for _, v := range verdict.Leaving {
			needs = append(needs, need{task: t, volume: v})
		}

		if small, large := verdict.Apart(); small != nil {
			if small.HomeReport().Size >= large.HomeReport().Size {
				small, large = large, small
			}
			for _, n := range []need{{t, small, large}, {t, large, small}} {
				if !homes.IsNeededOutside(b.snap, n.volume, svc) { // a new mount must not restart another stack
					needs = append(needs, n)
				}
			}
		}
	}

	return append(needs, b.findMeetingNeeds()...)
}

// findMeetingNeeds returns the moves that bring the data of companions to one node that suits them all.
func (b *planBuilder) findMeetingNeeds() (needs []need) {
	adopts := func(t *cluster.Task) bool { return homes.FindUnadopted(b.snap, t) != nil }
	seen := map[*cluster.Service]bool{}
	for svc := range store.List[*cluster.Service](b.snap) {
		if svc.Spec.Labels[cluster.LabelTogether] == "" || seen[svc] {
			continue
		}

		meeting := homes.FindMeeting(b.snap, svc)
		if meeting == nil { // an older version has stored the label outside a stack
			continue
		}
		for _, s := range meeting.Services {
			seen[s] = true
		}

		for _, v := range meeting.Volumes {
			n := need{task: homes.NextTask(svc, 1), volume: b.homes.At(v.Home, v.Name)}
			switch isHere, isAdmitted := v.Home == meeting.Node, meeting.Admits(meeting.Node); {
			case v.ID == "", homes.IsLost(b.snap, v), slices.ContainsFunc(homes.Uses(b.snap, v), adopts):
			case isHere && !isAdmitted:
				needs = append(needs, n)
			case !isHere && isAdmitted:
				n.join = b.homes.At(meeting.Node, meeting.Volumes[0].Name)
				needs = append(needs, n)
			}
		}
	}
	return needs
}

// beginMoves starts the moves that are needed, a few for each node at a time, and records why others are impossible.
// Tasks that wait come before those that still run.
func (b *planBuilder) beginMoves(needs []need) {
	slices.SortStableFunc(needs, func(x, y need) int { return count(x.task.NodeID != "") - count(y.task.NodeID != "") })

	busy := b.countBusyMoves()
	stuck := map[string]string{}
	for _, n := range needs {
		if stuck[n.volume.ID] != "" || busy[n.volume.Home] >= maxMovesPerNode && n.volume.Stuck == "" {
			continue
		}

		g := b.homes.GroupOf(n.volume)
		g.Add(n.task)
		if g.CheckIdle() != nil || n.join != nil && n.join.Moving != nil {
			continue
		}

		target, err := b.chooseTarget(g, n)
		switch {
		case err != nil:
			b.replanAt(b.env.Now.Add(retryInterval)) // other services may make room
			if n.join == nil {
				stuck[n.volume.ID] = err.Error()
			}
		case max(busy[g.Home()], busy[target]) < maxMovesPerNode && b.mayRetry(n.volume):
			b.begin(g, target, cluster.SourceHome)
			busy[g.Home()]++
			busy[target]++
		}
	}

	for _, v := range b.volumes {
		if reason := stuck[v.ID]; reason != v.Stuck {
			b.addGroup("volume "+v.Name+" cannot move: "+cmp.Or(reason, "no longer"),
				b.edit(v.ID, func(v *cluster.Volume) { v.Stuck = reason }))
		}
	}
}

// countBusyMoves returns, by node ID, the planned moves from or to the node. One that has caught up and waits for its
// turn does not count: it copies nothing, and may be waiting for a move that has yet to begin.
func (b *planBuilder) countBusyMoves() map[string]int {
	busy, counted := map[string]int{}, map[string]bool{}
	for _, v := range b.volumes {
		m := v.Moving
		if m == nil || m.Source != cluster.SourceHome || counted[m.ID] {
			continue
		}

		r := v.Reports[m.To]
		caughtUp := m.Step == cluster.StepCopying && r.Move == m.ID && r.Done != ""
		if caughtUp && !b.written[v.ID] { // otherwise this plan takes it to its next step
			continue
		}

		counted[m.ID] = true
		busy[v.Home]++
		busy[m.To]++
	}

	return busy
}

func (b *planBuilder) begin(g *homes.Group, target string, source cluster.MoveSource) {
	b.addGroup("volume "+g.Volumes[0].Name+" begins to move to node "+target, g.Begin(cluster.VolumeMove{
		ID:     b.env.NewID(),
		To:     target,
		Source: source,
		Since:  b.env.Now,

		EndsLease: source == cluster.SourceCopy,
	})...)
}

// mayRetry reports whether the volume's last failure, if any, is long enough ago.
func (b *planBuilder) mayRetry(v *cluster.Volume) bool {
	return failedTarget(v) == "" || b.hasPassed(v.LastMove.Since.Add(retryInterval))
}

// failedTarget returns the target of the volume's last move if that failed, and "" otherwise.
func failedTarget(v *cluster.Volume) string {
	if v.LastMove == nil || v.LastMove.Err == "" {
		return ""
	}
	return v.LastMove.To
}

// rankTargets returns the nodes that can run the group's tasks in placement's order, except that one with a copy of v
// comes first and one that receives other volumes later. After a failure they take turns, so that each is tried.
func (b *planBuilder) rankTargets(g *homes.Group, v *cluster.Volume) []*cluster.Node {
	nodes := placement.NodesFor(b.snap, g.Tasks, b.env.Now)
	if failed := failedTarget(v); failed != "" && b.env.Now.Sub(v.LastMove.Since) < failureMemory {
		slices.SortFunc(nodes, func(x, y *cluster.Node) int {
			return cmp.Or(count(x.ID <= failed)-count(y.ID <= failed), cmp.Compare(x.ID, y.ID))
		})
		return nodes
	}

	penalty := map[string]int{}
	for _, stored := range b.volumes {
		if other := b.homes.At(stored.Home, stored.Name); other.Moving != nil {
			penalty[other.Moving.To]++
		}
	}
	for _, id := range homes.CopyNodes(v) {
		penalty[id] = -1
	}

	slices.SortStableFunc(nodes, func(x, y *cluster.Node) int { return cmp.Compare(penalty[x.ID], penalty[y.ID]) })
	return nodes
}

// chooseTarget returns the best node that meets the need.
func (b *planBuilder) chooseTarget(g *homes.Group, n need) (string, error) {
	if err := cmp.Or(g.CheckSource(), g.CheckUnanchored()); err != nil {
		return "", err
	}

	var refusals []string
	for _, node := range b.rankTargets(g, n.volume) {
		if node.ID == g.Home() || n.join != nil && node.ID != n.join.Home {
			continue
		}

		err := g.CheckTarget(node)
		if err == nil {
			return node.ID, nil
		}

		refusal := err.Error()
		if errors.Is(err, homes.ErrOccupied) {
			refusal += ". To leave the data behind, and use each node's own volume: shoal service update --data any " +
				n.task.ServiceName
		}
		refusals = append(refusals, refusal)
	}

	if len(refusals) == 0 {
		return "", errors.New("no other node suits the tasks that use it")
	}
	return "", errors.New(slices.Min(refusals)) // the same one however the load changes
}

// beginRecoveries lets a copy take over from a lost home, if every volume of its group asks for that and is under a
// lease. Recovering only some would lose their last writes and still start no task.
func (b *planBuilder) beginRecoveries() {
	for _, v := range b.volumes {
		if !b.isRecoveryDue(v) {
			continue
		}

		g := b.homes.GroupOf(v)
		if len(g.Tasks) == 0 || g.CheckIdle() != nil || len(g.Only(b.isRecoveryDue).Volumes) < len(g.Volumes) {
			continue
		}

		for _, id := range homes.CopyNodes(v) {
			if b.mayRecoverOn(g, id) {
				b.begin(g, id, cluster.SourceCopy)
				break
			}
		}
	}
}

// mayRecoverOn reports whether the node's copies may take over without a user. Overdue ones may not: they would lose
// far more than the interval that the user has accepted. Nor may those for which only a hostname vouches. A node
// that would refuse the data must not keep the others from their turn.
func (b *planBuilder) mayRecoverOn(g *homes.Group, nodeID string) bool {
	isDoubtful := func(v *cluster.Volume) bool {
		c, _ := homes.RecoverableOn(v, nodeID)
		return c.Epoch != v.Epoch || homes.IsOverdue(v, c.At, v.LostAt) ||
			slices.Contains(homes.Rejoined(b.snap, v), nodeID) || v.Reports[nodeID].IsObstructed
	}

	n, ok := b.node(nodeID)
	return ok && g.CheckMoment(nodeID) == nil && !slices.ContainsFunc(g.Volumes, isDoubtful) && g.CheckTarget(n) == nil
}

// isRecoveryDue reports whether a recovery has to begin to be complete after the volume's RecoverAfter.
func (b *planBuilder) isRecoveryDue(v *cluster.Volume) bool {
	if v.Settings.RecoverAfter == 0 || v.LostAt.IsZero() || !homes.IsLost(b.snap, v) || homes.IsLossPlanned(b.snap, v) {
		return false
	}

	due := v.LostAt.Add(v.Settings.RecoverAfter)
	if homes.IsUpFor(b.snap, v.Home, v.ID) { // it confirms that its tasks have stopped, so no lease has to run out
		return b.hasPassed(due) && b.mayRetry(v)
	}
	return v.IsLeased() && b.hasPassed(due.Add(-leaseWait(v))) && b.mayRetry(v)
}
