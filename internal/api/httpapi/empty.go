package httpapi

import (
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
)

// fillEmpty returns the response v with an empty map or list wherever Docker never sends null. Clients write into
// those maps and iterate over those lists. Other nulls stay: some have a meaning, and clients test for them.
//
// Backends share their data, so the fill functions copy everything that they change.
func fillEmpty(v any) any {
	switch v := v.(type) {
	case *swarm.Service:
		return filled(v, fillService)
	case extendedService:
		v.Service = filled(v.Service, fillService)
		return v
	case *swarm.Task:
		return filled(v, fillTask)
	case *swarm.Node:
		return filled(v, func(n *swarm.Node) { fillMap(&n.Spec.Labels) })
	case *swarm.Swarm:
		return filled(v, func(s *swarm.Swarm) { fillMap(&s.Spec.Labels) })
	case *swarm.Secret:
		return filled(v, func(s *swarm.Secret) { fillMap(&s.Spec.Labels) })
	case *swarm.Config:
		return filled(v, func(c *swarm.Config) { fillMap(&c.Spec.Labels) })
	case []network.Summary:
		return allFilled(v, func(n *network.Summary) { fillNetwork(&n.Network) })
	case *network.Inspect:
		return filled(v, func(n *network.Inspect) {
			fillNetwork(&n.Network)
			fillMap(&n.Containers)
		})
	case *container.InspectResponse:
		return filled(v, fillContainer)
	case *container.ExecInspectResponse:
		return filled(v, fillExec)
	case *image.Summary:
		return filled(v, fillImage)
	case system.Info:
		return filled(&v, fillInfo)
	}

	return v
}

func fillService(s *swarm.Service) {
	fillMap(&s.Spec.Labels)
	s.PreviousSpec = filled(s.PreviousSpec, func(spec *swarm.ServiceSpec) { fillMap(&spec.Labels) })
}

func fillTask(t *swarm.Task) {
	fillMap(&t.Labels)
	t.NetworksAttachments = allFilled(t.NetworksAttachments, func(a *swarm.NetworkAttachment) {
		fillMap(&a.Network.Spec.Labels)
	})
}

func fillNetwork(n *network.Network) {
	fillMap(&n.Labels)
	fillMap(&n.Options)
}

func fillContainer(c *container.InspectResponse) {
	c.Config = filled(c.Config, func(cfg *container.Config) { fillMap(&cfg.Labels) })
	c.HostConfig = filled(c.HostConfig, func(h *container.HostConfig) {
		fillMap(&h.LogConfig.Config)
		fillMap(&h.PortBindings)
	})
	c.NetworkSettings = filled(c.NetworkSettings, func(s *container.NetworkSettings) {
		fillMap(&s.Ports)
		fillMap(&s.Networks)
	})
	c.State = filled(c.State, func(s *container.State) {
		s.Health = filled(s.Health, func(h *container.Health) { h.Log = nonNil(h.Log) })
	})
}

func fillExec(e *container.ExecInspectResponse) {
	e.DetachKeys = nonNil(e.DetachKeys)
	e.ProcessConfig = filled(e.ProcessConfig, func(p *container.ExecProcessConfig) {
		p.Arguments = nonNil(p.Arguments)
	})
}

func fillImage(img *image.Summary) {
	fillMap(&img.Labels)
	img.RepoTags = nonNil(img.RepoTags)
	img.RepoDigests = nonNil(img.RepoDigests)
}

func fillInfo(i *system.Info) {
	i.DriverStatus = nonNil(i.DriverStatus)
	i.Labels = nonNil(i.Labels)
	i.GenericResources = nonNil(i.GenericResources)
	i.SecurityOptions = nonNil(i.SecurityOptions)
	i.CDISpecDirs = nonNil(i.CDISpecDirs)
	i.Swarm.Cluster = filled(i.Swarm.Cluster, func(c *swarm.ClusterInfo) { fillMap(&c.Spec.Labels) })
}

func fillMap[M ~map[K]V, K comparable, V any](m *M) {
	if *m == nil {
		*m = M{}
	}
}

// filled returns a shallow copy of v after calling fill on it, or nil if v is nil.
func filled[T any](v *T, fill func(*T)) *T {
	if v == nil {
		return nil
	}

	clone := *v
	fill(&clone)
	return &clone
}

// allFilled returns a shallow copy of list after calling fill on each element.
func allFilled[T any](list []T, fill func(*T)) []T {
	list = slices.Clone(list)
	for i := range list {
		fill(&list[i])
	}
	return list
}
