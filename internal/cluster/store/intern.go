package store

import (
	"sync"

	"github.com/fxamacker/cbor/v2"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Most of a task is its spec, which is the same for the other tasks of its service. On disk and on the wire each task
// carries a copy, so that records are self-contained. In memory, tasks with equal specs share one. That shrinks a
// large swarm to a fraction of its size, and each spec is encoded and decoded only once.

// specCache holds the encoded specs of the tasks in one entry or snapshot.
type specCache map[specKey]cbor.RawMessage

// specKey identifies a spec by the addresses of its parts. That is safe for the lifetime of a specCache, because
// records do not change while they are being encoded.
type specKey struct {
	container    *swarm.ContainerSpec
	plugin       *swarm.RuntimeSpec
	attachment   *swarm.NetworkAttachmentSpec
	resources    *swarm.ResourceRequirements
	restart      *swarm.RestartPolicy
	placement    *swarm.Placement
	log          *swarm.Driver
	firstNetwork *swarm.NetworkAttachmentConfig
	networkCount int
	forceUpdate  uint64
	runtime      swarm.RuntimeType
}

func newSpecKey(s *swarm.TaskSpec) specKey {
	k := specKey{
		container:    s.ContainerSpec,
		plugin:       s.PluginSpec,
		attachment:   s.NetworkAttachmentSpec,
		resources:    s.Resources,
		restart:      s.RestartPolicy,
		placement:    s.Placement,
		log:          s.LogDriver,
		networkCount: len(s.Networks),
		forceUpdate:  s.ForceUpdate,
		runtime:      s.Runtime,
	}
	if len(s.Networks) > 0 {
		k.firstNetwork = &s.Networks[0]
	}
	return k
}

// encodable returns the value to encode for o: for a task, a wrapper with the cached spec, otherwise o itself.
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

// taskOut is a task whose spec is already encoded.
type taskOut struct {
	*cluster.Task
	Spec cbor.RawMessage
}

// taskIn is a task whose shared fields are not yet decoded.
type taskIn struct {
	*cluster.Task
	Spec   rawView
	Labels rawView
}

// decodeUndated decodes a task without the time of its status. A leader of 0.1.0 has stored any time that a node
// reports, even one after the year 9999, which cannot be read back.
func (w *taskIn) decodeUndated(data []byte) error {
	var undated struct {
		*cluster.Task
		Spec, Labels rawView
		Status       struct {
			swarm.TaskStatus
			Ignored rawView `json:"Timestamp"`
		}
	}
	undated.Task = w.Task
	err := decMode.Unmarshal(data, &undated)

	w.Spec = undated.Spec
	w.Labels = undated.Labels
	w.Status = undated.Status.TaskStatus
	return err
}

// interner deduplicates the values that tasks share, keyed by their encoding. It is safe for concurrent use.
type interner struct {
	mu      sync.Mutex
	limit   int // a map is cleared when it has this many entries
	specs   map[string]*swarm.TaskSpec
	labels  map[string]map[string]string
	strings map[string]string
}

// maxInterned limits each map of a store's interner. A spec takes a few kilobytes.
const maxInterned = 10_000

func newInterner(limit int) *interner {
	return &interner{
		limit:   limit,
		specs:   map[string]*swarm.TaskSpec{},
		labels:  map[string]map[string]string{},
		strings: map[string]string{},
	}
}

// decode decodes a record. k must be a known kind.
func (in *interner) decode(k cluster.Kind, data []byte) (cluster.Object, error) {
	if k != cluster.KindTask {
		o := cluster.New(k)
		return o, decMode.Unmarshal(data, o)
	}

	t := &cluster.Task{}
	w := taskIn{Task: t}
	if err := decMode.Unmarshal(data, &w); err != nil && w.decodeUndated(data) != nil {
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

// internStrings makes the task's common strings share memory with those of other tasks. There are few distinct
// values, and every copy is extra work for the garbage collector.
func (in *interner) internStrings(t *cluster.Task) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.internStringsLocked(t)
}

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

// decodeInterned decodes data, or returns the value already decoded from equal bytes.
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
