package control

import (
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/doors"
)

// maxGuardsSize bounds the bytes of one stack's removed guards in the edge's record.
const maxGuardsSize = 256 << 10

// trackGuards keeps the paths of a removed service closed if they would fall to a wider route, and forgets the paths
// that need that no longer. tx includes the change. A deploy closes no path, since its plan names what it opens.
// It does the same for the routers that would fall to another stack's load balancer.
//
// Docker's client cannot show a warning for a removal, and a refusal would break `docker stack rm`.
func (m *Manager) trackGuards(tx *store.Tx) error {
	if _, exists := store.Get[*cluster.Edge](tx.Snapshot, cluster.SingletonID); !exists {
		return nil
	}

	for _, e := range tx.Events() {
		if !changesExposure(e) {
			continue
		}
		if err := m.trackGuardsOfChange(tx, e); err != nil {
			return err
		}
	}
	return nil
}

func (m *Manager) trackGuardsOfChange(tx *store.Tx, e store.Event) error {
	edge, _ := store.Get[*cluster.Edge](tx.Snapshot, cluster.SingletonID)

	var networks []string
	guards := edge.RemovedGuards
	old, existed := e.Old.(*cluster.Service)
	mayLoseBalancer := existed && old.WantsEdge()
	if e.New == nil && !m.isDeploy {
		if g, isGuard := doors.DescribeGuard(&old.Spec); isGuard {
			guards, networks = append(slices.Clone(guards), g), cluster.SwarmNetworkIDs(&old.Spec.TaskTemplate)
		}
	}
	if len(guards) == 0 && len(edge.ClosedRouters) == 0 && !mayLoseBalancer {
		return nil
	}

	specs := map[string]swarm.ServiceSpec{}
	for s := range store.List[*cluster.Service](tx.Snapshot) {
		if s.WantsEdge() {
			specs[s.Spec.Name] = s.Spec
		}
	}

	file := readFileMiddlewares(tx.Snapshot)
	if len(guards) > 0 {
		guards = doors.KeepClosed(guards, networks, specs, file)
	}

	routers := doors.KeepRoutersClosed(edge.ClosedRouters, specs, file)
	if mayLoseBalancer {
		routers = append(routers, doors.ListOrphanedRouters(&old.Spec, specs, file, m.isDeploy)...)
	}

	if reflect.DeepEqual(guards, edge.RemovedGuards) && slices.Equal(routers, edge.ClosedRouters) {
		return nil
	}
	if len(guards) > len(edge.RemovedGuards) {
		if err := checkRoomForGuard(guards); err != nil {
			return err
		}
	}

	edge = cluster.ShallowCopy(edge)
	edge.RemovedGuards, edge.ClosedRouters = guards, routers
	tx.Write(store.PutState(edge))
	return nil
}

// changesExposure reports whether the event creates or removes a service, or changes its ports, routes or egress list.
func changesExposure(e store.Event) bool {
	old, existed := e.Old.(*cluster.Service)
	s, exists := e.New.(*cluster.Service)
	if existed && exists {
		return cluster.ExposureOf(&old.Spec).Digest() != cluster.ExposureOf(&s.Spec).Digest()
	}
	return existed || exists
}

// checkRoomForGuard refuses the last of the guards if its stack has too many. To forget one would open its paths.
func checkRoomForGuard(guards []cluster.RemovedGuard) error {
	last, size := guards[len(guards)-1], 0
	for _, g := range guards {
		if g.Stack == last.Stack {
			encoded, _ := store.Marshal(g) // it is plain data
			size += len(encoded)
		}
	}

	if size > maxGuardsSize {
		return refusal("service %s guards a path that another route would serve, and the edge cannot keep more "+
			"paths closed: first remove its route's labels, or the other route", last.Service.Name)
	}
	return nil
}
