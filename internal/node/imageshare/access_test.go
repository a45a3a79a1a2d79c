package imageshare

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	appDigest   = "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	otherDigest = "sha256:bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
	pinnedApp   = "docker.io/corp/app@" + appDigest
	swarmApp    = "swarm.alt/app@" + appDigest
)

// records is a swarm with the manager m and the workers a to f.
type records struct {
	*store.Store
	t *testing.T
}

func newRecords(t *testing.T) records {
	r := records{store.New(), t}
	store.NewLocal(r.Store)
	r.create(&cluster.Swarm{Level: cluster.Level})
	for _, id := range strings.Split("mabcdef", "") {
		n := &cluster.Node{Level: cluster.Level}
		n.ID, n.Description.Hostname, n.Status.Addr = id, id, id
		n.Spec.Role, n.Status.State = swarm.NodeRoleWorker, swarm.NodeStateReady
		if id == "m" {
			n.Spec.Role = swarm.NodeRoleManager
		}

		r.create(n)
	}

	return r
}

func (r records) update(f func(*store.Tx)) {
	_, err := r.Update(r.t.Context(), func(tx *store.Tx) error { f(tx); return nil })
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r records) create(o cluster.Object) { r.update(func(tx *store.Tx) { tx.Write(store.Create(o)) }) }

func change[T cluster.Object](r records, id string, edit func(T)) {
	r.update(func(tx *store.Tx) {
		old, _ := store.Get[T](tx.Snapshot, id)
		changed := old.Clone().(T)
		edit(changed)
		tx.Write(store.PutBoth(changed))
	})
}

func (r records) node(id string) *cluster.Node {
	n, _ := store.Get[*cluster.Node](r.Snapshot(), id)
	return n
}

// addService adds a service, with the task SERVICE.NODE on each node.
func (r records) addService(id, image string, nodes ...string) {
	svc := &cluster.Service{}
	svc.ID, svc.Spec.Name = id, id
	svc.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image}
	r.create(svc)

	for _, node := range nodes {
		t := &cluster.Task{}
		t.ID, t.ServiceID, t.NodeID, t.Spec = id+"."+node, id, node, svc.Spec.TaskTemplate
		t.Status.State = swarm.TaskStatePreparing
		r.create(t)
	}
}

// addImage adds the record of swarmApp, which is also the plain tag app:1.
func (r records) addImage(holders ...string) {
	root := cluster.ImageBlob{Digest: appDigest}
	r.create(&cluster.Image{
		ID:      appDigest,
		Root:    root,
		Parts:   []cluster.ImagePart{{ImageBlob: root}},
		Keepers: holders,
		Holders: holders,
	})
	r.create(&cluster.Claim{ID: cluster.ClaimName(cluster.KindImage, "app:1"), Owner: appDigest})
}

func (r records) prove(node, service, ref string, d digest.Digest) map[string]string {
	r.update(func(tx *store.Tx) { recordProof(tx, r.node(node), proofRequest{ref, service, d}) })
	svc, _ := store.Get[*cluster.Service](r.Snapshot(), service)
	return svc.Pulled
}

func (r records) want(what string, allowed bool, node string, req sourcesRequest) {
	r.t.Helper()
	if _, err := checkWish(r.Snapshot(), r.node(node), req); (err == nil) != allowed {
		r.t.Errorf("%s: got %v, want allowed=%t", what, err, allowed)
	}
}

func (r records) stopSharing() {
	change(r, cluster.SingletonID, func(s *cluster.Swarm) {
		s.Spec.Labels = map[string]string{cluster.LabelShareImages: "false"}
	})
}

