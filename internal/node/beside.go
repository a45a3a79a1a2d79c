package node

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/network/overlay"
	"shoal.dev/shoal/internal/node/rpc"
)

// handleDockerPorts serves [rpc.PathDockerPorts] to a manager.
func (n *localNode) handleDockerPorts(w http.ResponseWriter, _ *http.Request) {
	if n.machine.DockerPorts == nil {
		rpc.Respond(w, nil, errdefs.ErrNotImplemented)
		return
	}
	rpc.Respond(w, n.machine.DockerPorts(), nil)
}

// vniFindings returns a failure for each of the node's networks whose VNI another program holds.
func (n *localNode) vniFindings() (findings []doctor.Finding) {
	m := n.member.Load()
	if m == nil || m.agent.Load() == nil || n.machine.NetworkErr == nil {
		return nil
	}

	add := func(network string, vni uint32, remedy string) {
		findings = append(findings, doctor.Finding{
			Check: "vni",
			Level: doctor.Failure,
			Found: fmt.Sprintf("another program, such as Docker's swarm, holds the VXLAN identifier %d: "+
				"tasks on %s cannot start here until that is created with another", vni, network),
			Remedy: remedy,
		})
	}

	desired, err := m.agent.Load().DesiredNetwork()
	if errors.Is(err, overlay.ErrVNITaken) && desired.Ingress != nil {
		add("the ingress network", desired.Ingress.VNI, fmt.Sprintf(
			"shoal network rm ingress && shoal network create --ingress -d overlay --ipv6 --subnet %s -o %s=%d ingress",
			desired.Ingress.Subnet, cluster.OptionVNI, control.IngressVNI))
	}

	for _, o := range desired.Overlays {
		if errors.Is(n.machine.NetworkErr(o.ID), overlay.ErrVNITaken) {
			add("network "+o.Name, o.VNI, "")
		}
	}

	return findings
}
