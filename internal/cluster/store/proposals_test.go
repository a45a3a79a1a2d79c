package store_test

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// replicatingProposer applies each entry to the leader's store, and a copy that must be decoded to the follower's.
type replicatingProposer struct{ leader, follower *store.Store }

func (p *replicatingProposer) Propose(_ context.Context, entry []byte) (*store.Result, error) {
	index := p.leader.Index() + 1
	read := p.follower.Apply(index, bytes.Clone(entry))
	r := p.leader.Apply(index, entry)
	if !reflect.DeepEqual(read, r) {
		return nil, fmt.Errorf("the leader says %+v, another manager %+v", r, read)
	}
	return r, nil
}

func persisted(t rapid.TB, s *store.Store) []byte {
	var b bytes.Buffer
	if err := s.Snapshot().Persist(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// The replicas stay equal even if the caller modifies its records after proposing them.
func TestLeaderAppliesWhatFollowersDecode(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		p := &replicatingProposer{store.New(), store.New()}
		p.leader.SetProposer(p)
		text := rapid.SampledFrom([]string{"", "a", "b"})
		at := rapid.Custom(func(t *rapid.T) time.Time {
			if rapid.Bool().Draw(t, "no time") {
				return time.Time{}
			}

			instant := time.Unix(rapid.Int64Range(0, 2e9).Draw(t, "s"), rapid.Int64Range(0, 999_999_999).Draw(t, "ns"))
			return instant.In(time.FixedZone("", rapid.IntRange(-12, 12).Draw(t, "zone")*3600))
		})

		fill := func(o cluster.Object) {
			switch o := o.(type) {
			case *cluster.Task:
				o.ServiceID = text.Draw(rt, "service")
				o.NodeID = text.Draw(rt, "node")
				o.Slot = rapid.IntRange(0, 2).Draw(rt, "slot")
				o.Status.Err = text.Draw(rt, "err")
				o.Status.State = rapid.SampledFrom(states).Draw(rt, "state")
				o.Status.Timestamp = at.Draw(rt, "at")
				o.RunningAt = at.Draw(rt, "running at")
				o.DesiredState = rapid.SampledFrom(desired).Draw(rt, "desired")
				if rapid.Bool().Draw(rt, "more") {
					o.Labels = map[string]string{"k": text.Draw(rt, "label")}
					o.Spec.ContainerSpec = &swarm.ContainerSpec{
						Image: text.Draw(rt, "image"),
						Env:   []string{text.Draw(rt, "env")},
					}
					o.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: text.Draw(rt, "container")}
					o.Status.PortStatus.Ports = []swarm.PortConfig{}
					o.NetworksAttachments = []swarm.NetworkAttachment{{
						Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.0.5/24")},
					}}
					o.HostPorts = []swarm.PortConfig{}
					o.JobIteration = &swarm.Version{Index: 3}
				}
			case *cluster.Claim:
				o.Owner, o.OwnerName = text.Draw(rt, "owner"), text.Draw(rt, "name")
			case *cluster.Service:
				o.Spec.Name, o.Spec.Labels = text.Draw(rt,
					"service name"), map[string]string{"k": text.Draw(rt, "label")}
				o.UpdateStatus = &swarm.UpdateStatus{Message: text.Draw(rt, "message")}
			}
		}

		stored := map[cluster.Kind]map[string]cluster.Object{}
		for range rapid.IntRange(1, 10).Draw(rt, "entries") {
			var groups []store.Group
			for range rapid.IntRange(0, 4).Draw(rt, "groups") {
				kind := rapid.SampledFrom([]cluster.Kind{cluster.KindTask, cluster.KindTask,
					cluster.KindClaim, cluster.KindService}).Draw(rt, "kind")
				id := rapid.SampledFrom([]string{"1", "2", "3"}).Draw(rt, "id")
				o := stored[kind][id]
				if o == nil {
					o = cluster.New(kind)
					reflect.ValueOf(o).Elem().FieldByName("ID").SetString(id)
				} else {
					o = cluster.ShallowCopy(o)
				}

				fill(o)
				c := store.PutBoth(o)
				if c.Expect != 0 {
					c = rapid.SampledFrom([]store.Change{c, store.PutSpec(o), store.PutState(o),
						store.Delete(o)}).Draw(rt, "change")
				}

				groups = append(groups, store.Group{Changes: []store.Change{c}})
			}

			if _, _, err := p.leader.Propose(t.Context(), groups); err != nil {
				rt.Fatal(err)
			}

			for _, g := range groups { // the caller still owns the records
				if o := g.Changes[0].Value; o != nil {
					fill(o)
					o.GetMeta().Version.Index = 99
				}
			}

			if !bytes.Equal(persisted(rt, p.leader), persisted(rt, p.follower)) {
				rt.Fatal("the leader's records differ from the followers'")
			}

			stored = map[cluster.Kind]map[string]cluster.Object{
				cluster.KindTask:    {},
				cluster.KindClaim:   {},
				cluster.KindService: {},
			}
			snap := p.follower.Snapshot()
			for o := range store.List[*cluster.Task](snap) {
				stored[o.Kind()][o.ID] = o
			}

			for o := range store.List[*cluster.Claim](snap) {
				stored[o.Kind()][o.ID] = o
			}

			for o := range store.List[*cluster.Service](snap) {
				stored[o.Kind()][o.ID] = o
			}
		}
	})
}

func TestUndecodableEntryIsNotProposed(t *testing.T) {
	late := &cluster.Task{}
	late.ID = "a"
	late.Status.Timestamp = time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC)

	s := newStore(t)
	for name, c := range map[string]store.Change{
		"a year of five digits":    store.Create(late),
		"a text that is not UTF-8": store.Create(&cluster.Claim{ID: "a", Owner: "\xff"}),
		"a long one": store.Create(&cluster.Claim{
			ID:    "a",
			Owner: strings.Repeat("ä", 70_000) + "\xc3",
		}),
		"one of another kind": store.Create(&cluster.SecretData{ID: "a\xff"}),
		"no ID":               store.Create(&cluster.Claim{}),
		"another ID": {
			Kind:  cluster.KindClaim,
			ID:    "b",
			Parts: store.PartSpec,
			Value: &cluster.Claim{ID: "a"},
		},
		"a deletion of what was not there": store.Delete(&cluster.Claim{ID: "a"}),
	} {
		if _, errs, err := s.Propose(t.Context(), []store.Group{{Changes: []store.Change{c}}}); err == nil {
			t.Errorf("%s: it was proposed: %v", name, errs)
		}
	}

	if s.Index() != 0 {
		t.Errorf("%d entries were proposed", s.Index())
	}

	for _, n := range []int{0, 23, 24, 255, 256, 65_535, 65_536} {
		id := fmt.Sprint(n)
		change := store.Create(&cluster.SecretData{ID: id, Data: bytes.Repeat([]byte{0xff}, n)})
		_, errs, err := s.Propose(t.Context(), []store.Group{{Changes: []store.Change{change}}})
		if err != nil || errs[0] != nil {
			t.Errorf("%d bytes: %v %v", n, err, errs)
		}
	}
}
