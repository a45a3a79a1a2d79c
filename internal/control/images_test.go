package control_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
)

// imageSwarm is [twoStacks] with a second manager, node2, and with images on both.
type imageSwarm struct {
	*twoStacks
	stored map[string]*engine.StoredImage // by node ID and reference
}

func newImageSwarm(t *testing.T) *imageSwarm {
	w := &imageSwarm{newTwoStacks(t), map[string]*engine.StoredImage{}}
	first, _ := store.Get[*cluster.Node](w.store.Snapshot(), "node1id")
	first = first.Clone().(*cluster.Node)
	first.Level = cluster.Level
	w.put(store.PutBoth(first))

	second := first.Clone().(*cluster.Node)
	second.ID, second.Description.Hostname = "node2id", "node2"
	w.put(store.Create(second))

	w.Activate(&control.Manager{
		NodeID:      "node1id",
		Store:       w.store,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "node1id" },
		DescribeImage: func(_ context.Context, node, ref string) (*engine.StoredImage, error) {
			if found := w.stored[node+" "+ref[strings.LastIndex(ref, "@")+1:]]; found != nil {
				return found, nil
			}
			return nil, errdefs.ErrNotFound
		},
	})
	return w
}

// build puts an image on a node, and returns its ID.
func (w *imageSwarm) build(node, tag, content, arch string, repositories ...string) string {
	root := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.FromString(content), Size: 1}
	manifest := root
	if arch != "" {
		manifest.Platform = &ocispec.Platform{OS: "linux", Architecture: arch}
	}

	img := &engine.StoredImage{Sizes: []int64{100}, Repositories: repositories}
	img.Root, img.Manifests = root, []ocispec.Descriptor{manifest}
	w.stored[node+" "+tag], w.stored[node+" "+root.Digest.String()] = img, img
	return root.Digest.String()
}

func withImage(ref string) string { return onContainer(fmt.Sprintf(`"Image":%q`, ref)) }

// wantTag checks the ID of the record that a reference means. "" stands for none.
func (w *imageSwarm) wantTag(ref, want string) {
	w.t.Helper()
	got := ""
	if img, ok := w.store.Snapshot().ImageByRef(ref); ok {
		got = img.ID
	}
	if got != want {
		w.t.Fatalf("%s means the record %q, want %q", ref, got, want)
	}
}

func TestAPlainTagOfTheCalledManagerIsShared(t *testing.T) {
	w := newImageSwarm(t)
	viaNode2 := control.WithCalledManager(w.root, "node2id")
	first := w.build("node2id", "app:1", "first", "amd64")
	create := func(ctx context.Context, name, image string) string {
		resp, err := w.CreateService(ctx, w.specWith(name, withImage(image)), control.UpdateOptions{})
		w.want(err, "")
		return strings.Join(resp.Warnings, "\n")
	}

	create(w.root, "shop_elsewhere", "app:1")
	create(control.WithCalledManager(w.anna, "node2id"), "shop_operated", "app:1")
	w.wantTag("app:1", "")

	const notice = "app:1 is in no registry: nodes that lack it get the one of node2."
	if got := create(viaNode2, "shop_web", "app:1"); got != notice {
		t.Errorf("got the warnings %q, want %q", got, notice)
	}
	w.wantTag("docker.io/library/app:1", first)

	second := w.build("node2id", "app:1", "second", "amd64")
	svc, _ := w.store.Snapshot().ServiceByName("shop_web")
	resp, err := w.UpdateService(viaNode2, svc.ID, svc.Version.Index, svc.Spec, control.UpdateOptions{})
	w.want(err, "")
	if got := resp.Warnings; len(got) != 2 || got[0] != notice || !strings.HasSuffix(got[1], "--force shop_web") {
		t.Errorf("after a new build, got the warnings %q", resp.Warnings)
	}
	w.wantTag("app:1", second)
	old, _ := store.Get[*cluster.Image](w.store.Snapshot(), first)
	if !slices.Equal(old.Names, []string{"swarm.alt/app"}) {
		t.Errorf("the first image is still called %v", old.Names)
	}

	w.build("node1id", "reg.test:5000/db:1", "pulled", "amd64", "reg.test/db")
	retagged := w.build("node1id", "db:1", "retagged", "amd64", "reg.test/db")
	create(w.root, "shop_pulled", "reg.test:5000/db:1")
	create(w.root, "shop_retagged", "db:1")
	w.wantTag("reg.test:5000/db:1", "")
	w.wantTag("db:1", retagged)
}

