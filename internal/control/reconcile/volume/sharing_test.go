package volume_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func (f fixture) wantNodes(want int, services ...string) {
	f.Helper()
	var nodes []string
	for _, name := range services {
		nodes = append(nodes, f.places(name)...)
	}

	isWaiting := func(place string) bool { return len(place) != 1 }
	if len(slices.Compact(slices.Sorted(slices.Values(nodes)))) != want || slices.ContainsFunc(nodes, isWaiting) {
		f.Fatalf("%v are on %q, want %d different nodes", services, nodes, want)
	}
}

// wantSaid checks a plan's notes and the standing warnings about a service. An empty text means that there are none.
func (f fixture) wantSaid(service, want string) {
	f.Helper()
	m, svc := homes.Load(f.Store.Snapshot()), plantest.Get[*cluster.Service](f.Swarm, service)
	got := strings.Trim(fmt.Sprint(m.DescribeSharing(svc), m.StandingRisks(svc)), "[] ")
	if !strings.Contains(got, want) || (want == "" && got != "") {
		f.Errorf("about %s: got %q, want %q", service, got, want)
	}
}

func TestWhichReplicasShareAVolume(t *testing.T) {
	placed := func(p swarm.Placement) option {
		return func(s *cluster.Service) { s.Spec.TaskTemplate.Placement = &p }
	}
	byZone := []swarm.PlacementPreference{{Spread: &swarm.SpreadOver{SpreadDescriptor: "node.labels.zone"}}}
	anyData := func(s *cluster.Service) { s.Spec.Labels[cluster.LabelData] = cluster.DataAny }
	hostPort := func(s *cluster.Service) {
		s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{
			{Protocol: "tcp", TargetPort: 80, PublishedPort: 80, PublishMode: swarm.PortConfigPublishModeHost},
		}}
	}

	for name, tt := range map[string]struct {
		change option
		nodes  int
		said   string
	}{
		"by default":        {restart, 1, "its replicas share volume up, so they all run on one node"},
		"beside their own":  {mounts("up", "own{{.Task.Slot}}"), 1, "the replicas of web all write to volume up,"},
		"a limit per node":  {placed(swarm.Placement{MaxReplicas: 1}), 3, "own data in volume up, because"},
		"a preference":      {placed(swarm.Placement{Preferences: byZone}), 3, "has placement preferences"},
		"a host port":       {hostPort, 3, "port in host mode"},
		"no affinity":       {anyData, 3, "no volume affinity"},
		"a name for each":   {mounts("up{{.Task.Slot}}"), 3, "each replica has its own data in /up"},
		"no volume":         {mounts(), 3, ""},
		"in the mode swarm": {inSwarmMode, 3, "different data in volume up on a, b, c"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, "a", "b", "c")
			f.deploy("web", 3, composed, mounts("up"), tt.change)
			f.wantNodes(tt.nodes, "web")
			f.wantSaid("web", tt.said)
		})
	}
}

func TestUsersOfOneVolumeMoveAndWaitTogether(t *testing.T) {
	f := newDatabase(t, composed)
	f.deploy("web", 2, composed, mounts("data"))
	f.update("web", replicas(3))
	f.wantOn("web", "a", "a", "a")
	f.wantSaid("db", "shares volume data with web, so they run on one node; more than one of them writes to it")

	f.setAvailability("a", swarm.NodeAvailabilityPause)
	f.update("web", replicas(4))
	f.wantWaiting("web", 1, "its data (volume data) is on a")

	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	f.finish(copying, last)
	f.wantNodes(1, "db", "web")

	f.setState(f.volume().Home, swarm.NodeStateDown)
	f.setAvailability("a", swarm.NodeAvailabilityActive)
	f.wantWaiting("web", 4, "which is down")

	f.remove(f.volume())
	f.wantNodes(1, "db", "web")
}

func TestASplitVolumeStaysSplit(t *testing.T) {
	f := newFixture(t, "a", "b")
	f.deploy("db", 2, composed, inSwarmMode, mounts("data"))
	before := f.places("db")
	f.join("c")

	f.update("db", composed)
	f.update("db", mounts("data", "logs"))
	f.wantOn("db", before...)
	f.wantSaid("db", "volume data already has different data on several nodes")
}

func TestAMemberThatLosesItsVolumeDoesNotJoinTheOther(t *testing.T) {
	f := newFixture(t, "a", "b")
	f.deploy("db", 2, composed, inSwarmMode, mounts("data"), protected("1", ""))
	f.join("c")
	f.update("db", composed)

	f.setState(f.volume().Home, swarm.NodeStateDown)
	f.wantWaiting("db", 1, "which is down")
	f.remove(f.volume())
	f.wantNodes(2, "db")
}

func TestTheFolderThatTiesServicesIsNamed(t *testing.T) {
	f := newFixture(t, "a", "b")
	f.deploy("one", 1, composed, mounts("shop_bind-db.init-scripts"), constraint("node.id == a"))
	f.deploy("two", 1, composed, mounts("shop_bind-db.init-scripts"))
	f.wantNodes(1, "one", "two")
	f.wantSaid("one", "shares the folder ./db/init-scripts with two, so they run on one node; if they only read")

	f.deploy("far", 1, composed, mounts("shop_bind-db.init-scripts"), constraint("node.id == b"))
	f.wantSaid("far", "does not share the files in the folder ./db/init-scripts with tasks of one")
}

func TestServicesOfOneImagePreferDifferentNodes(t *testing.T) {
	f := newFixture(t, "b", "c")
	f.deploy("busy", 10)
	f.join("a") // by load alone, everything would go there

	f.deploy("primary", 1, composed, mounts("one"))
	f.deploy("replica", 1, composed, mounts("two"))
	f.wantNodes(2, "primary", "replica")

	f.setAvailability(f.places("replica")[0], swarm.NodeAvailabilityDrain)
	f.finish(copying, last)
	f.wantNodes(2, "primary", "replica")

	f.deploy("third", 1, composed) // it is only a preference
	f.wantNodes(2, "primary", "replica", "third")
}
