package stack_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link/protocol"
)

var (
	errNoSuchTag = errdefs.ErrNotFound.WithMessage("manifest unknown")
	errOutage    = errdefs.ErrUnavailable.WithMessage("503 Service Unavailable")
)

// mockImages is a registry, and the image stores of the nodes.
type mockImages struct {
	control.Registries
	architecture                   string
	volumes                        []string
	lookupErr, volumesErr, pullErr error
	// content is that of every tag. Without it, each tag has its own.
	content string
	// holders have every image, and the pulls of slowNode never end.
	holders  []string
	slowNode string

	mu    sync.Mutex
	pulls int
	last  protocol.Image
}

func (m *mockImages) Distribution(_ context.Context, ref string, _ *registry.AuthConfig) (
	*registry.DistributionInspect,
	error,
) {
	return &registry.DistributionInspect{
		Descriptor: ocispec.Descriptor{Digest: digest.FromString(cmp.Or(m.content, cluster.ImageName(ref)))},
		Platforms:  []ocispec.Platform{{OS: "linux", Architecture: m.architecture}},
	}, m.lookupErr
}

func (m *mockImages) DeclaredVolumes(context.Context, string, *registry.AuthConfig) ([]string, error) {
	return m.volumes, errors.Join(m.lookupErr, m.volumesErr)
}

func (m *mockImages) describe(_ context.Context, node, _ string) (*engine.StoredImage, error) {
	if !slices.Contains(m.holders, node) {
		return nil, errdefs.ErrNotFound
	}

	content := engine.ImageContent{Manifests: make([]ocispec.Descriptor, 1)}
	return &engine.StoredImage{ImageContent: content, Sizes: []int64{1}, Volumes: m.volumes}, nil
}

func (m *mockImages) pull(ctx context.Context, node string, image protocol.Image) (control.PullResult, error) {
	m.mu.Lock()
	m.pulls++
	m.last = image
	m.mu.Unlock()

	switch {
	case node == m.slowNode:
		<-ctx.Done()
		return control.PullResult{}, ctx.Err()
	case m.pullErr != nil && !slices.Contains(m.holders, node):
		return control.PullResult{Failure: m.pullErr.Error(), IsAbsent: errdefs.IsNotFound(m.pullErr)}, nil
	}
	return control.PullResult{}, nil
}

func withImages(t *testing.T, test func(stackRig, *mockImages)) {
	synctest.Test(t, func(t *testing.T) {
		images, r := &mockImages{architecture: "amd64"}, &releases{}
		r.control, r.Workers = controltest.NewWorkers(t, images)
		for _, id := range []string{"node1id", "a", "b"} {
			plantest.Change(r.Swarm, id, func(n *cluster.Node) {
				n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
			})
		}

		m, err := r.control.ActiveManager()
		if err != nil {
			t.Fatal(err)
		}

		m.DescribeImage, m.PullImage = images.describe, images.pull
		test(stackRig{r, stack.New(r.control)}, images)
	})
}

// resolved is like part, for a service whose tag is looked up.
func resolved(name string, version int, options ...specOption) shoalapi.SubmittedService {
	s := part(name, version, options...)
	s.Resolve = true
	return s
}

func (r stackRig) wantOneWarning(got []string, want string) {
	r.Helper()
	if len(got) != 1 || !strings.Contains(got[0], want) {
		r.Errorf("got the warnings %q, want only %q", got, want)
	}
}

func (r stackRig) wantTag(service, want string) {
	r.Helper()
	if got, _ := cluster.SplitDigest(cluster.ImageOf(&r.service(service).Spec)); got != want {
		r.Errorf("%s has the image %s, want %s", service, got, want)
	}
}