func TestATagOfTheSwarmIsPinned(t *testing.T) {
	w := newImageSwarm(t)
	const tag = "swarm.alt/app:1"
	if err := w.deploy(w.root, "shop_web", withImage(tag)); !errdefs.IsNotFound(err) {
		t.Fatalf("for an image that nobody has, got %v", err)
	}

	for _, content := range []string{"first", "second"} {
		id := w.build("node1id", tag, content, "amd64")
		w.want(w.deploy(w.root, "shop_web", withImage(tag)), "")
		svc, _ := w.store.Snapshot().ServiceByName("shop_web")
		if svc.Spec.TaskTemplate.ContainerSpec.Image != tag+"@"+id {
			t.Errorf("got the image %s, want %s@%s", svc.Spec.TaskTemplate.ContainerSpec.Image, tag, id)
		}
	}

	w.want(w.rollBack(w.root, "shop_web"), "")

	// A plan names images that it has not built.
	unbuilt := w.specWith("shop_next", withImage("swarm.alt/shop/next@"+testDigest.String()))
	fork, err := w.Fork(w.root)
	w.want(err, "")
	w.want(errorOf(fork.CreateService(w.root, unbuilt, control.UpdateOptions{})), "")
	if _, err := w.CreateService(w.root, unbuilt, control.UpdateOptions{}); !errdefs.IsNotFound(err) {
		t.Errorf("outside a dry run, got %v", err)
	}
}

func TestAddImage(t *testing.T) {
	type part = shoalapi.AddImagePart
	w := newImageSwarm(t)
	amd := part{Digest: w.build("node1id", "", "amd", "amd64"), Platform: "linux/amd64"}
	arm := part{Node: "node2id", Digest: w.build("node2id", "", "arm", "arm64")}
	files := part{Digest: w.build("node1id", "", "files", "")}
	add := func(ctx context.Context, name, source string, parts ...part) (*shoalapi.SwarmImage, error) {
		return w.AddImage(ctx, shoalapi.AddImage{Names: []string{name}, Source: source, Parts: parts})
	}

	const name = "swarm.alt/shop/web"
	for want, err := range map[string]error{
		"1 to 16 parts":                errorOf(add(w.root, name, "")),
		"invalid image name":           errorOf(add(w.root, "swarm.alt/Shop", "", amd)),
		"invalid digest":               errorOf(add(w.root, name, "", part{Digest: "abc"})),
		"No such image on node node1":  errorOf(add(w.root, name, "", part{Digest: arm.Digest})),
		"node gone not found":          errorOf(add(w.root, name, "", part{Node: "gone", Digest: arm.Digest})),
		"are for linux/amd64":          errorOf(add(w.root, name, "", amd, amd)),
		"cannot be joined":             errorOf(add(w.root, name, "", amd, files)),
		"that requires the admin role": errorOf(add(w.anna, name, "", amd)),
		"linux/amd64, not for s390x":   errorOf(add(w.root, name, "", part{Digest: amd.Digest, Platform: "s390x"})),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}

	joined, err := add(w.root, name, "one", amd, arm)
	w.want(err, "")
	if joined.Reference != name+"@"+digest.FromString(joined.Index).String() || len(joined.Platforms()) != 2 ||
		len(joined.Holders) > 0 || len(joined.Keepers) != 2 {
		t.Errorf("got the joined image %+v", joined)
	}

	again, err := add(w.root, "swarm.alt/bank/web", "two", arm, amd)
	w.want(err, "")
	if again.Reference != "swarm.alt/bank/web@"+joined.ID || !again.HasSource("one") || !again.HasSource("two") {
		t.Errorf("got for the same parts %+v", again)
	}

	anywhere, err := add(w.root, "swarm.alt/bank/files", "", files)
	w.want(err, "")
	if anywhere.ID != files.Digest || anywhere.Platforms() != nil || anywhere.Copies != 1 ||
		anywhere.WantedCopies != 2 {
		t.Errorf("got the files %+v", anywhere)
	}

	w.want(w.deploy(w.anna, "shop_web", withImage(joined.Reference)), "")
	wantAbsent(t, w.deploy(w.anna, "shop_web", withImage("swarm.alt/shop/web@"+anywhere.ID)))
	listed, err := w.SwarmImages(w.root, "shop")
	w.want(err, "")
	if len(listed) != 1 || !listed[0].Current || !listed[0].UnusedAt.IsZero() || listed[0].Users[0] != "shop_web" {
		t.Errorf("got the images of shop %+v", listed)
	}
}

func TestRemovingTheLastHolderNeedsForce(t *testing.T) {
	w := newImageSwarm(t)
	w.build("node2id", "app:1", "app", "amd64")
	w.want(w.deploy(control.WithCalledManager(w.root, "node2id"), "shop_web", withImage("app:1")), "")

	holder, _ := store.Get[*cluster.Node](w.store.Snapshot(), "node2id")
	holder = holder.Clone().(*cluster.Node)
	holder.Spec.Role, holder.Status.State = swarm.NodeRoleWorker, swarm.NodeStateDown
	w.put(store.PutBoth(holder))

	if err := w.RemoveNode(w.root, "node2", false); err == nil || !strings.Contains(err.Error(), "last copy of app:1") {
		t.Errorf("got %v, want a refusal that names the image", err)
	}
	w.want(w.RemoveNode(w.root, "node2", true), "")
}
