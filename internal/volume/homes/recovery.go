package homes

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Recovery is what a user's request to go on with one node's copies would do.
type Recovery struct {
	// Group holds the volumes that would be recovered.
	Group *Group
	// Refusal is why that is impossible, and Mismatch why it needs force. Both name the other ways to go on.
	Refusal  string
	Mismatch string
}

// PlanRecovery returns the recovery, on the node, of the volume that the group was made of.
func (g *Group) PlanRecovery(n *cluster.Node, now time.Time) Recovery {
	part, err := g.recoverableOn(n)
	if err != nil {
		return Recovery{Refusal: err.Error() + listWays(g.otherWays(n.ID, now))}
	}

	err = g.checkCopiesFit(n.ID)
	if err == nil {
		return Recovery{Group: part}
	}

	var left []string
	for _, v := range g.Volumes {
		if IsLost(g.homes.snap, v) && !slices.Contains(part.Volumes, v) {
			left = append(left, v.Name)
		}
	}

	forced := "--force: " + g.describeCopy(n.ID, now) + "\n    A database may not survive data of different moments."
	if len(left) > 0 {
		forced += "\n    The tasks still wait for " + strings.Join(left, ", ") + " until you recover or forget that."
	}

	return Recovery{Group: part, Mismatch: err.Error() + listWays(append([]string{forced}, g.otherWays(n.ID, now)...))}
}

// recoverableOn returns the lost volumes of the group of which the node has copies, if the first is among them.
func (g *Group) recoverableOn(n *cluster.Node) (*Group, error) {
	snap := g.homes.snap
	hasCopy := func(v *cluster.Volume) bool {
		_, ok := RecoverableOn(v, n.ID)
		return ok
	}

	switch v := g.Volumes[0]; {
	case !IsLost(snap, v):
		return nil, fmt.Errorf("%s is up and has all its data; use shoal volume move", Hostname(snap, v.Home))
	case !hasCopy(v):
		return nil, fmt.Errorf("%s has no complete replica", Hostname(snap, n.ID))
	}

	part := g.Only(func(v *cluster.Volume) bool { return IsLost(snap, v) && hasCopy(v) })
	return part, part.CheckVacancy(n)
}

// checkCopiesFit returns an error if a recovery on the node would mix data of different moments.
func (g *Group) checkCopiesFit(nodeID string) error {
	for _, v := range g.Volumes {
		if !IsLost(g.homes.snap, v) {
			return fmt.Errorf("its tasks also use %s, which keeps its newer data", v.Name)
		}
	}
	return g.CheckMoment(nodeID)
}

// otherWays describes the recoveries on other nodes that need no force, the newest first.
func (g *Group) otherWays(except string, now time.Time) (ways []string) {
	for _, c := range Recoverable(g.Volumes[0]) {
		n, member := store.Get[*cluster.Node](g.homes.snap, c.Node)
		if !member || c.Node == except || g.checkCopiesFit(c.Node) != nil {
			continue
		}

		if _, err := g.recoverableOn(n); err == nil {
			ways = append(ways, "--from "+Hostname(g.homes.snap, c.Node)+": "+g.describeCopy(c.Node, now))
		}
	}
	return ways
}

func listWays(ways []string) string {
	if len(ways) == 0 {
		return ""
	}
	return "\nTo go on, add:\n  " + strings.Join(ways, "\nor\n  ")
}

// describeCopy says what the node has of the group's first volume, and how old that is.
func (g *Group) describeCopy(nodeID string, now time.Time) string {
	v, what := g.Volumes[0], "the replica"
	c, _ := RecoverableOn(v, nodeID)
	if c.Epoch != v.Epoch {
		what = "the data from before a move"
	}

	age := strings.ToLower(units.HumanDuration(max(now.Sub(c.At), time.Second)))
	return fmt.Sprintf("%s on %s, %s old", what, Hostname(g.homes.snap, nodeID), age)
}

// Rejoined returns the nodes that may have a copy of the volume from an earlier membership: they are up, and have the
// hostname of a node that is not, and had a copy or was its home.
func Rejoined(snap *store.Snapshot, v *cluster.Volume) (nodes []string) {
	for _, former := range v.FallbackNodes() {
		if id := findSuccessor(snap, former); id != "" && id != v.Home && !slices.Contains(nodes, id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// findSuccessor returns the ID of the node that a lost node's machine seems to have become, or "".
func findSuccessor(snap *store.Snapshot, nodeID string) string {
	if IsUp(snap, nodeID) {
		return ""
	}
	return findNamesake(snap, Hostname(snap, nodeID))
}

// describeWayOut completes "To …" with the best way to go on without a lost volume's home.
func describeWayOut(snap *store.Snapshot, v *cluster.Volume) string {
	ref, copies := Ref(snap, v), Recoverable(v)
	lastResort := "give it up: shoal volume forget " + ref
	if v.BackupState().ID != "" || awaitsRestore(v) {
		lastResort = "go on with a backup: shoal volume restore --to NODE " + ref
	}

	var firstStep string
	for _, c := range slices.Backward(copies) {
		_, member := store.Get[*cluster.Node](snap, c.Node)
		other, taken := snap.VolumeAt(c.Node, v.Name)
		switch {
		case !member:
			firstStep = "let " + Hostname(snap, c.Node) + " join again"
		case taken:
			firstStep = "make room with " + describeClearing(snap, other)
		case !IsUp(snap, c.Node) && v.BackupState().ID != "":
			firstStep = "start " + Hostname(snap, c.Node)
		default:
			return "continue from a volume replica: shoal volume recover " + ref
		}
	}

	if len(copies) == 0 {
		return lastResort
	}
	return fmt.Sprintf("continue from a volume replica: %s, then shoal volume recover %s. Or %s",
		firstStep, ref, lastResort)
}

// describeClearing returns the command that frees the volume's name on its home.
func describeClearing(snap *store.Snapshot, v *cluster.Volume) string {
	if isLeftOver(snap, v) {
		return "shoal volume forget " + Ref(snap, v)
	}
	return "shoal volume move " + Ref(snap, v) + " NODE"
}
