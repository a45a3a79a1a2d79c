package control

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// setAllDefaults fills in unset fields with Swarm's API defaults.
func setAllDefaults(s *swarm.ServiceSpec) {
	t := &s.TaskTemplate
	if c := t.ContainerSpec; c != nil {
		cc := *c
		if cc.StopGracePeriod == nil {
			d := 10 * time.Second
			cc.StopGracePeriod = &d
		}

		if cc.DNSConfig == nil {
			cc.DNSConfig = &swarm.DNSConfig{}
		}

		if cc.Isolation == "" {
			cc.Isolation = "default"
		}

		t.ContainerSpec = &cc
	}

	if t.Resources == nil {
		t.Resources = &swarm.ResourceRequirements{}
	}

	r := swarm.RestartPolicy{}
	if t.RestartPolicy != nil {
		r = *t.RestartPolicy
	}

	if r.Condition == "" {
		r.Condition = swarm.RestartPolicyConditionAny
	}

	if r.Delay == nil {
		d := 5 * time.Second
		r.Delay = &d
	}

	if r.MaxAttempts == nil {
		r.MaxAttempts = new(uint64)
	}

	t.RestartPolicy = &r
	if t.Placement == nil {
		t.Placement = &swarm.Placement{}
	}

	if t.Runtime == "" {
		t.Runtime = swarm.RuntimeContainer
	}

	for _, u := range []**swarm.UpdateConfig{&s.UpdateConfig, &s.RollbackConfig} {
		if *u == nil && !isJob(s.Mode) { // jobs must not have one, and clients send this spec back
			*u = &swarm.UpdateConfig{Parallelism: 1, Monitor: 5 * time.Second}
		}
	}

	*s = withStoredDefaults(*s)
	e := endpointSpec(*s)
	s.EndpointSpec = &e
}

// withStoredDefaults fills in the fields that Swarm stores even when the user leaves them out: the mode's counts, the
// update failure action and order, the endpoint mode, and each port's protocol and publish mode.
func withStoredDefaults(s swarm.ServiceSpec) swarm.ServiceSpec {
	s.Mode = modeWithDefaults(s.Mode)
	for _, u := range []**swarm.UpdateConfig{&s.UpdateConfig, &s.RollbackConfig} {
		if *u != nil {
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
