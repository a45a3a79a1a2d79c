package control_test

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/network/sockets"
)

func TestPortsThatDockerHolds(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	mustCreate(t, c, spec("earlier", 1, port(8080, 80)))
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		n, _ := store.Get[*cluster.Node](tx.Snapshot, "node1id")
		n = cluster.ShallowCopy(n)
		n.Level, n.Addrs = cluster.Level, []netip.Addr{netip.MustParseAddr("198.18.0.1")}
		tx.Write(store.PutState(n))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	var silence error
	c.Activate(&control.Manager{
		Store:       s,
		ReadBarrier: func(context.Context) error { return nil },
		DockerPorts: func(context.Context, string) (held []sockets.Listener, _ error) {
			for _, addr := range []string{"[::]:8080", "[::]:8081", "127.0.0.1:8082"} {
				held = append(held,
					sockets.Listener{Protocol: "tcp", Addr: netip.MustParseAddrPort(addr),
						Owner: "process dockerd (7)"})
			}
			if silence != nil {
				return nil, silence
			}
			return held, nil
		},
	})

	inHostMode := func(s *swarm.ServiceSpec) { s.EndpointSpec.Ports[0].PublishMode = swarm.PortConfigPublishModeHost }
	at := func(addr string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{cluster.LabelPublishAddress: addr} }
	}
	for _, tt := range []struct {
		name      string
		port      uint32
		change    func(*swarm.ServiceSpec)
		isRefused bool
	}{
		{"mesh", 8081, func(*swarm.ServiceSpec) {}, true},
		{"host", 8081, inHostMode, true},
		{"udp", 8081, func(s *swarm.ServiceSpec) { s.EndpointSpec.Ports[0].Protocol = "udp" }, false},
		{"host-elsewhere", 8081, func(s *swarm.ServiceSpec) {
			inHostMode(s)
			s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==node2"}}
		}, false},
		{"its-address", 8081, at("198.18.0.1"), true},
		{"another-nodes-address", 8081, at("198.18.0.2"), false},
		{"loopback", 8082, func(*swarm.ServiceSpec) {}, true},
		{"beside-loopback", 8082, at("198.18.0.1"), false},
	} {
		wanted := spec(tt.name, 1, port(tt.port, 80))
		tt.change(&wanted)
		_, err := c.CreateService(t.Context(), wanted, control.UpdateOptions{})
		if err == nil {
			err = c.RemoveService(t.Context(), tt.name)
		}

		isRefused := err != nil && strings.Contains(err.Error(), "on node node1 by Docker's process dockerd (7)")
		if isRefused != tt.isRefused || !isRefused && err != nil {
			t.Errorf("%s: got %v, want a refusal: %v", tt.name, err, tt.isRefused)
		}
	}

	update := func(wanted swarm.ServiceSpec, rollback string) error {
		svc, err := c.Service(t.Context(), "earlier", false)
		if err == nil {
			_, err = c.UpdateService(t.Context(), svc.ID, svc.Version.Index, wanted,
				control.UpdateOptions{Rollback: rollback})
		}
		return err
	}
	if err := update(spec("earlier", 2, port(8080, 81)), ""); err != nil {
		t.Errorf("keeping the port: %v", err)
	}
	if err := update(spec("earlier", 2, port(8081, 81)), ""); err == nil {
		t.Error("an update has added Docker's port")
	}
	if err := update(spec("earlier", 2), ""); err != nil {
		t.Errorf("dropping the port: %v", err)
	}
	if err := update(swarm.ServiceSpec{}, "previous"); err == nil {
		t.Error("a rollback has brought back Docker's port")
	}

	silence = errors.New("no link")
	mustCreate(t, c, spec("unasked", 1, port(8080, 80)))
}

// An import writes the port that Docker chose into the spec, and the next deploy leaves it open again.
func TestAnExplicitPortStaysAsChosen(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	id := mustCreate(t, c, spec("web", 1, port(30001, 80)))
	_, err := s.Update(t.Context(), func(tx *store.Tx) error { // as the address planner does
		svc, _ := store.Get[*cluster.Service](tx.Snapshot, id)
		svc = cluster.ShallowCopy(svc)
		svc.Endpoint.Ports = svc.Spec.EndpointSpec.Ports
		tx.Write(store.PutState(svc))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	svc, _ := store.Get[*cluster.Service](s.Snapshot(), id)
	_, err = c.UpdateService(t.Context(), id, svc.Version.Index, spec("web", 1, port(0, 80)), control.UpdateOptions{})
	if _, isKept := store.Get[*cluster.Claim](s.Snapshot(), cluster.ClaimPort("tcp", 30001)); err != nil || !isKept {
		t.Errorf("got error %v and claim %v, want the claim to stay", err, isKept)
	}
}
