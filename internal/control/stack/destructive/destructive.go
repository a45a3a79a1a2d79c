// Package destructive finds the destructive changes in a deploy or an update: those that take something away from a
// stack, such as a volume with its data, a route or a database's password. It is pure.
//
// A [Stack] has data, routes, inputs, secrets and an origin. [Compare] lists what it has before a change and lacks
// afterwards. Each [Change] has a code, which package check judges.
//
// Package stack checks deploys and rollbacks with it, and package control the requests for a single service or secret.
package destructive

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// maxNames is how many names one sentence lists.
const maxNames = 5

// HiddenService stands for a service whose name the user may not learn.
const HiddenService = "a service of another stack"

// Stack is a stack before or after a change.
type Stack struct {
	// Specs holds its services by name.
	Specs map[string]swarm.ServiceSpec
	// Leftovers names those that are not part of the deploy, and keep running.
	Leftovers []string
	// Declared names those of them that are still in the files, so that no new service is one under another name.
	Declared []string
	// Inputs is nil if they are unknown.
	Inputs *cluster.Inputs
	// MayLackMounts means that its specs have placeholders for some mounts. It matters only after a change.
	MayLackMounts bool
	// IsFromGit means that its env files are those of a commit, and not of somebody's folder.
	IsFromGit bool
	// Secrets holds the values of its services' secrets by ID. A secret that is absent is not compared.
	Secrets map[string][]byte
	// Stored holds its stored variables. A changed password that is not among them only gets a warning.
	Stored []cluster.Variable
	// Checkpointed names the volumes that have checkpoints, in order. Only those before a change matter.
	Checkpointed []string
	// Volumes lists its volumes, which outlast their services. Only those before a change matter.
	Volumes []*cluster.Volume
	// Neighbors lists the swarm's other services. Only those after a change matter.
	Neighbors []Neighbor
}

// Neighbor is a service outside the stack.
type Neighbor struct {
	Spec *swarm.ServiceSpec
	// IsProtected means that its stack is protected, and IsHidden that the user may not learn its name.
	IsProtected, IsHidden bool
}

// inventory is what a stack has: its data, routes, inputs, secrets and origin.
type inventory struct {
	Stack
	services []*service // sorted by name
	// neighbors is derived on demand, because only a new route or volume can collide with them.
	neighbors func() []*service
}

// service is one service's part of an [inventory].
type service struct {
	spec *swarm.ServiceSpec
	// name is how messages refer to it.
	name                    string
	isLeftover, isProtected bool

	data    map[string]storage // by path
	secrets map[string]secret  // by the file or variable that holds it
	routes  []exposure.Route
}

// Change is one destructive change, with the advice on how to avoid it.
type Change struct {
	Code shoalapi.FindingCode
	// Kind is the value of --allow that passes it, or "" if none does.
	Kind         string
	Text, Advice string
	// Action is the request that the Advice names, if it names one. Target, which may be "", is its object.
	Action shoalapi.RemedyAction
	Target string
}

// Judge returns the destructive changes as findings, with their severities for a caller.
func Judge(caller check.Caller, found []Change) (judged []shoalapi.PlanFinding) {
	for _, l := range found {
		remedy := shoalapi.Remedy{Text: l.Advice, Allow: l.Kind, Action: l.Action}
		if l.Target != "" {
			remedy.Targets = []string{l.Target}
		}
		judged = append(judged, caller.Judge(shoalapi.PlanFinding{Code: l.Code, Text: l.Text, Remedy: remedy}))
	}
	return judged
}

// chooseCode returns the code of a change that harms another stack.
func chooseCode(usual shoalapi.FindingCode, isProtected bool) shoalapi.FindingCode {
	if isProtected {
		return check.HarmsProtected
	}
	return usual
}

// newInventory returns what a stack has. The result refers to the specs, which must not change while it is in use.
func newInventory(stack Stack) *inventory {
	has := &inventory{Stack: stack}

	routes := map[string][]exposure.Route{}
	for _, r := range exposure.ListRoutes(slices.Collect(maps.Values(stack.Specs))...) {
		routes[r.Service] = append(routes[r.Service], r)
	}
	for _, name := range sortedKeys(stack.Specs) {
		spec := new(stack.Specs[name])
		has.services = append(has.services, &service{
			spec:       spec,
			name:       name,
			isLeftover: slices.Contains(stack.Leftovers, name),
			data:       deriveData(spec),
			secrets:    deriveSecrets(spec, stack.Secrets),
			routes:     routes[name],
		})
	}

	has.neighbors = sync.OnceValue(func() (all []*service) {
		for _, n := range stack.Neighbors {
			s := &service{
				spec:        n.Spec,
				name:        n.describe(),
				isProtected: n.IsProtected,
				data:        deriveData(n.Spec),
				routes:      exposure.ListRoutes(*n.Spec),
			}
			all = append(all, s)
		}
		return all
	})
	return has
}

// Compare returns what a stack loses by a change, and what it takes from its neighbors. Likely causes come before their
// effects: a missing .env before the route that it has named.
func Compare(old, changed Stack) []Change {
	before, after := newInventory(old), newInventory(changed)
	return slices.Concat(
		compareOrigins(before.Inputs, after.Inputs),
		compareInputs(before, after),
		findEmptiedValues(before, after),
		compareData(before, after),
		findAddedUnderNewRules(before, after),
		findAbandonedFolders(before, after),
		findSecondWriters(before, after),
		findDeletedCheckpoints(before, after),
		compareCredentials(before, after),
		compareRoutes(before, after),
		findSharedRoutes(before, after),
		findUnhidden(before, after),
	)
}

func (n Neighbor) describe() string {
	switch {
	case n.IsHidden:
		return HiddenService
	case n.IsProtected:
		return n.Spec.Name + " of the protected stack " + n.Spec.Labels[cluster.LabelStack]
	}
	return n.Spec.Name
}

// find returns the service with that name, or nil.
func (v *inventory) find(name string) *service {
	i, ok := slices.BinarySearchFunc(v.services, name, func(s *service, name string) int {
		return strings.Compare(s.name, name)
	})
	if !ok {
		return nil
	}
	return v.services[i]
}

// findSuccessors returns the services that take the place of old: itself, or, if it has left the files, the new
// services that may be it under another name.
func findSuccessors(old *service, before, after *inventory) []*service {
	if same := after.find(old.name); same != nil && (!same.isLeftover || slices.Contains(after.Declared, old.name)) {
		return []*service{same}
	}

	return slices.DeleteFunc(slices.Clone(after.services), func(s *service) bool {
		return before.find(s.name) != nil || !mayRunSameProgram(old.spec, s.spec)
	})
}

// shortName returns the service's name in its Compose file.
func (s *service) shortName() string {
	return strings.TrimPrefix(s.spec.Name, s.spec.Labels[cluster.LabelStack]+"_")
}

func containerOf(spec *swarm.ServiceSpec) *swarm.ContainerSpec {
	return cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
