package takeover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// machines does what concerns the nodes themselves.
type machines interface {
	// planSettings says what addSettings would do, and where the nodes of the two sides differ.
	planSettings(ctx context.Context) (fleet.Remarks, error)
	// addSettings completes the nodes' daemon.json. It passes each node's part to retry.
	addSettings(ctx context.Context, retry func(context.Context, func(context.Context) error) error) error
	// checkBinds is [refuseVolumeBinds].
	checkBinds(members []*member)
	// findClosed returns those of the ports that accept no connection.
	findClosed(ctx context.Context, ports []port) ([]port, error)
}

// settingsRequest asks for the settings that a node lacks.
type settingsRequest struct {
	// Add is false for a plan.
	Add bool
	// MayRestart is false for a manager that would come back locked.
	MayRestart bool
}

// settingsResult names keys of daemon.json.
type settingsResult struct {
	Added []string
	// NeedsRestart means that one of them is not reloadable.
	NeedsRestart bool
	// Left holds Docker's keys that Shoal has too, but that are not copied.
	Left []string
	// Guarded holds Docker's bridges and addresses that the admin's firewall rules depend on.
	Guarded []string
}

const (
	opSettings fleet.Op[settingsRequest, settingsResult] = "settings"
	// opProbe returns those of the addresses that accept no TCP connection.
	opProbe fleet.Op[[]string, []string] = "probe"
)

type fleetMachines struct{ fleet *fleet.Fleet }

func (ms fleetMachines) checkBinds(members []*member) { refuseVolumeBinds(members, ms.fleet.Nodes) }

// listLocking returns the IDs of the nodes that a restart would lock.
func (ms fleetMachines) listLocking(ctx context.Context) (ids []string, err error) {
	inspected, err := ms.fleet.Shoal.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil || !inspected.Swarm.Spec.EncryptionConfig.AutoLockManagers {
		return nil, err
	}

	nodes, err := ms.fleet.Shoal.NodeList(ctx, client.NodeListOptions{})
	for _, n := range nodes.Items {
		if n.Spec.Role == swarm.NodeRoleManager {
			ids = append(ids, n.ID)
		}
	}

	return ids, err
}

func (ms fleetMachines) planSettings(ctx context.Context) (remarks fleet.Remarks, err error) {
	locking, err := ms.listLocking(ctx)
	if err != nil {
		return nil, err
	}

	var mu sync.Mutex
	nodesOf := map[string][]string{} // by what is said of them
	err = ms.fleet.Each(func(n *fleet.Node) error {
		result, err := opSettings.Call(ctx, n, settingsRequest{})
		mu.Lock()
		defer mu.Unlock()

		if len(result.Guarded) > 0 {
			remarks.Add(fleet.Risk, n.Name, "the rules in DOCKER-USER that name %s will not guard Shoal's containers: "+
				"match the outer interface and --ctorigdstport instead", text.List(result.Guarded))
		}

		for _, said := range describeSettings(result, slices.Contains(locking, n.ID)) {
			nodesOf[said] = append(nodesOf[said], n.Name)
		}

		return err
	})
	if err != nil {
		return nil, err
	}

	slices.SortFunc(remarks, func(a, b fleet.Remark) int { return strings.Compare(a.Subject, b.Subject) })
	for _, said := range slices.Sorted(maps.Keys(nodesOf)) {
		subject := strings.Join(slices.Sorted(slices.Values(nodesOf[said])), ", ")
		if len(nodesOf[said]) == len(ms.fleet.Nodes) && len(ms.fleet.Nodes) > 1 {
			subject = "all nodes"
		}

		remarks.Add(fleet.Note, subject, "%s", said)
	}

	more, err := ms.compareAvailability(ctx)
	return append(remarks, more...), err
}

func describeSettings(r settingsResult, wouldLock bool) (sentences []string) {
	added := "daemon.json gets " + text.List(r.Added)
	switch {
	case r.NeedsRestart && wouldLock:
		sentences = append(sentences, added+"; for all of them to apply, restart and unlock shoald")
	case r.NeedsRestart:
		sentences = append(sentences, added+"; shoald restarts, which stops no container")
	case len(r.Added) > 0:
		sentences = append(sentences, added)
	}

	if len(r.Left) > 0 {
		sentences = append(sentences, "not copied from Docker's daemon.json: "+text.List(r.Left))
	}

	return sentences
}

// compareAvailability names the nodes on which only one side would place tasks.
func (ms fleetMachines) compareAvailability(ctx context.Context) (remarks fleet.Remarks, err error) {
	if ms.fleet.DockerManager == nil {
		return nil, nil
	}

	availability := map[string]swarm.NodeAvailability{}
	for _, side := range []fleet.Side{fleet.Docker, fleet.Shoal} {
		nodes, err := ms.fleet.API(side).NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return nil, err
		}

		for _, n := range nodes.Items {
			availability[n.ID] = n.Spec.Availability
		}
	}

	for _, n := range ms.fleet.Nodes {
		if theirs, ours := availability[n.DockerID], availability[n.ID]; theirs != ours && theirs != "" {
			remarks.Add(fleet.Risk, n.Name, "its availability is %s in Docker and %s in Shoal: "+
				"run 'shoal node update --availability %[1]s %[3]s'", theirs, ours, n.Name)
		}
	}

	return remarks, nil
}

// addSettings takes one node at a time, since the managers need a majority. A restart breaks the call that has caused
// it. The next one gets through when the node is back, and finds nothing to add.
func (ms fleetMachines) addSettings(
	ctx context.Context,
	retry func(context.Context, func(context.Context) error) error,
) error {
	for _, n := range ms.fleet.Nodes {
		err := retry(ctx, func(ctx context.Context) error {
			locking, err := ms.listLocking(ctx)
			if err == nil {
				mayRestart := !slices.Contains(locking, n.ID)
				_, err = opSettings.Call(ctx, n, settingsRequest{Add: true, MayRestart: mayRestart})
			}

			return err
		})
		if err != nil {
			return fmt.Errorf("changing daemon.json on %s: %w", n.Name, err)
		}
	}

	return nil
}

func (p port) String() string {
	if p.Node == "" {
		return fmt.Sprint("port ", p.Number)
	}

	return fmt.Sprintf("port %d of %s", p.Number, p.Node)
}

// findClosed tries each port from another node, unless there is none or the port is bound to one address. A port of
// the routing mesh is tried on the first node.
func (ms fleetMachines) findClosed(ctx context.Context, ports []port) (closed []port, err error) {
	nodes := ms.fleet.Nodes
	tries := map[*fleet.Node]map[string]port{} // by who tries them, and by address
	for _, p := range ports {
		target, err := ms.fleet.Node(cmp.Or(p.Node, nodes[0].Name))
		if err != nil {
			return nil, err
		}

		from := nodes[(slices.Index(nodes, target)+1)%len(nodes)]
		if p.IP != "" {
			from = target
		}
		if tries[from] == nil {
			tries[from] = map[string]port{}
		}

		tries[from][net.JoinHostPort(cmp.Or(p.IP, target.Addr), strconv.Itoa(int(p.Number)))] = p
	}

	var mu sync.Mutex
	err = ms.fleet.Each(func(n *fleet.Node) error {
		if len(tries[n]) == 0 {
			return nil
		}

		addrs, err := opProbe.Call(ctx, n, slices.Collect(maps.Keys(tries[n])))
		mu.Lock()
		defer mu.Unlock()

		for _, addr := range addrs {
			closed = append(closed, tries[n][addr])
		}

		return err
	})

	return closed, err
}