func TestFailedLookupKeepsTheDigest(t *testing.T) {
	for _, failure := range []error{errOutage, errNoSuchTag, context.DeadlineExceeded} {
		withImages(t, func(r stackRig, images *mockImages) {
			r.submit(resolved("web", 1))
			task := r.task("s_web").ID

			images.lookupErr = failure
			out := r.submit(resolved("web", 1))
			r.wantOneWarning(warningsOf(out.Findings), "s_web keeps its current image")
			if !out.IsUnchanged || images.pulls > 0 {
				r.Errorf("%v: got %+v and %d pulls, want no change", failure, out, images.pulls)
			}

			// Docker's client sends the plain tag, without platforms.
			version, plain := r.service("s_web").Version.Index, part("web", 1).Spec
			updated, err := r.control.UpdateService(r.Context(), "s_web", version, plain, control.UpdateOptions{})
			if err != nil {
				r.Fatal(err)
			}

			r.wantOneWarning(updated.Warnings, "s_web keeps its current image")
			r.pass()
			if got := r.task("s_web").ID; got != task {
				r.Errorf("%v: got the task %s, want %s", failure, got, task)
			}
		})
	}
}

func TestMistypedTagChangesNoService(t *testing.T) {
	for _, mode := range []specOption{readAsSwarm} {
		withImages(t, func(r stackRig, images *mockImages) {
			r.submit(resolved("web", 1, mode), part("old", 1, mode))

			images.lookupErr, images.pullErr = errNoSuchTag, errNoSuchTag
			out := r.submit(resolved("web", 11, mode, migrating))
			r.wantOneWarning(out.DetachWarnings, "cannot look up image v:11: manifest unknown")
			r.wantTag("s_web", "v:1")
			r.wantTag("s_old", "v:1")

			reason := r.wantHistory("1=live 2=failed").Revisions[1].Reason
			if len(warningsOf(out.Findings)) > 0 || !strings.Contains(reason, "manifest unknown") || images.pulls != 1 {
				r.Errorf("got %q after %q and %d pulls, want only the answer to one",
					reason, out.Findings, images.pulls)
			}
		})
	}
}

func TestImageForAnotherPlatformIsRefused(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		images.architecture = "arm64"
		const want = "image v:1 is for linux/arm64, but the nodes for s_web are linux/amd64"
		r.wantRefusal(r.Context(), stackOf(resolved("web", 1)), want)

		asDocker := stackOf(resolved("web", 1, readAsSwarm))
		asDocker.RunsJobs = true
		r.wantOneWarning(warningsOf(r.submitAll(asDocker).Findings), want)
	})
}

func TestDeploysThatNeedNoRegistry(t *testing.T) {
	for name, c := range map[string]struct {
		next    shoalapi.SubmittedService
		holders []string
	}{
		"only on node a":            {resolved("web", 2), []string{"a"}},
		"only on node b":            {resolved("web", 2), []string{"b"}},
		"only on node a, no lookup": {part("web", 2), []string{"a"}},
		"only on node b, no lookup": {part("web", 2), []string{"b"}},
		"zero replicas":             {resolved("web", 2, withReplicas(0)), nil},
	} {
		t.Run(name, func(t *testing.T) {
			withImages(t, func(r stackRig, images *mockImages) {
				r.submit(part("web", 1))
				images.lookupErr, images.pullErr, images.holders = errNoSuchTag, errNoSuchTag, c.holders
				r.submit(c.next)
				r.wantHistory("1=superseded 2=live")
			})
		})
	}
}

func TestSlowPullOutlastsLeadersAndEndsWithItsNode(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		r.submit(resolved("web", 1, withReplicas(2)))

		images.slowNode = "b"
		r.submit(resolved("web", 2, withReplicas(2)))
		r.wantTag("s_web", "v:1")

		other := part("web", 1)
		other.Spec.Name, other.Spec.Labels[cluster.LabelStack] = "t_web", "t"
		if _, err := r.stacks.SubmitStack(r.Context(), "t", stackOf(other)); err != nil {
			r.Fatal(err)
		}

		r.pass()
		if got := plantest.Get[*cluster.Stack](r.Swarm, "t").Latest().State; got != cluster.RevisionLive {
			r.Errorf("the other stack is %s, want it live", got)
		}

		r.SetNodeState("b", swarm.NodeStateDown)
		r.pass()
		r.wantTag("s_web", "v:2")
	})
}

