package takeover

import (
	"fmt"
	"testing"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

func TestAPortOverIPv6IsCheckedOrNamed(t *testing.T) {
	for name, tt := range map[string]struct {
		node         string
		wasClosed    bool
		then         forecast
		weight       fleet.Weight
		words        string
		open, closed int
	}{
		"stays open":   {"a", false, forecast{IsServed: true}, fleet.Note, "", 2, 0},
		"stays closed": {"a", true, forecast{}, fleet.Note, "", 1, 1},
		"closes":       {"a", false, forecast{}, fleet.Loss, "stops answering IPv6 clients on 80/tcp", 1, 0},
		"opens":        {"a", true, forecast{IsServed: true}, fleet.Risk, "may be open", 1, 0},
		"mesh":         {"", false, forecast{IsServed: true}, fleet.Note, "over IPv6 too", 1, 0},
		"guarded mesh": {"", false, forecast{IsServed: true, IsGuarded: true}, fleet.Risk, "may be open", 1, 0},
	} {
		tt.then.HasIPv6 = true
		p := publication{Number: 80, Protocol: "tcp", Node: tt.node}
		m := &member{Running: 1, Ports: []port{p.at(false)}, published: []publication{p}}
		s := portSurvey{map[port]bool{p.at(true): tt.wasClosed}, map[publication]forecast{p: tt.then}}

		checkRemark(t, name, s.describeChanges(m), tt.weight, tt.words)
		if open, closed := s.sortPorts(m); len(open) != tt.open || len(closed) != tt.closed {
			t.Errorf("%s: %v must be open and %v closed, want %d and %d", name, open, closed, tt.open, tt.closed)
		}
	}
}

func TestAClosedMeshPortIsBrokenOrGuarded(t *testing.T) {
	p := publication{Number: 80, Protocol: "tcp"}
	for _, isGuarded := range []bool{false, true} {
		s := portSurvey{map[port]bool{p.at(false): true}, map[publication]forecast{p: {IsGuarded: isGuarded}}}
		if got := s.listBroken(&member{Running: 1, published: []publication{p}}); (len(got) == 0) != isGuarded {
			t.Errorf("guarded %t: got %v as broken, want it only without a guard", isGuarded, got)
		}
	}
}

func TestPortsKeepTheirDefaultAddress(t *testing.T) {
	m := surveyContainers(t, map[string]string{"c": `{"NetworkSettings": {"Networks": {"bridge": {}}},
		"Config": {"ExposedPorts": {"82/tcp": {}}}, "HostConfig": {"PublishAllPorts": true,
		"PortBindings": {"80/tcp": [{"HostPort": "80"}], "81/tcp": [{"HostIp": "0.0.0.0", "HostPort": "81"}]}}}`})[0]

	const want = "map[80/tcp:[{127.0.0.1 80}] 81/tcp:[{0.0.0.0 81}] 82/tcp:[{127.0.0.1 }]]"
	if got := fmt.Sprint(readSavedContainer(m).HostConfig.PortBindings); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
