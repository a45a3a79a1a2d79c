package images

import (
	"cmp"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
)

// patience is how long a keeper may be down before another takes its place, unless only one copy is left.
const patience = 10 * time.Minute

// placeCopies updates the keepers of img, which it may change, and returns when to look again, or zero.
func placeCopies(snap *store.Snapshot, img *cluster.Image, users []string, env reconcile.Env) (again time.Time) {
	hasLeft := func(id string) bool {
		_, member := store.Get[*cluster.Node](snap, id)
		return !member
	}
	img.Keepers = slices.DeleteFunc(img.Nodes(), hasLeft)
	img.Holders = slices.DeleteFunc(img.Holders, hasLeft)
	maps.DeleteFunc(img.Failures, func(id, _ string) bool { return hasLeft(id) || slices.Contains(img.Holders, id) })

	for i := range img.Parts {
		if len(img.Holders) > 0 || hasLeft(img.Parts[i].Node) {
			img.Parts[i].Node = ""
		}
	}

	var counted []*cluster.Node // the keepers that need no replacement
	var complete []string       // those of them with a copy that others can get
	mayWait := len(snap.ReadyHolders(img)) > 1
	for _, id := range img.Keepers {
		n, _ := store.Get[*cluster.Node](snap, id)
		giveUpAt := lastSeen(n, env).Add(patience)
		switch {
		case n.CanKeep(img) && slices.Contains(img.Holders, id):
			complete = append(complete, id)
		case img.Failures[id] != "":
			continue
		case n.CanKeep(img):
		case n.Status.State == swarm.NodeStateReady || !mayWait || !env.Now.Before(giveUpAt):
			continue
		case again.IsZero() || giveUpAt.Before(again):
			again = giveUpAt
		}
		counted = append(counted, n)
	}

	if len(complete) >= cluster.ImageCopies {
		img.Keepers = pickBest(snap, img, users, complete)
		img.Holders, img.Failures = img.Keepers, nil
		return time.Time{}
	}

	// Without a source, new keepers would wait in vain.
	if len(counted) < cluster.ImageCopies && !snap.IsSought(img) && snap.MayAddKeepers(img) {
		addKeepers(snap, img, users, counted)
	}
	return again
}

// lastSeen returns since when a node has been silent, as far as this leader can tell.
func lastSeen(n *cluster.Node, env reconcile.Env) time.Time {
	if at, ok := env.Observed.LastHeard(n.ID); ok {
		return at
	}
	return env.Observed.LeaderSince()
}

// pickBest returns the sorted IDs of the [cluster.ImageCopies] best among some nodes.
func pickBest(snap *store.Snapshot, img *cluster.Image, users, ids []string) []string {
	if len(ids) == cluster.ImageCopies {
		return ids
	}

	var nodes []*cluster.Node
	for _, id := range ids {
		n, _ := store.Get[*cluster.Node](snap, id)
		nodes = append(nodes, n)
	}
	return slices.Sorted(slices.Values(newRanking(snap, img, users).pick(nodes, nil)))
}

// addKeepers adds the best nodes to those that count, until they are enough or no node is left.
func addKeepers(snap *store.Snapshot, img *cluster.Image, users []string, counted []*cluster.Node) {
	var candidates []*cluster.Node
	for n := range store.List[*cluster.Node](snap) {
		if n.CanKeep(img) && !slices.Contains(img.Keepers, n.ID) {
			candidates = append(candidates, n)
		}
	}

	if len(candidates) > 0 {
		img.Keepers = append(img.Keepers, newRanking(snap, img, users).pick(candidates, counted)...)
		slices.Sort(img.Keepers)
	}
}

// ranking orders nodes as keepers of one image.
type ranking struct {
	imageID string
	runsIt  map[string]bool // by node ID
}

func newRanking(snap *store.Snapshot, img *cluster.Image, users []string) ranking {
	r := ranking{imageID: img.ID, runsIt: map[string]bool{}}
	for _, name := range users {
		if svc, ok := snap.ServiceByName(name); ok {
			for t := range snap.TasksByService(svc.ID) {
				r.runsIt[t.NodeID] = r.runsIt[t.NodeID] || !t.Ended()
			}
		}
	}
	return r
}

// pick returns the IDs of the best candidates that fill chosen up to [cluster.ImageCopies]: those in another zone
// first, then managers, then nodes that run the image. A hash spreads different images over the rest.
func (r ranking) pick(candidates, chosen []*cluster.Node) (ids []string) {
	for len(chosen) < cluster.ImageCopies && len(candidates) > 0 {
		sharesZone := func(n *cluster.Node) bool {
			return slices.ContainsFunc(chosen, func(other *cluster.Node) bool { return other.Zone() == n.Zone() })
		}
		best := slices.MinFunc(candidates, func(a, b *cluster.Node) int {
			return cmp.Or(
				order.FalseFirst(sharesZone(a), sharesZone(b)),
				order.TrueFirst(a.Spec.Role == swarm.NodeRoleManager, b.Spec.Role == swarm.NodeRoleManager),
				order.TrueFirst(r.runsIt[a.ID], r.runsIt[b.ID]),
				cmp.Compare(r.hash(a), r.hash(b)),
			)
		})

		chosen, ids = append(chosen, best), append(ids, best.ID)
		candidates = slices.DeleteFunc(candidates, func(n *cluster.Node) bool { return n == best })
	}

	return ids
}

func (r ranking) hash(n *cluster.Node) uint64 {
	h := fnv.New64a()
	h.Write([]byte(n.ID + r.imageID))
	return h.Sum64()
}
