package agent

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func hostPort(protocol network.IPProtocol, target, published uint32) swarm.PortConfig {
	return swarm.PortConfig{
		Protocol:      protocol,
		TargetPort:    target,
		PublishedPort: published,
		PublishMode:   swarm.PortConfigPublishModeHost,
	}
}

func TestHostPorts(t *testing.T) {
	task := &cluster.Task{
		HostPorts: []swarm.PortConfig{hostPort("tcp", 80, 8080), hostPort("tcp", 80, 8081), hostPort("udp", 53, 0)},
	}
	task.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	s, err := containerSpec(task, "n1")
	if err != nil {
		t.Fatal(err)
	}

	web, dns := network.MustParsePort("80/tcp"), network.MustParsePort("53/udp")
	want := map[string][]string{"80/tcp": {"8080", "8081"}, "53/udp": {""}}
	got := map[string][]string{}
	for p, bindings := range s.HostConfig.PortBindings {
		for _, b := range bindings {
			got[p.String()] = append(got[p.String()], b.HostPort)
		}
	}

	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}

	if _, ok := s.Config.ExposedPorts[dns]; !ok || len(s.Config.ExposedPorts) != 2 {
		t.Errorf("exposed: %v", s.Config.ExposedPorts)
	}

	in := &container.InspectResponse{NetworkSettings: &container.NetworkSettings{Ports: network.PortMap{
		web: {{HostPort: "8081"},
			{HostPort: "8080"}}, dns: {{HostPort: "32768"}}, network.MustParsePort("443/tcp"): nil,
	}}}
	ports := []swarm.PortConfig{hostPort("tcp", 80, 8080), hostPort("tcp", 80, 8081), hostPort("udp", 53, 32768)}
	if d := cmp.Diff(ports, portStatus(task, in).Ports); d != "" {
		t.Error(d)
	}

	task.HostPorts = nil
	if st := portStatus(task, in); st.Ports != nil {
		t.Errorf("a task that publishes nothing has %v", st)
	}
}

// A service can restrict its host ports to some of the node's addresses.
func TestHostPortsAtAddresses(t *testing.T) {
	task := &cluster.Task{HostPorts: []swarm.PortConfig{hostPort("tcp", 80, 8080)}}
	task.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	task.Labels = map[string]string{cluster.LabelPublishAddress: "127.0.0.0/8"}
	s, err := containerSpec(task, "n1")
	if err != nil {
		t.Fatal(err)
	}

	b := s.HostConfig.PortBindings[network.MustParsePort("80/tcp")]
	if len(b) != 1 || b[0].HostIP.String() != "127.0.0.1" || b[0].HostPort != "8080" {
		t.Errorf("%v", b)
	}

	task.Labels[cluster.LabelPublishAddress] = "192.0.2.1"
	if _, err := containerSpec(task, "n1"); err == nil ||
		!strings.Contains(err.Error(), "this node has no address matching label shoal.publish.address=192.0.2.1") {
		t.Errorf("%v", err)
	}
}

func TestOneHostPortAtAnAddress(t *testing.T) {
	task := &cluster.Task{HostPorts: []swarm.PortConfig{hostPort("tcp", 80, 8080), hostPort("tcp", 80, 8081)}}
	task.Labels = map[string]string{cluster.LabelPublishAddress + ".8081": "127.0.0.1"}
	_, bindings, err := hostPorts(task)
	if err != nil {
		t.Fatal(err)
	}

	b := bindings[network.MustParsePort("80/tcp")]
	if len(b) != 2 || b[0].HostIP.IsValid() || b[1].HostIP.String() != "127.0.0.1" || b[1].HostPort != "8081" {
		t.Errorf("got %v, want 8080 on all addresses and 8081 on 127.0.0.1", b)
	}
}

func TestAccess(t *testing.T) {
	task := &cluster.Task{}
	task.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	s, err := containerSpec(task, "n1")
	if err != nil || s.HostConfig.Privileged || s.HostConfig.Devices != nil {
		t.Fatalf("without labels: %+v, %v", s.HostConfig, err)
	}

	task.Access = &cluster.Access{
		Privileged: true,
		Devices: []container.DeviceMapping{{
			PathOnHost:        "/dev/a",
			PathInContainer:   "/dev/b",
			CgroupPermissions: "r",
		}},
	}
	s, err = containerSpec(task, "n1")
	if err != nil || !s.HostConfig.Privileged {
		t.Fatalf("privileged: %+v, %v", s.HostConfig, err)
	}

	if d := cmp.Diff(task.Access.Devices, s.HostConfig.Devices); d != "" {
		t.Error(d)
	}
}

func TestExposedPort(t *testing.T) {
	for ports, want := range map[string]uint16{"": 0, "3000/tcp 53/udp": 3000, "3000/tcp 9000/tcp": 0} {
		c := &container.Config{ExposedPorts: network.PortSet{}}
		for p := range strings.FieldsSeq(ports) {
			c.ExposedPorts[network.MustParsePort(p)] = struct{}{}
		}

		if got := exposedPort(c); got != want {
			t.Errorf("%q: %d, want %d", ports, got, want)
		}
	}
}
