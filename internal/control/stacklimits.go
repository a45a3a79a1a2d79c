package control

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
)

// An operator can make a stack grow to these bounds. Every manager keeps all records in its memory, so without them a
// pipeline in a loop would leave a swarm that no manager can load.
const (
	MaxStackRecords = 2000 // services, networks, secrets and configs, with their versions
	maxStackBytes   = 128 << 20
)

// stackSize is what records take of the managers.
type stackSize struct {
	records, bytes int
	tasks          uint64
	taskBytes      uint64 // of the copies of specs that tasks carry
}

// add counts a record, which may be nil, if it is of a kind that operators create in a stack.
func (z *stackSize) add(snap *store.Snapshot, o cluster.Object) {
	var spec any
	switch o := o.(type) {
	case *cluster.Service:
		spec = &o.Spec
		z.tasks += peakTasks(o)
		z.taskBytes += measureTaskBytes(snap, o)
	case *cluster.Task:
		z.taskBytes += measureTask(o)
		return
	case *cluster.Network:
		spec = &o.Spec
	case *cluster.Config:
		spec = &o.Spec.Annotations
		z.bytes += len(o.Spec.Data)
	case *cluster.Secret:
		spec = &o.Spec.Annotations
		if secret, ok := store.Get[*cluster.SecretData](snap, o.ID); ok {
			z.bytes += len(secret.Data)
		}
	default:
		return
	}

	encoded, _ := store.Marshal(spec) // the write reports an error
	z.records++
	z.bytes += len(encoded)
}

// measureTaskBytes returns the size of the specs in all tasks that a service can come to have without another update.
func measureTaskBytes(snap *store.Snapshot, s *cluster.Service) uint64 {
	tasks := peakTasks(s)
	if s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
		tasks = uint64(snap.Count(cluster.KindNode))
	}
	if canaries, _ := cluster.CanariesOf(&s.Spec); canaries != nil {
		tasks += uint64(canaries.Tasks)
	}

	each := cluster.TaskSpecSize(&s.Spec)
	if inForce, _ := s.InForce(); inForce != s {
		each = max(each, cluster.TaskSpecSize(&inForce.Spec))
	}

	size := tasks * each
	for t := range snap.SideTasks(s.ID) {
		size += measureTask(t)
	}
	return size
}

func measureTask(t *cluster.Task) uint64 {
	return cluster.TaskSpecSize(&swarm.ServiceSpec{Annotations: t.Annotations, TaskTemplate: t.Spec})
}

func addStack[T cluster.Object](z *stackSize, snap *store.Snapshot, stack string) {
	for o := range store.List[T](snap) {
		if _, of := cluster.SubjectOf(o); of == stack {
			z.add(snap, o)
		}
	}
}

// checkStackLimits refuses an operator's change that makes a stack grow beyond a bound. snap includes the change.
func checkStackLimits(snap *store.Snapshot, e store.Event) error {
	var before, after, total stackSize
	before.add(snap, e.Old)
	after.add(snap, e.New)
	if after.bytes <= before.bytes && after.tasks <= before.tasks && after.taskBytes <= before.taskBytes {
		return nil
	}

	stack := visible.StackOf(snap, e.New)
	addStack[*cluster.Service](&total, snap, stack)
	addStack[*cluster.Network](&total, snap, stack)
	addStack[*cluster.Secret](&total, snap, stack)
	addStack[*cluster.Config](&total, snap, stack)

	maxTaskBytes := cluster.MaxTaskBytes(snap.Swarm(), store.List[*cluster.Node](snap))
	switch {
	case after.records > before.records && total.records > MaxStackRecords:
		return refusal("an operator can give stack %s %d services, networks, secrets and configs: "+
			"remove some, or ask an admin", stack, MaxStackRecords)
	case after.bytes > before.bytes && total.bytes > maxStackBytes:
		return refusal("an operator can give stack %s %d MiB of specs, secrets and configs: "+
			"remove some, or ask an admin", stack, maxStackBytes>>20)
	case after.taskBytes > before.taskBytes && total.taskBytes > maxTaskBytes:
		return refusal("the tasks of stack %s would carry %d MiB of specs, and an operator can give it %d MiB: "+
			"ask for fewer, or move long values into configs", stack, total.taskBytes>>20+1, maxTaskBytes>>20)
	case after.tasks <= before.tasks:
		return nil
	}

	spec := &e.New.(*cluster.Service).Spec
	if cluster.CheckTaskLimit(snap.Swarm(), store.List[*cluster.Node](snap), spec, total.tasks) != nil {
		return refusal("stack %s would have %d tasks, and an operator can give it only as many as one service "+
			"may have: ask for fewer, or ask an admin for 'shoal swarm update --max-replicas N'", stack, total.tasks)
	}
	return nil
}