func TestFailedPullIsRetriedAndCanBeRedeployed(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		r.submit(resolved("web", 1))

		images.pullErr = errOutage
		r.submit(resolved("web", 2))
		r.wantHistory("1=live 2=failed")
		if images.pulls != 2 {
			r.Errorf("got %d pulls, want 2", images.pulls)
		}

		images.pullErr = nil
		r.submit(resolved("web", 2))
		r.wantHistory("1=superseded 2=live")
	})
}

func TestPullGetsTheCredentialsOfItsRegistryOnly(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		login, err := authconfig.Encode(registry.AuthConfig{Username: "anna", Password: "secret"})
		if err != nil {
			r.Fatal(err)
		}

		r.submit(resolved("web", 1))
		for _, c := range []struct{ image, sent, want string }{
			{"one.example/web:1", login, login},
			{"one.example/web:2", "", login},
			{"one.example/renamed:2", "", login},
			{"two.example/renamed:2", "", ""},
		} {
			s := resolved("web", 1)
			s.Spec.TaskTemplate.ContainerSpec.Image, s.Login = c.image, c.sent
			r.submit(s)
			if got := images.last; !strings.HasPrefix(got.Ref, c.image) || got.Auth != c.want {
				r.Errorf("got the pull %+v, want one of %s with the credentials %q", got, c.image, c.want)
			}
		}
	})
}

func TestImageIsPinnedOnceTheRegistryIsBack(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		r.submit(resolved("web", 1))

		images.lookupErr = errOutage
		if _, err := r.stacks.SubmitStack(r.Context(), "s", stackOf(resolved("web", 2))); err != nil {
			r.Fatal(err)
		}

		images.lookupErr = nil
		r.pass()
		if out := r.submit(resolved("web", 2)); !out.IsUnchanged {
			r.Errorf("got %+v, want the same revision as without the outage", out)
		}
	})
}

func (r stackRig) wantSlotVolumes(service, want string) {
	r.Helper()
	if got := fmt.Sprint(cluster.SlotVolumePaths(service, &r.service(service).Spec.TaskTemplate)); got != want {
		r.Errorf("%s has the slot volumes %s, want %s", service, got, want)
	}
}

func TestVolumesAreReadOnTheNodeAfterARefusedLookup(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		images.volumes, images.volumesErr, images.holders = []string{"/data"}, errOutage, []string{"a", "b"}
		r.submit(resolved("db", 1))
		r.wantSlotVolumes("s_db", "[/data]")

		if out := r.submit(resolved("db", 1)); !out.IsUnchanged {
			r.Errorf("got %+v, want no change", out)
		}

		r.submit(resolved("db", 1, withVariable("A=1")))
		r.rollBackStack()
		r.wantSlotVolumes("s_db", "[/data]")
	})
}

func TestMissedVolumeIsAddedWithTheNextChange(t *testing.T) {
	withImages(t, func(r stackRig, images *mockImages) {
		r.submit(resolved("db", 1))
		first := r.task("s_db")

		images.volumes, images.holders = []string{"/data"}, []string{first.NodeID}
		out := r.submit(resolved("db", 1))
		r.wantOneWarning(warningsOf(out.Findings), "could not read the VOLUME /data of s_db")
		if !out.IsUnchanged {
			r.Errorf("got %+v, want no change", out)
		}

		r.submit(resolved("db", 1, withVariable("A=1")))
		r.wantSlotVolumes("s_db", "[/data]")
		if got := r.task("s_db").NodeID; got != first.NodeID {
			r.Errorf("s_db runs on %s, want %s, which has the data", got, first.NodeID)
		}
	})
}
