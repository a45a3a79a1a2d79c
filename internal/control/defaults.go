package control

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// WithAllDefaults returns a spec in the form in which [SameSpec] compares it.
func WithAllDefaults(s swarm.ServiceSpec) swarm.ServiceSpec {
	setAllDefaults(&s)
	return s
}

// setAllDefaults fills in unset fields with Swarm's API defaults.
func setAllDefaults(s *swarm.ServiceSpec) {
	t := &s.TaskTemplate
	t.RestartPolicy = cmp.Or(t.RestartPolicy, &swarm.RestartPolicy{})
	*t = cluster.WithShownDefaults(*t) // copies what is changed below
	if c := t.ContainerSpec; c != nil {
		c.StopGracePeriod = cmp.Or(c.StopGracePeriod, new(10*time.Second))
		c.DNSConfig = cmp.Or(c.DNSConfig, &swarm.DNSConfig{})
	}

	t.Resources = cmp.Or(t.Resources, &swarm.ResourceRequirements{})
	t.RestartPolicy.Delay = cmp.Or(t.RestartPolicy.Delay, new(5*time.Second))
	t.Placement = cmp.Or(t.Placement, &swarm.Placement{})

	if !cluster.IsJob(s) { // jobs must not have one, and clients send this spec back
		for _, u := range []**swarm.UpdateConfig{&s.UpdateConfig, &s.RollbackConfig} {
			c := *cmp.Or(*u, &swarm.UpdateConfig{Parallelism: 1})
			c.Monitor = cmp.Or(c.Monitor, 5*time.Second)
			*u = &c
		}
	}

	*s = WithStoredDefaults(*s)
	e := endpointSpec(*s)
	s.EndpointSpec = &e
}

// showDefaults applies [cluster.WithShownDefaults] to both specs of a service that is about to be sent to a client.
func showDefaults(s *swarm.Service) {
	s.Spec.TaskTemplate = cluster.WithShownDefaults(s.Spec.TaskTemplate)
	if s.PreviousSpec != nil {
		previous := *s.PreviousSpec
		previous.TaskTemplate = cluster.WithShownDefaults(previous.TaskTemplate)
		s.PreviousSpec = &previous
	}
}

// WithStoredDefaults fills in the fields that Swarm stores even when the user leaves them out: the mode's counts, the
// update failure action and order, the endpoint mode, each port's protocol and publish mode, and each mount's type.
//
// A service that deploys safely has other defaults for the failure action and the order. They stay empty, because a
// value that was filled in could not be told from the user's own.
func WithStoredDefaults(s swarm.ServiceSpec) swarm.ServiceSpec {
	s.Mode = modeWithDefaults(s.Mode)
	for _, u := range []**swarm.UpdateConfig{&s.UpdateConfig, &s.RollbackConfig} {
		if *u != nil && !cluster.IsComposeMode(s.Labels) {
			c := **u
			c.FailureAction = cmp.Or(c.FailureAction, swarm.UpdateFailureActionPause)
			c.Order = cmp.Or(c.Order, swarm.UpdateOrderStopFirst)
			*u = &c
		}
	}

	if s.EndpointSpec != nil {
		e := endpointSpec(s)
		e.Ports = slices.Clone(e.Ports)
		for i := range e.Ports {
			e.Ports[i].Protocol = cmp.Or(e.Ports[i].Protocol, network.TCP)
			e.Ports[i].PublishMode = cmp.Or(e.Ports[i].PublishMode, swarm.PortConfigPublishModeIngress)
		}

		s.EndpointSpec = &e
	}

	if s.TaskTemplate.ContainerSpec != nil {
		c := *s.TaskTemplate.ContainerSpec
		c.Mounts = slices.Clone(c.Mounts)
		for i := range c.Mounts {
			c.Mounts[i].Type = cmp.Or(c.Mounts[i].Type, mount.TypeBind)
		}

		s.TaskTemplate.ContainerSpec = &c
	}

	return s
}

// modeWithDefaults fills in Docker's default mode and counts.
func modeWithDefaults(m swarm.ServiceMode) swarm.ServiceMode {
	one := uint64(1)
	switch {
	case m == swarm.ServiceMode{}:
		m.Replicated = &swarm.ReplicatedService{Replicas: &one}
	case m.Replicated != nil && m.Replicated.Replicas == nil:
		m.Replicated = &swarm.ReplicatedService{Replicas: &one}
	case m.ReplicatedJob != nil:
		j := *m.ReplicatedJob
		if j.MaxConcurrent == nil {
			j.MaxConcurrent = &one
		}

		if j.TotalCompletions == nil {
			j.TotalCompletions = j.MaxConcurrent
		}

		m.ReplicatedJob = &j
	}

	return m
}
