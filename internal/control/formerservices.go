package control

import (
	"cmp"
	"context"
	"reflect"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/doors"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/rollout"
)

// maxFormerSize bounds the bytes of the former services in a stack's record, which every move of a rollout writes.
const maxFormerSize = 64 << 10

// FormerServices returns the services of a stack as they were when they lost ports or routes.
func FormerServices(snap *store.Snapshot, name string) []cluster.FormerService {
	if stack, exists := store.Get[*cluster.Stack](snap, name); exists {
		return stack.Former
	}
	return nil
}

// ListDoors returns the public endpoints of a stack, with what it had closed before. See ADR 151.
func ListDoors(snap *store.Snapshot, stack string) *doors.Doors {
	return doors.List(nil, StackSpecs(snap, stack)).WithFormer(FormerServices(snap, stack))
}

// PlanFormerServices returns the former services that a stack is to have when its specs change. dropped names the
// services that have left its files, and isRemoval is as for [doors.Remember].
func PlanFormerServices(
	snap *store.Snapshot,
	stack string,
	before, after rollout.Specs,
	dropped []string,
	isRemoval bool,
) []cluster.FormerService {
	if stack == "" || snap.Preview(stack) != nil {
		return nil
	}

	own := rollout.Specs{}
	for name, spec := range before {
		own[name] = policy.Fill(nil, spec) // a policy gives its egress list anew
	}

	had := doors.List(nil, own).WithFormer(FormerServices(snap, stack))
	if snap.Maintenance(stack) != nil {
		had = had.InMaintenance()
	}
	former := doors.Remember(had, doors.List(nil, after).WithDropped(dropped), isRemoval)

	// Unlike a kept restriction, nobody can end one of these, so a refusal at the limit would be for good.
	size := 0
	for i := len(former) - 1; i >= 0; i-- {
		encoded, _ := store.Marshal(former[i]) // it is plain data
		size += len(encoded)
		if size > maxFormerSize {
			return append([]cluster.FormerService(nil), former[i+1:]...)
		}
	}
	return former
}

// trackDoors does for a request about a single service what a deploy does for a whole stack: it refuses an operator a
// wider bind address than the stack had, and remembers what the stack loses. tx includes the changes, of which there
// are several only if services of one stack are removed together.
func trackDoors(ctx context.Context, tx *store.Tx, changes []store.Event) error {
	e := changes[0]
	old, _ := e.Old.(*cluster.Service)
	s, _ := e.New.(*cluster.Service)
	if old != nil && s != nil && cluster.ExposureOf(&old.Spec).Digest() == cluster.ExposureOf(&s.Spec).Digest() {
		return nil
	}

	name, stackName := cluster.SubjectOf(cmp.Or(e.Old, e.New))
	if stackName == "" {
		return nil
	}

	// A new service without endpoints opens and loses none, and can only bring back a former service.
	if old == nil && !hasEndpointSettings(&s.Spec) && len(FormerServices(tx.Snapshot, stackName)) == 0 {
		return nil
	}

	before, after := StackSpecs(tx.Snapshot, stackName), StackSpecs(tx.Snapshot, stackName)
	delete(before, name)
	for _, change := range changes {
		if old, existed := change.Old.(*cluster.Service); existed {
			before[old.Spec.Name] = old.Spec
		}
	}

	if _, isFenced := fencedPerson(ctx); isFenced {
		had := doors.List(nil, before).WithFormer(FormerServices(tx.Snapshot, stackName))
		if err := roles.CheckBindAddresses(had, doors.List(nil, after)); err != nil {
			return cmp.Or(checkRole(ctx, tx.Snapshot, e), err)
		}
	}

	former := PlanFormerServices(tx.Snapshot, stackName, before, after, nil, s == nil)
	switch stack, exists := store.Get[*cluster.Stack](tx.Snapshot, stackName); {
	case reflect.DeepEqual(former, FormerServices(tx.Snapshot, stackName)):
	case exists:
		stack = stack.Clone().(*cluster.Stack)
		stack.Former = former
		tx.Write(store.PutSpec(stack))
	default:
		tx.Write(store.Create(&cluster.Stack{ID: stackName, Former: former}))
	}
	return nil
}

func hasEndpointSettings(spec *swarm.ServiceSpec) bool {
	return len(cluster.PortsOf(spec)) > 0 || len(cluster.ExposureOf(spec).Labels(cluster.AllOfAccess)) > 0
}
