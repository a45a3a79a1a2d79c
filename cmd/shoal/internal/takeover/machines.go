package takeover

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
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
	planSettings(ctx context.Context, members []*member) (fleet.Remarks, error)
	// addSettings completes the nodes' daemon.json. It passes each node's part to retry.
	addSettings(ctx context.Context, retry func(context.Context, func(context.Context) error) error) error
	// freeSockets takes back `shoal up --as-docker` where dockerd runs again.
	freeSockets(ctx context.Context) error
	// checkBinds is [refuseVolumeBinds].
	checkBinds(members []*member)
	// findClosed returns those of the ports that accept no connection.
	findClosed(ctx context.Context, ports []port) ([]port, error)
	// forecastPorts reads Shoal's networks and the nodes' firewalls.
	forecastPorts(ctx context.Context, ports []publication) (map[publication]forecast, error)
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
	// Left holds Docker's keys and flags that are not copied, and Overruled the keys for which Shoal has its own value.
	Left, Overruled []string
	// Lost holds the keys of the [safeguards] that Docker has, and Shoal would not.
	Lost []string
	// Gateway is Docker's address for "host-gateway", unless that is configured. GatewayPorts are bound to it alone.
	Gateway      netip.Addr
	GatewayPorts []string
	// Guarded holds Docker's bridges and addresses that the admin's firewall rules depend on.
	Guarded []string
}

const (
	opSettings   fleet.Op[settingsRequest, settingsResult] = "settings"
	opFreeSocket fleet.Op[struct{}, struct{}]              = "free-socket"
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

func (ms fleetMachines) planSettings(ctx context.Context, members []*member) (remarks fleet.Remarks, err error) {
	locking, err := ms.listLocking(ctx)
	if err != nil {
		return nil, err
	}

	var mu sync.Mutex
	nodesOf := map[fleet.Remark][]string{} // by what is said of them
	err = ms.fleet.Each(func(n *fleet.Node) error {
		result, err := opSettings.Call(ctx, n, settingsRequest{})
		mu.Lock()
		defer mu.Unlock()

		if len(result.Guarded) > 0 {
			remarks.Add(fleet.Risk, n.Name, "the rules in DOCKER-USER that name %s will not guard Shoal's containers: "+
				"match the outer interface and --ctorigdstport instead", text.List(result.Guarded))
		}

		remarks = append(remarks, describeGateway(result, n.Name, members)...)
		for _, said := range describeSettings(result, slices.Contains(locking, n.ID)) {
			nodesOf[said] = append(nodesOf[said], n.Name)
		}

		return err
	})
	if err != nil {
		return nil, err
	}

	slices.SortFunc(remarks, func(a, b fleet.Remark) int { return strings.Compare(a.Subject, b.Subject) })
	byText := func(a, b fleet.Remark) int { return strings.Compare(a.Text, b.Text) }
	for _, said := range slices.SortedFunc(maps.Keys(nodesOf), byText) {
		subject := strings.Join(slices.Sorted(slices.Values(nodesOf[said])), ", ")
		if len(nodesOf[said]) == len(ms.fleet.Nodes) && len(ms.fleet.Nodes) > 1 {
			subject = "all nodes"
		}

		remarks.Add(said.Weight, subject, "%s", said.Text)
	}

	more, err := ms.compareAvailability(ctx)
	return append(remarks, more...), err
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

func (ms fleetMachines) freeSockets(ctx context.Context) error {
	return ms.fleet.Each(func(n *fleet.Node) error {
		_, err := opFreeSocket.Call(ctx, n, struct{}{})
		return err
	})
}
