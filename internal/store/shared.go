package store

import (
	"sync"

	"github.com/fxamacker/cbor/v2"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Most of a task is the specification that it shares with the other tasks of its service. On the disk and on the wire each
// task has its own, so that a record is whole by itself. In memory tasks of equal specifications share one, which makes a
// large swarm a fraction of the size, and it is encoded and decoded once instead of once for each task.

// specCache has the encoded specifications of the tasks that are encoded together.
type specCache map[specKey]cbor.RawMessage

// specKey tells specifications apart by where their parts are in memory, which is stable while a memo is in use: records
// that are being encoded do not change.
type specKey struct {
	container    *swarm.ContainerSpec
	plugin       *swarm.RuntimeSpec
	attachment   *swarm.NetworkAttachmentSpec
	resources    *swarm.ResourceRequirements
	restart      *swarm.RestartPolicy
	placement    *swarm.Placement
	log          *swarm.Driver
	firstNetwork *swarm.NetworkAttachmentConfig // the first of so many
	networkCount int
	forceUpdate  uint64
	runtime      swarm.RuntimeType
}

func newSpecKey(s *swarm.TaskSpec) specKey {
	k := specKey{
		s.ContainerSpec, s.PluginSpec, s.NetworkAttachmentSpec, s.Resources, s.RestartPolicy, s.Placement, s.LogDriver,
		nil, len(s.Networks), s.ForceUpdate, s.Runtime,
	}
	if len(s.Networks) > 0 {
		k.firstNetwork = &s.Networks[0]
	}
	return k
}

// encodable is what to encode for the record.
func (cache specCache) encodable(o cluster.Object) (any, error) {
	t, ok := o.(*cluster.Task)
	if !ok {
		return o, nil
	}

	k := newSpecKey(&t.Spec)
	b, ok := cache[k]
	if !ok {
		var err error
		b, err = encMode.Marshal(t.Spec)
		if err != nil {
			return nil, err
		}

		cache[k] = b
	}

	return taskOut{t, b}, nil
}

// taskOut is a task with its specification encoded already.
type taskOut struct {
	*cluster.Task
	Spec cbor.RawMessage
}

// taskIn is a task with what it shares not decoded yet.
type taskIn struct {
	*cluster.Task
	Spec   rawView
	Labels rawView
}

// interner has what tasks share, by its encoding. It is safe for concurrent use.
type interner struct {
	mu      sync.Mutex
	limit   int // of entries in each map
	specs   map[string]*swarm.TaskSpec
	labels  map[string]map[string]string
	strings map[string]string
}

// maxInterned is how many specifications the store remembers between entries, some kilobytes each, and how many texts.
const maxInterned = 10_000

func newInterner(limit int) *interner {
	return &interner{
		limit:   limit,
		specs:   map[string]*swarm.TaskSpec{},
		labels:  map[string]map[string]string{},
		strings: map[string]string{},
	}
}

// decode reads a record of a known kind.
func (in *interner) decode(k cluster.Kind, data []byte) (cluster.Object, error) {
	if k != cluster.KindTask {
		o := cluster.New(k)
		return o, decMode.Unmarshal(data, o)
	}

	t := &cluster.Task{}
	w := taskIn{Task: t}
	if err := decMode.Unmarshal(data, &w); err != nil {
		return nil, err
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	spec, err := decodeInterned(in.specs, w.Spec, in.limit)
	if err != nil {
		return nil, err
	}

	labels, err := decodeInterned(in.labels, w.Labels, in.limit)
	if err != nil {
		return nil, err
	}

	if spec != nil {
		t.Spec = *spec
	}

	t.Labels = labels
	in.internStringsLocked(t)
	return t, nil
}

// internStrings is share for who has no lock.
func (in *interner) internStrings(t *cluster.Task) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.internStringsLocked(t)
}

// internStringsLocked makes equal texts of tasks one in memory. There are few different ones, and the garbage collector looks at each by itself.
func (in *interner) internStringsLocked(t *cluster.Task) {
	fields := [...]*string{
		&t.ServiceID, &t.ServiceName, &t.NodeID, &t.Status.Message,
		(*string)(&t.Status.State), (*string)(&t.DesiredState),
	}
	for _, s := range fields {
		known, ok := in.strings[*s]
		if !ok {
			if len(in.strings) >= in.limit {
				clear(in.strings)
			}

			in.strings[*s] = *s
			continue
		}

		*s = known
	}
}

// decodeInterned is the value of the encoding, the same one for equal encodings.
func decodeInterned[T any](known map[string]T, data []byte, limit int) (v T, err error) {
	if len(data) == 0 {
		return v, nil
	}

	v, ok := known[string(data)]
	if ok {
		return v, nil
	}
	if err := decMode.Unmarshal(data, &v); err != nil {
		return v, err
	}

	if len(known) >= limit {
		clear(known)
	}

	known[string(data)] = v
	return v, nil
}
