package images_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/images"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

var (
	imageID  = "sha256:" + strings.Repeat("a", 64)
	imageRef = "swarm.alt/shop/web@" + imageID
)

// world is a swarm with one image, which the node "a" holds.
type world struct{ *plantest.Swarm }

// newWorld creates the nodes with these IDs. One that begins with "m" is a manager.
func newWorld(t testing.TB, nodes string) world {
	w := world{plantest.New(t)}
	for id := range strings.FieldsSeq(nodes) {
		w.Node(id, func(n *cluster.Node) {
			n.Level = cluster.Level
			if id[0] == 'm' {
				n.Spec.Role = swarm.NodeRoleManager
			}
		})
	}

	w.Put(&cluster.Claim{ID: cluster.ClaimName(cluster.KindImage, "app:1"), Owner: imageID}, &cluster.Image{
		ID:      imageID,
		Names:   []string{"app:1", "swarm.alt/shop/web"},
		Parts:   []cluster.ImagePart{{Node: "a"}},
		Keepers: []string{"a"},
		Holders: []string{"a"},
	})
	return w
}

func (w world) image() *cluster.Image { return plantest.Get[*cluster.Image](w.Swarm, imageID) }

func (w world) change(f func(*cluster.Image))               { plantest.Change(w.Swarm, imageID, f) }
func (w world) changeNode(id string, f func(*cluster.Node)) { plantest.Change(w.Swarm, id, f) }

// hold makes exactly these nodes keepers and holders.
func (w world) hold(ids ...string) {
	w.change(func(i *cluster.Image) { i.Keepers, i.Holders = ids, ids })
}

// fail adds keepers that cannot fetch the image.
func (w world) fail(ids ...string) {
	w.change(func(i *cluster.Image) {
		i.Keepers, i.Failures = slices.Sorted(slices.Values(slices.Concat(i.Keepers, ids))), map[string]string{}
		for _, id := range ids {
			i.Failures[id] = "no space left"
		}
	})
}

func (w world) takeDown(since time.Duration, ids ...string) {
	for _, id := range ids {
		w.Heard[id] = w.Now.Add(-since)
		w.changeNode(id, func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	}
}

func (w world) remove(o cluster.Object) {
	if _, err := w.Store.Update(context.Background(), func(tx *store.Tx) error {
		tx.Write(store.Delete(o))
		return nil
	}); err != nil {
		w.Fatal(err)
	}
}

func (w world) use() *cluster.Service {
	return w.Service("web", 1, func(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Image = imageRef })
}

func (w world) runOn(node string, state swarm.TaskState) {
	t := &cluster.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.NodeID, t.Status.State = "task", "web", node, state
	t.Spec.ContainerSpec = &swarm.ContainerSpec{Image: imageRef}
	w.Put(t)
}

func drain(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain }

func TestKeepers(t *testing.T) {
	for _, tt := range []struct {
		name, nodes string
		arrange     func(world)
		want        string
	}{
		{"all nodes if they are few", "a b", func(world) {}, "a b"},
		{"managers first", "a b c m1 m2", func(world) {}, "a m1 m2"},
		{"then a node that runs it", "a b c d e m1", func(w world) { w.runOn("d", swarm.TaskStateRunning) }, "a d m1"},
		{"another zone before all", "a b m1 m2", func(w world) {
			for id, zone := range map[string]string{"a": "x", "b": "y", "m1": "z", "m2": "x"} {
				w.changeNode(id, func(n *cluster.Node) {
					n.Description.Engine.Labels = map[string]string{"zone": zone}
				})
			}
		}, "a b m1"},
		{"none that is full, down or a drained worker", "a b d e m1", func(w world) {
			w.changeNode("b", func(n *cluster.Node) { n.DiskFull = 95 })
			w.takeDown(0, "d")
			w.changeNode("e", drain)
			w.changeNode("m1", drain)
		}, "a m1"},
		{"a holder stays when a manager comes", "a b c m1", func(w world) { w.hold("a", "b", "c") }, "a b c"},
		{"a holder stays when its disk fills", "a b c d", func(w world) {
			w.hold("a", "b", "c")
			w.changeNode("c", func(n *cluster.Node) { n.DiskFull = 95 })
		}, "a b c"},
		{"one that is down is waited for", "a b c d", func(w world) {
			w.hold("a", "b", "c")
			w.takeDown(9*time.Minute, "c")
		}, "a b c"},
		{"but not for ten minutes", "a b c d", func(w world) {
			w.hold("a", "b", "c")
			w.takeDown(10*time.Minute, "c")
		}, "a b c d"},
		{"nor if one copy is left", "a b c d e", func(w world) {
			w.hold("a", "b", "c")
			w.takeDown(0, "b", "c")
		}, "a b c d e"},
		{"it goes once it is replaced", "a b c d", func(w world) {
			w.hold("a", "b", "c", "d")
			w.takeDown(0, "c")
		}, "a b d"},
		{"a drained worker is replaced at once", "a b c d", func(w world) {
			w.hold("a", "b", "c")
			w.changeNode("a", drain)
		}, "a b c d"},
		{"so is a removed node", "a b c d", func(w world) {
			w.hold("a", "b", "c")
			w.remove(plantest.Get[*cluster.Node](w.Swarm, "a"))
		}, "b c d"},
		{"and one that fails to fetch, which goes on trying", "a b c d", func(w world) {
			w.hold("a", "b")
			w.fail("c")
		}, "a b c d"},
		{"until it is needless", "a b c d", func(w world) {
			w.hold("a", "b", "d")
			w.fail("c")
		}, "a b d"},
		{"when many fail, no more are asked", "a b c d e f g h i j", func(w world) {
			w.fail(strings.Fields("b c d e f g h i")...)
		}, "a b c d e f g h i"},
		{"of too many, the managers stay", "a m1 m2 m3", func(w world) { w.hold("a", "m1", "m2", "m3") }, "m1 m2 m3"},
		{"none is added without a source", "a b c", func(w world) { w.takeDown(time.Hour, "a") }, "a"},
		{"a node that was found is a source", "a b c d", func(w world) {
			w.takeDown(0, "a")
			w.change(func(i *cluster.Image) { i.Holders = []string{"a", "b"} })
		}, "a b c d"},
		{"the nodes of the parts are sources", "a b c", func(w world) {
			w.change(func(i *cluster.Image) {
				i.Parts, i.Keepers, i.Holders = []cluster.ImagePart{{Node: "a"}, {Node: "b"}}, []string{"a", "b"}, nil
			})
		}, "a b c"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t, tt.nodes)
			w.use()
			tt.arrange(w)
			w.Settle(images.Planner{})

			if got := strings.Join(w.image().Keepers, " "); got != tt.want {
				t.Errorf("got the keepers %s, want %s", got, tt.want)
			}
		})
	}
}