func TestNoGrantWithoutAProof(t *testing.T) {
	r := newRecords(t)
	r.addService("login", "corp/app:1@"+appDigest, "a", "b")
	r.addService("none", "corp/app:1@"+appDigest, "c", "m")
	asLogin := sourcesRequest{Ref: pinnedApp, Service: "login"}
	asNone := sourcesRequest{Ref: pinnedApp, Service: "none"}

	r.want("before any proof", false, "a", asLogin)
	r.want("a fresh proof", true, "a", sourcesRequest{Ref: pinnedApp, Service: "login", Proved: true})
	refs := []string{"docker.io/corp/app@" + otherDigest, "docker.io/corp/db@" + appDigest, "corp/app", ""}
	for _, ref := range refs {
		r.want("a fresh proof of "+ref, false, "a", sourcesRequest{Ref: ref, Service: "login", Proved: true})
	}

	r.prove("c", "login", pinnedApp, appDigest)
	r.want("the proof of a node without a task", false, "b", asLogin)

	r.prove("a", "login", pinnedApp, appDigest)
	r.want("another node of the service", true, "b", asLogin)
	r.want("another service", false, "c", asNone)
	r.want("another service on a manager", false, "m", asNone)
	r.want("the name of a service that runs elsewhere", false, "c", asLogin)

	change(r, "login.b", func(t *cluster.Task) { t.Status.State = swarm.TaskStateFailed })
	r.want("a task that has ended", false, "b", asLogin)

	r.stopSharing()
	r.want("--share-images=false", false, "a", asLogin)
}

func TestOnlyAManagerSaysWhatATagMeans(t *testing.T) {
	r := newRecords(t)
	r.addService("web", "corp/app:1", "a", "m")

	if got := r.prove("a", "web", "docker.io/corp/app:1", otherDigest); len(got) > 0 {
		t.Errorf("a worker has written %v", got)
	}
	if got := r.prove("m", "web", "docker.io/corp/app:2", otherDigest); len(got) > 0 {
		t.Errorf("the proof of another tag has written %v", got)
	}

	r.prove("m", "web", "docker.io/corp/app:1", appDigest)
	if img, err := findImage(r.Snapshot(), r.node("a"), "corp/app:1", "web"); err != nil || img.Ref != pinnedApp {
		t.Errorf("got %s and %v, want %s", img.Ref, err, pinnedApp)
	}

	index := r.Index()
	r.prove("m", "web", "docker.io/corp/app:1", appDigest)
	if r.Index() != index {
		t.Error("the same proof was written again")
	}
}

func TestProofsGoWithTheirSpecs(t *testing.T) {
	r := newRecords(t)
	r.addService("web", "corp/app:1", "m")
	r.prove("m", "web", "corp/app:1", appDigest)

	change(r, "web", func(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Image = "corp/app:2" })
	change(r, "web.m", func(t *cluster.Task) { t.Spec.ContainerSpec.Image = "corp/app:2" })
	got := fmt.Sprint(r.prove("m", "web", "corp/app:2", otherDigest))
	if want := "map[corp/app:2:" + otherDigest + "]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestWhoGetsTheSwarmsImages(t *testing.T) {
	r := newRecords(t)
	r.addImage("a")
	r.addService("pinned", swarmApp, "b")
	r.addService("plain", "app:1", "c")
	r.addService("mounts", "nginx", "d")
	r.addService("other", "swarm.alt/app@"+otherDigest, "e")
	change(r, "mounts.d", func(t *cluster.Task) {
		t.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeImage, Source: swarmApp}}
	})

	for _, allowed := range []string{"mabcd", "mabd"} {
		for _, node := range strings.Split("mabcdef", "") {
			r.want(node+" of "+allowed, strings.Contains(allowed, node), node, sourcesRequest{Ref: swarmApp})
		}
		r.stopSharing()
	}
}

func TestTheTargetOfAMoveGetsTheImageInForce(t *testing.T) {
	r := newRecords(t)
	r.addImage("a")
	r.addService("db", swarmApp, "a")
	r.create(&cluster.Volume{ID: "v", Name: "data", Home: "a", Moving: &cluster.VolumeMove{To: "b"}})
	change(r, "db.a", func(t *cluster.Task) {
		t.DesiredState = swarm.TaskStateRunning
		t.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data"}}
	})
	r.want("the target", true, "b", sourcesRequest{Ref: swarmApp})

	change(r, "db", func(s *cluster.Service) {
		s.HookWait, s.PreviousSpec = &cluster.HookWait{Failed: true}, new(s.Spec)
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "db:2"}
	})
	r.want("the target, while the service is held", true, "b", sourcesRequest{Ref: swarmApp})
}

// A worker may ask for any digest of its task's repository.
func TestTheLeadersLinesAreBounded(t *testing.T) {
	l := NewLeader(nil, nil)
	for i := range maxLines + 10 {
		l.withLine(fmt.Sprint("app@", i), func(*line) {})
	}
	if len(l.lines) != maxLines {
		t.Errorf("got %d lines, want %d", len(l.lines), maxLines)
	}
}
