package keeper

import (
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine/volume"
)

// asideIndex finds a volume's data of earlier epochs without a look at the node's other volumes. Only the keeper puts
// data aside, and it does so through the index. It is safe for concurrent use.
type asideIndex struct {
	store *volume.Store

	mu    sync.Mutex
	names map[string][]string // by volume ID, sorted; some may have been removed since
}

func newAsideIndex(store *volume.Store) *asideIndex {
	x := &asideIndex{store: store, names: map[string][]string{}}
	for _, v := range store.Stamped() {
		if v.Aside() {
			x.names[v.ID] = append(x.names[v.ID], v.Name)
		}
	}

	return x
}

// put is [volume.Store.PutAside].
func (x *asideIndex) put(v volume.Info, handedOver time.Time) (string, error) {
	name, err := x.store.PutAside(v, handedOver)
	x.add(v, name)
	return name, err
}

// install is [volume.Store.InstallAside].
func (x *asideIndex) install(dir string, v volume.Info) (string, error) {
	name, err := x.store.InstallAside(dir, v)
	x.add(v, name)
	return name, err
}

func (x *asideIndex) add(v volume.Info, name string) {
	x.mu.Lock()
	defer x.mu.Unlock()

	if i, known := slices.BinarySearch(x.names[v.ID], name); name != "" && !known {
		x.names[v.ID] = slices.Insert(x.names[v.ID], i, name)
	}
}

// list returns the data that was put aside of the volume with that ID.
func (x *asideIndex) list(id string) (all []volume.Info) {
	x.mu.Lock()
	defer x.mu.Unlock()

	var names []string
	for _, name := range x.names[id] {
		if v, err := x.store.Describe(name); !errdefs.IsNotFound(err) && v.ID == id {
			all, names = append(all, v), append(names, name)
		}
	}

	x.names[id] = names
	if names == nil {
		delete(x.names, id)
	}

	return all
}
