package takeover

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// noNode is the constraint that stops a global service.
	noNode = "node.id==shoal-takeover"
	// autoscalePrefix begins the labels that would scale a stopped service up again.
	autoscalePrefix = "shoal.autoscale."
)

// former is the value of [cluster.LabelTakeover] on a service: what a stop has taken out of its spec, or what the start
// after it has put in.
type former struct {
	Replicas uint64             `json:",omitempty"`
	Ports    []swarm.PortConfig `json:",omitempty"`
	Labels   map[string]string  `json:",omitempty"`
	Pins     []string           `json:",omitempty"`
}

func readFormer(spec *swarm.ServiceSpec) (f former, ok bool) {
	label, ok := spec.Labels[cluster.LabelTakeover]
	return f, ok && json.Unmarshal([]byte(label), &f) == nil
}

func writeFormer(spec *swarm.ServiceSpec, f former) {
	label, _ := json.Marshal(f) // its types all have a form
	if spec.Labels == nil {
		spec.Labels = map[string]string{}
	}

	spec.Labels[cluster.LabelTakeover] = string(label)
}

func countReplicas(spec *swarm.ServiceSpec) uint64 {
	if r := spec.Mode.Replicated; r != nil && r.Replicas != nil {
		return *r.Replicas
	}

	return 1
}

func listConstraints(spec *swarm.ServiceSpec) []string {
	if p := spec.TaskTemplate.Placement; p != nil {
		return p.Constraints
	}

	return nil
}

func addConstraints(spec *swarm.ServiceSpec, constraints ...string) {
	if len(constraints) == 0 {
		return
	}

	var placement swarm.Placement
	if p := spec.TaskTemplate.Placement; p != nil {
		placement = *p
	}

	placement.Constraints = slices.Concat(placement.Constraints, constraints)
	spec.TaskTemplate.Placement = &placement
}

func removeConstraints(spec *swarm.ServiceSpec, constraints ...string) {
	if p := spec.TaskTemplate.Placement; p != nil {
		p.Constraints = slices.DeleteFunc(p.Constraints, func(c string) bool { return slices.Contains(constraints, c) })
	}
}

// isStopped reports whether a takeover has stopped a service, and nobody has started it since.
func isStopped(spec *swarm.ServiceSpec) bool {
	if _, ok := readFormer(spec); !ok {
		return false
	}
	if spec.Mode.Global != nil {
		return slices.Contains(listConstraints(spec), noNode)
	}

	return countReplicas(spec) == 0
}

// stopSpec changes a spec so that it has no tasks, and reports whether it had to. In Shoal it also gives up the ports,
// which would go on taking the connections that are meant for Docker.
func stopSpec(spec *swarm.ServiceSpec, side fleet.Side) bool {
	if cluster.IsJob(spec) {
		return false
	}

	wasStopped, label := isStopped(spec), spec.Labels[cluster.LabelTakeover]
	f, _ := readFormer(spec) // somebody may have scaled a stopped service up
	removeConstraints(spec, f.Pins...)
	f.Pins = nil
	switch {
	case wasStopped:
	case spec.Mode.Global != nil:
		addConstraints(spec, noNode)
	default:
		f.Replicas = max(f.Replicas, countReplicas(spec))
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64)}
	}

	hasPorts := side == fleet.Shoal && len(listPorts(spec)) > 0
	if side == fleet.Shoal {
		takeOutOfShoal(spec, &f)
	}

	writeFormer(spec, f)
	return !wasStopped || hasPorts || spec.Labels[cluster.LabelTakeover] != label
}

func takeOutOfShoal(spec *swarm.ServiceSpec, f *former) {
	if len(listPorts(spec)) > 0 {
		f.Ports, spec.EndpointSpec.Ports = spec.EndpointSpec.Ports, nil
	}

	for key, value := range spec.Labels {
		if strings.HasPrefix(key, autoscalePrefix) || strings.HasPrefix(key, cluster.LabelPublishAddress) ||
			cluster.WithoutPorts(key) == cluster.LabelPublishFrom {
			if f.Labels == nil {
				f.Labels = map[string]string{}
			}

			f.Labels[key] = value
			delete(spec.Labels, key)
		}
	}
}

// startSpec reverses [stopSpec], and reports whether it had to. It adds the constraints pins until [settleSpec].
func startSpec(spec *swarm.ServiceSpec, pins []string) bool {
	f, _ := readFormer(spec)
	if !isStopped(spec) {
		return false
	}

	removeConstraints(spec, noNode)
	if spec.Mode.Global == nil {
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &f.Replicas}
	}
	if spec.EndpointSpec != nil && len(f.Ports) > 0 {
		spec.EndpointSpec.Ports = f.Ports
	}

	pins = slices.DeleteFunc(slices.Concat(pins, f.Pins), func(c string) bool {
		return slices.Contains(listConstraints(spec), c)
	})

	addConstraints(spec, pins...)
	maps.Copy(spec.Labels, f.Labels)
	writeFormer(spec, former{Pins: slices.Concat(f.Pins, pins)})
	return true
}

// growSpec is [startSpec] for one more of the replicas that have data on several nodes. pinsFor returns the
// constraints for a number of replicas, up to slots. Docker gives the new one the next slot, and the admitted node with
// the fewest.
func growSpec(spec *swarm.ServiceSpec, slots uint64, pinsFor func(replicas uint64) []string) {
	f, _ := readFormer(spec)
	replicas := countReplicas(spec) + 1
	removeConstraints(spec, f.Pins...)
	f.Pins = slices.DeleteFunc(pinsFor(min(replicas, slots)), func(c string) bool {
		return slices.Contains(listConstraints(spec), c)
	})
	if replicas >= min(slots, f.Replicas) {
		replicas, f.Replicas = f.Replicas, 0
	}

	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	addConstraints(spec, f.Pins...)
	writeFormer(spec, f)
}

// settleSpec removes what [startSpec] has left, and reports whether it had to. Neither side moves a task for that.
func settleSpec(spec *swarm.ServiceSpec) bool {
	f, ok := readFormer(spec)
	if ok {
		removeConstraints(spec, f.Pins...)
		delete(spec.Labels, cluster.LabelTakeover)
	}

	return ok
}

// pinTo returns the constraints on a node's key that leave only the chosen values of all.
func pinTo(key string, chosen, all []string) (constraints []string) {
	if len(chosen) == 0 {
		return nil
	}

	for _, value := range all {
		if !slices.Contains(chosen, value) {
			constraints = append(constraints, key+"!="+value)
		}
	}

	if len(chosen) == 1 && len(constraints) > 0 {
		return []string{key + "==" + chosen[0]}
	}

	slices.Sort(constraints)
	return constraints
}
