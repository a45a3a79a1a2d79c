package observe

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestPublicHost(t *testing.T) {
	for endpoint, want := range map[string]string{
		"unix:///run/shoal.sock":         "",
		"ssh://root@a.example.org:2222":  "a.example.org",
		"ssh://production":               "",
		"tcp://127.0.0.1:2375":           "",
		"tcp://[2001:db8::1]:2376":       "2001:db8::1",
		"npipe:////./pipe/docker_engine": "",
	} {
		if got := publicHost(endpoint); got != want {
			t.Errorf("%s: got %q, want %q", endpoint, got, want)
		}
	}
}

func TestAddressesOfAService(t *testing.T) {
	book := &addressBook{
		host:  "2001:db8::1",
		nodes: []swarm.Node{{ID: "n", Status: swarm.NodeStatus{Addr: "192.0.2.2"}}},
		routes: []cluster.EdgeRoute{
			{Service: "web", Host: "a.example", Path: "/", Certificate: cluster.CertificateWaiting},
			{Service: "web", Host: "b.example", Path: "/api", Certificate: cluster.CertificateNone},
			{Service: "other", Host: "c.example"},
		},
	}

	s := &swarm.Service{}
	s.Spec.Name = "web"
	s.Spec.Labels = map[string]string{cluster.LabelPublishAddress + ".5432": "10.0.0.1"}
	s.Endpoint.Ports = []swarm.PortConfig{
		{TargetPort: 80, PublishedPort: 8080},
		{TargetPort: 5432, PublishedPort: 5432},
	}

	task := swarm.Task{NodeID: "n"}
	task.Status.State = swarm.TaskStateRunning
	task.Status.PortStatus.Ports = []swarm.PortConfig{
		{TargetPort: 53, PublishedPort: 53, Protocol: "udp", PublishMode: swarm.PortConfigPublishModeHost},
	}

	got := strings.Join(book.find(t.Context(), s, []swarm.Task{task}), ", ")
	want := "https://a.example (no certificate yet), http://b.example/api, 10.0.0.1:5432, " +
		"http://[2001:db8::1]:8080, 192.0.2.2:53/udp"
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAddressesBehindALoadBalancer(t *testing.T) {
	book := &addressBook{host: "node", balancer: "nlb"}
	s := &swarm.Service{}
	s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{PublishedPort: 22}, {PublishedPort: 81}, {}}}
	for _, port := range []uint32{22, 81, 30000} {
		s.Endpoint.Ports = append(s.Endpoint.Ports, swarm.PortConfig{Protocol: "tcp", PublishedPort: port})
	}

	const off = " (not on the load balancer)"
	for label, want := range map[string]string{
		"":      "node:22" + off + ", nlb:81, node:30000" + off,
		"true":  "node:22" + off + ", nlb:81, nlb:30000",
		"false": "node:22" + off + ", node:81" + off + ", node:30000" + off,
	} {
		s.Spec.Labels = nil
		if label != "" {
			s.Spec.Labels = map[string]string{cluster.LabelBalancer: label}
		}

		if got := strings.Join(book.find(t.Context(), s, nil), ", "); got != want {
			t.Errorf("with the label %q: got %s, want %s", label, got, want)
		}
	}
}
