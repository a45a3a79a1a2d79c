package secretdriver

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// secretRequest is the request to a secret driver. Its field names and enum values are Swarm's; see
// github.com/moby/swarmkit manager/drivers/secrets.go.
type secretRequest struct {
	SecretName          string            `json:",omitempty"`
	SecretLabels        map[string]string `json:",omitempty"`
	ServiceHostname     string            `json:",omitempty"`
	ServiceID           string            `json:",omitempty"`
	ServiceName         string            `json:",omitempty"`
	ServiceLabels       map[string]string `json:",omitempty"`
	TaskID              string            `json:",omitempty"`
	TaskName            string            `json:",omitempty"`
	TaskImage           string            `json:",omitempty"`
	NodeID              string            `json:",omitempty"`
	ServiceEndpointSpec *endpointSpec     `json:",omitempty"`
}

type endpointSpec struct {
	Mode  int32        `json:",omitempty"` // 0 vip, 1 dnsrr
	Ports []portConfig `json:",omitempty"`
}

type portConfig struct {
	Name          string `json:",omitempty"`
	Protocol      int32  `json:",omitempty"` // 0 tcp, 1 udp, 2 sctp
	TargetPort    uint32 `json:",omitempty"`
	PublishedPort uint32 `json:",omitempty"`
	PublishMode   int32  `json:",omitempty"` // 0 ingress, 1 host
}

// FetchSecret fetches a secret's value for one task from the secret's driver. svc is the task's service, or nil if that
// was removed.
func (p *Plugins) FetchSecret(
	ctx context.Context,
	s *cluster.Secret,
	svc *cluster.Service,
	t *cluster.Task,
) ([]byte, error) {
	req := secretRequest{
		SecretName:    s.BaseName(s.Spec.Name),
		SecretLabels:  s.Spec.Labels,
		ServiceID:     t.ServiceID,
		ServiceName:   t.ServiceName,
		ServiceLabels: t.Labels,
		TaskID:        t.ID,
		TaskName:      t.Name() + "." + t.ID,
		NodeID:        t.NodeID,
	}
	if c := t.Spec.ContainerSpec; c != nil {
		req.TaskImage = c.Image
		req.ServiceHostname = c.Hostname
	}

	if svc != nil && svc.Spec.EndpointSpec != nil {
		req.ServiceEndpointSpec = convertEndpointSpec(svc.Spec.EndpointSpec)
	}

	// The response's DoNotReuse can be ignored, because values are never shared between tasks.
	var resp struct{ Value []byte }
	if err := p.call(ctx, s.Spec.Driver.Name, "secretprovider", "SecretProvider.GetSecret", req, &resp); err != nil {
		return nil, err
	}
	if n := len(resp.Value); n < 1 || n >= cluster.MaxSecretSize {
		return nil, fmt.Errorf("plugin %s gave %d bytes: secret data must be larger than 0 and less than %d bytes",
			s.Spec.Driver.Name, n, cluster.MaxSecretSize)
	}

	return resp.Value, nil
}

func convertEndpointSpec(e *swarm.EndpointSpec) *endpointSpec {
	out := &endpointSpec{}
	if e.Mode == swarm.ResolutionModeDNSRR {
		out.Mode = 1
	}

	for _, p := range e.Ports {
		c := portConfig{Name: p.Name, TargetPort: p.TargetPort, PublishedPort: p.PublishedPort}
		switch p.Protocol {
		case network.UDP:
			c.Protocol = 1
		case network.SCTP:
			c.Protocol = 2
		}

		if p.PublishMode == swarm.PortConfigPublishModeHost {
			c.PublishMode = 1
		}

		out.Ports = append(out.Ports, c)
	}

	return out
}
