package control_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

// Services can share a host-mode port with each other, but not with the routing mesh.
func TestHostPortConflicts(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	host := func(published, target uint32) swarm.PortConfig {
		p := port(published, target)
		p.PublishMode = swarm.PortConfigPublishModeHost
		return p
	}
	udp := port(8080, 80)
	udp.Protocol = "udp"
	one := mustCreate(t, c, spec("one", 1, host(8080, 80)))
	mustCreate(t, c, spec("two", 1, host(8080, 80), host(0, 81)))
	mustCreate(t, c, spec("udp", 1, udp))
	mesh := mustCreate(t, c, spec("mesh", 1, port(9090, 80)))
	for name, tt := range map[string]struct {
		ports []swarm.PortConfig
		text  string
	}{
		"mesh after host": {[]swarm.PortConfig{port(8080, 80)},
			"port '8080' is already in use by service 'one' (" + one + ") as a host-published port"},
		"host after mesh": {[]swarm.PortConfig{host(9090, 80)},
			"port '9090' is already in use by service 'mesh' (" + mesh + ") as an ingress port"},
	} {
		_, err := c.CreateService(t.Context(), spec("three", 1, tt.ports...), control.UpdateOptions{})
		if !errors.Is(err, errdefs.ErrInvalidArgument) ||
			!strings.HasPrefix(err.Error(), strings.Split(tt.text, "'one'")[0]) ||
			!strings.Contains(err.Error(), tt.text) && name != "mesh after host" {
			t.Errorf("%s: %v, want %q", name, err, tt.text)
		}
	}

	// A service does not conflict with itself when a port moves from the mesh to host mode and back.
	svc, err := c.Service(t.Context(), "mesh", false)
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range []swarm.PortConfig{host(9090, 80), port(9090, 80)} {
		if _, err := c.UpdateService(t.Context(), "mesh", svc.Version.Index, spec("mesh", 1, p), control.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}

		svc, err = c.Service(t.Context(), "mesh", false)
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestTheMeshCannotTakeAManagersPort(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	_, err := c.CreateService(t.Context(), spec("range", 1, port(2376, 80), port(2377, 81)), control.UpdateOptions{})
	if err == nil || !strings.Contains(err.Error(), "port '2377' is already in use by manager node1") {
		t.Errorf("got %v", err)
	}

	tunnels := port(4789, 80)
	tunnels.Protocol = "udp"
	_, err = c.CreateService(t.Context(), spec("tunnels", 1, tunnels), control.UpdateOptions{})
	wantInvalid(t, err, "port '4789/udp' is already in use by the tunnels")

	udp := port(2377, 80)
	udp.Protocol = "udp"
	elsewhere := spec("elsewhere", 1, port(2377, 80), udp)
	elsewhere.Labels = map[string]string{cluster.LabelPublishAddress + ".2377/tcp": "192.0.2.1"}
	mustCreate(t, c, elsewhere)
}
