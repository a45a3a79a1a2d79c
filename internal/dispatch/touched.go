package dispatch

import (
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// touched are the networks that events may have changed: what a manager derives from a change grows with what is on these, not
// with the swarm.
type touched struct {
	all      bool
	networks map[string]bool // by ID
}

func touchedBy(events []store.Event) touched {
	t := touched{networks: map[string]bool{}}
	for _, e := range events {
		t.add(e)
	}
	return t
}

func (t *touched) none() bool { return !t.all && len(t.networks) == 0 }

func (t *touched) has(id string) bool { return t.all || t.networks[id] }

// of are those of the networks that changed.
func (t *touched) of(networks iter.Seq[*cluster.Network]) iter.Seq[*cluster.Network] {
	return func(yield func(*cluster.Network) bool) {
		for n := range networks {
			if t.has(n.ID) && !yield(n) {
				return
			}
		}
	}
}

func (t *touched) add(e store.Event) {
	switch e.Kind {
	case cluster.KindNetwork:
		t.networks[e.ID] = true
	case cluster.KindService:
		for _, o := range []cluster.Object{e.Old, e.New} {
			if s, ok := o.(*cluster.Service); ok {
				t.service(s)
			}
		}
	case cluster.KindNode:
		a, okA := e.Old.(*cluster.Node)
		b, okB := e.New.(*cluster.Node)
		t.all = t.all || !okA || !okB ||
			a.Version != b.Version || a.Status != b.Status ||
			a.Encryption != b.Encryption || !slices.Equal(a.Addrs, b.Addrs)
	case cluster.KindTask:
		a, okA := e.Old.(*cluster.Task)
		b, okB := e.New.(*cluster.Task)
		if okA && okB && a.Version == b.Version && a.Status.State == b.Status.State {
			return
		}

		for _, k := range []*cluster.Task{a, b} {
			if k != nil {
				for _, n := range k.NetworksAttachments {
					t.networks[n.Network.ID] = true
				}
			}
		}
	}
}

func (t *touched) service(s *cluster.Service) {
	for _, v := range s.Endpoint.VirtualIPs {
		t.networks[v.NetworkID] = true
	}

	for _, n := range s.Spec.TaskTemplate.Networks {
		t.networks[n.Target] = true
	}

	if len(s.Endpoint.Ports) > 0 {
		t.networks[meshNetwork] = true
	}
}

// meshNetwork stands for the routing mesh, which is derived anew with every change of a network.
const meshNetwork = ""
