package stack_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

// releases deploys single services to two workers.
type releases struct {
	*controltest.Workers
	control *control.Control
}

func newReleases(t *testing.T) *releases {
	r := &releases{}
	r.control, r.Workers = controltest.NewWorkers(t, volumeRegistry{})
	return r
}

type specOption func(*swarm.ServiceSpec)

func withSteps(commands ...string) specOption {
	var steps []cluster.Hook
	for _, c := range commands {
		steps = append(steps, cluster.Hook{Command: []string{c}})
	}
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelPreStart: cluster.FormatHooks(steps)}
	}
}

func withReplicas(n uint64) specOption {
	return func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &n }
}

func dependingOn(services string) specOption {
	return func(s *swarm.ServiceSpec) { s.Labels["shoal.depends-on"] = services }
}

func onFailure(action swarm.FailureAction) specOption {
	return func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{FailureAction: action} }
}

func asJob(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}} }

var migrating = withSteps("migrate")

// send creates or updates a service with the image v:VERSION.
func (r *releases) send(ctx context.Context, name string, version int, options ...specOption) {
	r.Helper()
	s := spec(name, 1)
	s.Labels = map[string]string{}
	s.TaskTemplate.ContainerSpec.Image = fmt.Sprint("v:", version)
	for _, apply := range options {
		apply(&s)
	}

	var err error
	if old, ok := r.Store.Snapshot().ServiceByName(name); ok {
		_, err = r.control.UpdateService(ctx, name, old.Version.Index, s, control.UpdateOptions{})
	} else {
		_, err = r.control.CreateService(ctx, s, control.UpdateOptions{})
	}
	if err != nil {
		r.Fatal(err)
	}
}

func (r *releases) deploy(name string, version int, options ...specOption) {
	r.Helper()
	r.send(r.Context(), name, version, options...)
	r.Settle()
}

func (r *releases) rollBack(name string) {
	r.Helper()
	s := r.service(name)
	options := control.UpdateOptions{Rollback: "previous"}
	if _, err := r.control.UpdateService(r.Context(), name, s.Version.Index, s.Spec, options); err != nil {
		r.Fatal(err)
	}
	r.Settle()
}

func (r *releases) service(name string) *cluster.Service {
	s, _ := r.Store.Snapshot().ServiceByName(name)
	return s
}

func (r *releases) task(name string) *cluster.Task {
	r.Helper()
	for _, t := range r.Running() {
		if strings.HasPrefix(t.Name(), name) {
			return t
		}
	}
	r.Fatalf("no task %s runs", name)
	return nil
}

// exit ends the running task with that name.
func (r *releases) exit(name string, code int) {
	r.Helper()
	status := swarm.TaskStatus{State: swarm.TaskStateComplete, ContainerStatus: &swarm.ContainerStatus{ExitCode: code}}
	if code != 0 {
		status.State = swarm.TaskStateFailed
	}
	r.Report(r.task(name).ID, status)
	r.Settle()
}

// want compares what runs, as NAME=VERSION.
func (r *releases) want(want string) {
	r.Helper()
	var got []string
	for _, t := range r.Running() {
		got = append(got, t.Name()+"="+strings.TrimPrefix(t.Spec.ContainerSpec.Image, "v:"))
	}
	if strings.Join(got, " ") != want {
		r.Fatalf("got the tasks %q, want %q", got, want)
	}
}

// wantStatus compares a service's update message, in which any node is NODE.
func (r *releases) wantStatus(name, want string) {
	r.Helper()
	got := ""
	if u := r.service(name).UpdateStatus; u != nil {
		got = strings.NewReplacer("host-a", "NODE", "host-b", "NODE").Replace(u.Message)
	}
	if got != want {
		r.Fatalf("got the status %q of %s, want %q", got, name, want)
	}
}

func spec(name string, replicas uint64, ports ...swarm.PortConfig) swarm.ServiceSpec {
	s := swarm.ServiceSpec{}
	s.Name = name
	s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	s.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	if len(ports) > 0 {
		s.EndpointSpec = &swarm.EndpointSpec{Ports: ports}
	}
	return s
}
