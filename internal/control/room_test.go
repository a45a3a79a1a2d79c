package control_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func reserving(gib int64) specOption {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{MemoryBytes: gib << 30}}
	}
}

func placedBy(p swarm.Placement) specOption {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.Placement = &p }
}

func (r *releases) changeWorkers(change func(*cluster.Node)) {
	plantest.Change(r.Swarm, "a", change)
	plantest.Change(r.Swarm, "b", change)
}

func (r *releases) wantRoomWait(name, want string) {
	r.Helper()
	if got := cluster.RoomWait(r.service(name).UpdateStatus); !strings.Contains(got, want) || want == "" && got != "" {
		r.Fatalf("%s waits for %q, want %q", name, got, want)
	}
}

func TestAnUpdateStopsNoTaskWithoutRoomForItsSuccessor(t *testing.T) {
	onArm := placedBy(swarm.Placement{Platforms: []swarm.Platform{{OS: "linux", Architecture: "arm64"}}})
	global := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }
	for name, tt := range map[string]struct {
		mode, change specOption
		want         string
	}{
		"platform":         {two, onArm, "unsupported platform on 2 nodes"},
		"memory":           {two, reserving(9), "insufficient resources on 2 nodes"},
		"constraint":       {two, placedBy(swarm.Placement{Constraints: []string{"node.id==c"}}), "constraints"},
		"global, platform": {global, onArm, "unsupported platform"},
		"global, memory":   {global, reserving(9), "insufficient resources"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleases(t)
			r.deploy("web", 1, tt.mode)
			before := r.Running()

			s := r.service("web").Clone().(*cluster.Service)
			tt.change(&s.Spec)
			out, err := r.control.UpdateService(t.Context(), "web", s.Version.Index, s.Spec, control.UpdateOptions{})
			got := strings.Join(out.Warnings, " ")
			if err != nil || !strings.Contains(got, "keep 2 old tasks") || !strings.Contains(got, tt.want) {
				t.Errorf("got the warnings %q and %v, want %q", got, err, tt.want)
			}

			r.Settle()
			r.wantRoomWait("web", tt.want)
			r.rollBack("web")
			r.wantStatus("web", "rollback completed")
			if after := r.Running(); !slices.Equal(after, before) {
				t.Errorf("got the tasks %v, want %v", after, before)
			}
		})
	}
}

func TestAnUpdateGoesAsFarAsThereIsRoom(t *testing.T) {
	allAtOnce := func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{} }
	onA := placedBy(swarm.Placement{Constraints: []string{"node.id==a"}})
	r := newReleases(t)
	r.deploy("web", 1, two, onA, reserving(3))
	r.deploy("web", 2, two, onA, reserving(5), allAtOnce)
	r.want("web.1=2 web.2=1")
	r.wantRoomWait("web", "insufficient resources")

	r.changeWorkers(func(n *cluster.Node) { n.Description.Resources.MemoryBytes = 10 << 30 })
	r.Settle()
	r.want("web.1=2 web.2=2")
	r.wantStatus("web", "update completed")
}

func TestASuccessorGetsTheRoomThatItsPredecessorFrees(t *testing.T) {
	r := newReleases(t)
	r.deploy("web", 1, two, reserving(5))
	r.deploy("waiting", 1, reserving(5))
	r.deploy("web", 2, two, reserving(5))
	r.want("web.1=2 web.2=2")
}

func TestAFullNodeKeepsItsOwnTasksGoing(t *testing.T) {
	atOnce := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Delay: new(time.Duration(0))}
	}
	r := newReleases(t)
	r.deploy("web", 1, atOnce)
	r.changeWorkers(func(n *cluster.Node) { n.DiskFull = 93 })

	r.exit("web.1", 1)
	r.want("web.1=1")
	r.deploy("web", 2, oneCanary)
	r.want("web.1=1 web.2=2")
	r.promote()
	r.deploy("other", 1)
	r.want("web.1=2")

	r.Node("c")
	r.deploy("web", 3)
	if got := r.task("web.1").NodeID; got != "c" {
		t.Errorf("the task went to %s, want the node with room", got)
	}
}

// archRegistry has an image for each architecture, with that as its tag.
type archRegistry struct{ control.Registries }

func (archRegistry) Distribution(
	_ context.Context,
	ref string,
	_ *registry.AuthConfig,
) (*registry.DistributionInspect, error) {
	_, arch, _ := strings.Cut(ref, ":")
	return &registry.DistributionInspect{
		Descriptor: ocispec.Descriptor{Digest: testDigest},
		Platforms:  []ocispec.Platform{{OS: "linux", Architecture: arch}},
	}, nil
}

func TestAnUpdateLearnsThatItsImageFitsNoNode(t *testing.T) {
	r := &releases{Workers: &controltest.Workers{Swarm: plantest.New(t)}}
	r.control, r.Store = controltest.New(t, archRegistry{})
	plantest.Change(r.Swarm, "node1id", func(n *cluster.Node) {
		n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
	})
	mustCreate(t, r.control, spec("web", 1))

	for _, arch := range []string{"arm64", "amd64"} {
		s := r.service("web").Clone().(*cluster.Service)
		s.Spec.TaskTemplate.ContainerSpec.Image = "app:" + arch
		options := control.UpdateOptions{QueryRegistry: true}
		_, err := r.control.UpdateService(t.Context(), "web", s.Version.Index, s.Spec, options)
		if got := r.service("web").Spec.TaskTemplate.Placement; got == nil || got.Platforms[0].Architecture != arch {
			t.Errorf("got the placement %+v and %v, want %s", got, err, arch)
		}
	}
}