func TestWhyAnImageLacksCopies(t *testing.T) {
	w := newWorld(t, "a b c")
	w.use()
	want := func(want string) {
		t.Helper()
		w.Settle(images.Planner{})
		snap := w.Store.Snapshot()
		what, why := snap.ImageProblem(w.image())
		if got := fmt.Sprintf("%s: %s; stalled: %t", what, why, snap.IsStalled(w.image())); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}

	w.fail("b")
	want("has 1 of 3 copies: host-b cannot fetch it: no space left; stalled: false")
	w.changeNode("c", func(n *cluster.Node) { n.DiskFull = 95 })
	want("has 1 of 2 copies: host-b cannot fetch it: no space left; host-c has a full disk; " +
		"stalled: true")
	w.changeNode("b", func(n *cluster.Node) { n.DiskFull = 95 })
	want("has only one copy: host-b has a full disk; host-c has a full disk; stalled: true")

	w.fetchOn("b")
	want(": ; stalled: true")
	if failures := w.image().Failures; len(failures) > 0 {
		t.Errorf("got the failures %v of a holder, want none", failures)
	}
}

func TestPlansAgainWhenPatienceEnds(t *testing.T) {
	w := newWorld(t, "a b c d")
	w.use()
	w.hold("a", "b", "c")
	w.takeDown(time.Minute, "c")

	if _, _, again := w.Plan(images.Planner{}); !again.Equal(w.Now.Add(9 * time.Minute)) {
		t.Errorf("plans again after %s, want 9m", again.Sub(w.Now))
	}
}

