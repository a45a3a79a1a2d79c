package stack_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/engine"
)

// tagRig is a stack whose services all name the tag v:1. Its images are named by their content.
type tagRig struct {
	stackRig
	registry *mockImages
	// onManager has the manager's images, by tag and by digest.
	onManager map[string]*engine.StoredImage
	option    specOption
}

func withTag(t *testing.T, test func(*tagRig)) {
	withImages(t, func(r stackRig, images *mockImages) {
		rig := &tagRig{r, images, map[string]*engine.StoredImage{}, func(*swarm.ServiceSpec) {}}
		m, err := r.control.ActiveManager()
		if err != nil {
			t.Fatal(err)
		}

		m.DescribeImage = func(_ context.Context, _, ref string) (*engine.StoredImage, error) {
			if found := rig.onManager[ref[strings.LastIndex(ref, "@")+1:]]; found != nil {
				return found, nil
			}
			return nil, errdefs.ErrNotFound
		}
		test(rig)
	})
}

func (r *tagRig) build(content string, repositories ...string) {
	r.passAfter(time.Second)
	root := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.FromString(content), Size: 1}
	img := &engine.StoredImage{Sizes: []int64{1}, TaggedAt: r.Store.Now(), Repositories: repositories}
	img.Root, img.Manifests = root, []ocispec.Descriptor{root}
	r.onManager["v:1"], r.onManager[root.Digest.String()] = img, img
	r.passAfter(time.Second)
}

// deploy submits services as the client does, and checks that each gets the image with the content want.
func (r *tagRig) deploy(pulls bool, want string, names ...string) *shoalapi.Submitted {
	r.Helper()
	var sub shoalapi.Submission
	for _, name := range names {
		s := resolved(name, 1, labeled("com.docker.stack.image", "v:1"), r.option)
		if old := r.service("s_" + name); old != nil && !pulls {
			s.Spec.TaskTemplate.ContainerSpec.Image = cluster.ImageOf(&old.Spec)
			s.Spec.TaskTemplate.Placement = cluster.CloneSpec(&old.Spec).TaskTemplate.Placement
			s.Resolve, s.HasLiveImage = false, true
		}
		s.KeepsTag = !pulls
		sub.Services = append(sub.Services, s)
	}

	out := r.submitAll(sub)
	r.awaitLive()
	for _, name := range names {
		r.wantContent(name, want)
	}
	return out
}

// wantContent checks a service's image. "" stands for the plain tag.
func (r *tagRig) wantContent(name, want string) {
	r.Helper()
	image := cluster.ImageOf(&r.service("s_" + name).Spec)
	if want == "" && image == "v:1" {
		return
	}
	if !strings.HasSuffix(image, "@"+digest.FromString(want).String()) {
		r.Fatalf("%s has the image %s, want the one with %q", name, image, want)
	}
}

func (r *tagRig) remove(removal shoalapi.Removal, services ...string) {
	r.Helper()
	request := shoalapi.OperationRequest{Kind: cluster.OperationRemove, Services: services, Removal: removal}
	if _, err := r.stacks.Operate(r.Context(), "s", request); err != nil {
		r.Fatal(err)
	}

	for range 3 {
		r.pass()
		term, cancel := context.WithTimeout(r.Context(), time.Second)
		r.stacks.RunOperations(term, r.Store, stack.Engines{}, slog.New(slog.NewTextHandler(r.Output(), nil)))
		cancel()
	}
	r.pass()
}

func TestADeployTakesATagThatHasMovedOnTheManager(t *testing.T) {
	withTag(t, func(r *tagRig) {
		r.registry.lookupErr = errNoSuchTag
		r.build("first")
		r.deploy(false, "first", "web", "worker")
		for _, pulls := range []bool{false, true} {
			if out := r.deploy(pulls, "first", "web", "worker"); !out.IsUnchanged {
				t.Errorf("with pulls=%t, got %+v, want no change", pulls, out)
			}
		}

		r.build("second")
		r.deploy(false, "second", "web")
		r.wantContent("worker", "first")
		r.deploy(false, "second", "worker")

		r.build("third")
		r.deploy(false, "third", "web", "worker")
		if users := r.Store.Snapshot().ImageUsers()[digest.FromString("first").String()]; len(users) == 0 {
			t.Error("nothing keeps the first image for a rollback")
		}

		r.rollBackStack()
		r.awaitLive()
		r.deploy(false, "second", "web", "worker")
		r.deploy(true, "third", "web", "worker")
	})
}

func TestAnOlderTagOfTheManagerUndoesNoPull(t *testing.T) {
	withTag(t, func(r *tagRig) {
		r.registry.content = "pushed"
		r.build("built")
		r.deploy(false, "built", "db")
		r.deploy(true, "pushed", "db")
		r.deploy(false, "pushed", "db", "added")

		r.registry.lookupErr = errOutage
		r.deploy(true, "pushed", "db")

		r.registry.lookupErr = nil
		r.remove(shoalapi.Removal{Folder: &shoalapi.FolderFacts{}})
		r.deploy(false, "pushed", "db")

		// `run` pulls an image that a node lacks under its tag, and has asked for no upgrade.
		r.build("newer", "docker.io/library/v")
		r.deploy(false, "pushed", "db")
	})
}

func TestTheModeSwarmKeepsAPlainTag(t *testing.T) {
	withTag(t, func(r *tagRig) {
		r.registry.lookupErr = errNoSuchTag
		r.option = func(s *swarm.ServiceSpec) { delete(s.Labels, cluster.LabelCompatMode) }
		r.build("first")
		r.deploy(true, "", "web")
		r.build("second")
		r.deploy(false, "", "web")
	})
}

func TestWhichRemovalsKeepTheImageOfATag(t *testing.T) {
	inFolder := &shoalapi.FolderFacts{}
	for name, test := range map[string]struct {
		removal  shoalapi.Removal
		services []string
		want     string
	}{
		"down":          {shoalapi.Removal{Folder: inFolder}, nil, "old"},
		"down SERVICES": {shoalapi.Removal{OnlyServices: true}, []string{"db", "web"}, "old"},
		"stack rm":      {shoalapi.Removal{IsStackRm: true}, nil, "new"},
	} {
		t.Run(name, func(t *testing.T) {
			withTag(t, func(r *tagRig) {
				r.registry.content = "old"
				r.deploy(false, "old", "db")
				r.registry.content = "new"
				r.deploy(false, "old", "db", "web")

				r.remove(test.removal, test.services...)
				r.deploy(false, test.want, "db")
				r.deploy(true, "new", "db")
				r.deploy(false, "new", "db", "web")

				r.remove(shoalapi.Removal{IsStackRm: true})
				if left, exists := store.Get[*cluster.Stack](r.Store.Snapshot(), "s"); exists {
					t.Errorf("got the record %+v, want none", left)
				}
			})
		})
	}
}