func TestOnlyAnUnusedImageGoes(t *testing.T) {
	naming := func(change func(*swarm.ContainerSpec)) func(world) {
		return func(w world) {
			w.Service("web", 0, func(s *cluster.Service) { change(s.Spec.TaskTemplate.ContainerSpec) })
		}
	}

	for _, tt := range []struct {
		name    string
		arrange func(world)
		stays   bool
	}{
		{"nothing", func(world) {}, false},
		{"a spec", func(w world) { w.use() }, true},
		{"its tag", naming(func(c *swarm.ContainerSpec) { c.Image = "docker.io/library/app:1" }), true},
		{"another tag", naming(func(c *swarm.ContainerSpec) { c.Image = "app:2" }), false},
		{"its digest in a registry", naming(func(c *swarm.ContainerSpec) { c.Image = "app:1@" + imageID }), false},
		{"a mount", naming(func(c *swarm.ContainerSpec) {
			c.Mounts = []mount.Mount{{Type: mount.TypeImage, Source: imageRef}}
		}), true},
		{"a step", naming(func(c *swarm.ContainerSpec) {
			steps := cluster.FormatHooks([]cluster.Hook{{Command: []string{"true"}, Image: imageRef}})
			c.Labels = map[string]string{cluster.LabelPreStart: steps}
		}), true},
		{"a previous spec", func(w world) {
			w.Service("web", 0, func(s *cluster.Service) {
				s.PreviousSpec = &swarm.ServiceSpec{}
				s.PreviousSpec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: imageRef}
			})
		}, true},
		{"a revision", func(w world) {
			c := &cluster.Config{}
			c.ID, c.Spec.Labels = "revision", map[string]string{cluster.LabelKeeps: "secret," + imageID}
			w.Put(c)
		}, true},
		{"a task", func(w world) { w.runOn("a", swarm.TaskStateRunning) }, true},
		{"a task that has ended", func(w world) { w.runOn("a", swarm.TaskStateShutdown) }, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t, "a")
			tt.arrange(w)
			w.Settle(images.Planner{})

			w.Now = w.Now.Add(cluster.ImageGrace - time.Second)
			w.Settle(images.Planner{})
			w.image()

			w.Now = w.Now.Add(time.Second)
			w.Settle(images.Planner{})
			snap := w.Store.Snapshot()
			left := snap.Count(cluster.KindImage) + snap.Count(cluster.KindClaim)
			if (left == 2) != tt.stays || left == 1 {
				t.Errorf("%d of the record and its claim are left", left)
			}
		})
	}
}

func TestCopiesAreNeverGivenUpTooEarly(t *testing.T) {
	nodes := []string{"a", "b", "c", "d", "m1", "m2"}
	rapid.Check(t, func(rt *rapid.T) {
		w := newWorld(t, strings.Join(nodes, " "))
		w.use()
		for range rapid.IntRange(1, 30).Draw(rt, "steps") {
			id := rapid.SampledFrom(nodes).Draw(rt, "node")
			switch rapid.IntRange(0, 5).Draw(rt, "what") {
			case 0:
				w.takeDown(0, id)
			case 1:
				w.changeNode(id, drain)
			case 2:
				w.changeNode(id, func(n *cluster.Node) { n.DiskFull = 95 })
			case 3:
				w.changeNode(id, restore)
			case 4:
				w.Now = w.Now.Add(6 * time.Minute)
			case 5:
				w.fetchOn(id)
			}

			if err := w.planSafely(); err != nil {
				rt.Fatal(err)
			}
		}

		for _, id := range nodes {
			w.changeNode(id, restore)
		}
		w.Settle(images.Planner{})
		for _, id := range nodes {
			w.fetchOn(id)
		}
		w.Settle(images.Planner{})

		if img := w.image(); len(img.Holders) != cluster.ImageCopies || !slices.Equal(img.Keepers, img.Holders) {
			rt.Fatalf("got the keepers %v and the holders %v, want three of both", img.Keepers, img.Holders)
		}
	})
}

func restore(n *cluster.Node) {
	n.Status.State, n.Spec.Availability, n.DiskFull = swarm.NodeStateReady, swarm.NodeAvailabilityActive, 0
}

// fetchOn makes a keeper a holder.
func (w world) fetchOn(id string) {
	if img := w.image(); slices.Contains(img.Keepers, id) && !slices.Contains(img.Holders, id) {
		w.change(func(i *cluster.Image) { i.Holders = slices.Sorted(slices.Values(append(i.Holders, id))) })
	}
}

// planSafely plans once, and returns an error if that took a copy that was needed, or left something to plan.
func (w world) planSafely() error {
	before := w.image()
	w.Plan(images.Planner{})
	after := w.image()

	isDropped := func(id string) bool { return !slices.Contains(after.Keepers, id) }
	if up := w.Store.Snapshot().ReadyHolders(after); slices.ContainsFunc(before.Nodes(), isDropped) && len(up) < 3 {
		return fmt.Errorf("the keepers %v became %v, with copies up on %v only", before.Keepers, after.Keepers, up)
	}
	if why, _, _ := w.Plan(images.Planner{}); len(why) > 0 {
		return fmt.Errorf("a second plan has %q", why)
	}
	return nil
}

func TestOnlyTheUsersOfImagesCauseAPlan(t *testing.T) {
	w := newWorld(t, "a")
	user, other := w.use(), w.Service("other", 1)
	former := cluster.ShallowCopy(other)
	former.PreviousSpec = &user.Spec
	revision := &cluster.Config{}
	revision.Spec.Labels = map[string]string{cluster.LabelKeeps: imageID}

	for o, want := range map[cluster.Object]int{user: 1, former: 1, revision: 1, other: 0, &cluster.Config{}: 0} {
		for _, e := range []store.Event{{Kind: o.Kind(), New: o}, {Kind: o.Kind(), Old: o}} {
			if got := (images.Planner{}).Keys(w.Store.Snapshot(), e); len(got) != want {
				t.Errorf("%+v: got the keys %v, want %d", o, got, want)
			}
		}
	}
}
