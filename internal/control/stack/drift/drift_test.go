package drift_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/transition"
)

type edit func(*swarm.ServiceSpec)

func newSpec(edits ...edit) *swarm.ServiceSpec {
	s := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "s_web", Labels: map[string]string{}}}
	s.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}
	s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "v:1", Env: []string{"A=0", "B=0"}}
	s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{PublishedPort: 8080, TargetPort: 80}}}
	for _, apply := range edits {
		apply(s)
	}
	return s
}

func label(key, value string) edit { return func(s *swarm.ServiceSpec) { s.Labels[key] = value } }

func replicas(n uint64) edit { return func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &n } }

func publishing(ports ...uint32) edit {
	return func(s *swarm.ServiceSpec) {
		s.EndpointSpec.Ports = nil
		for _, port := range ports {
			s.EndpointSpec.Ports = append(s.EndpointSpec.Ports, swarm.PortConfig{PublishedPort: port, TargetPort: 80})
		}
	}
}

func container(apply func(*swarm.ContainerSpec)) edit {
	return func(s *swarm.ServiceSpec) { apply(s.TaskTemplate.ContainerSpec) }
}

func TestFind(t *testing.T) {
	autoscaled := label(cluster.LabelScaleMax, "9")
	for name, c := range map[string]struct {
		deployed, live []edit
		want           string
	}{
		"a restart": {live: []edit{func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }}},
		"a client's order and defaults": {live: []edit{func(s *swarm.ServiceSpec) {
			*s = control.WithAllDefaults(*s)
			s.TaskTemplate.Resources.Limits = &swarm.Limit{}
			slices.Reverse(s.TaskTemplate.ContainerSpec.Env)
		}}},
		"a policy": {live: []edit{func(s *swarm.ServiceSpec) {
			*s = policy.Fill(&cluster.PolicySpec{Default: cluster.Amounts{Pids: 5}, Egress: "none"}, *s)
		}}},
		"autoscaling":          {[]edit{autoscaled}, []edit{autoscaled, replicas(4)}, ""},
		"a stopped autoscaler": {[]edit{autoscaled}, []edit{autoscaled, replicas(0)}, "stopped deploy.replicas"},
		"a start":              {[]edit{replicas(0)}, nil, "replicas deploy.replicas"},
		"an empty label":       {live: []edit{label("a.b", "")}, want: "setting deploy.labels a.b"},
		"a dependency":         {live: []edit{label("shoal.depends-on", "db")}, want: "setting depends_on"},
		"a closed port":        {live: []edit{publishing()}, want: "restriction ports"},
		"one of two ports":     {[]edit{publishing(1, 2)}, []edit{publishing(2)}, "restriction ports"},
		"a moved port":         {live: []edit{publishing(9090)}, want: "setting ports"},
		"a wider egress list":  {[]edit{label(cluster.LabelEgress, "none")}, nil, "setting deploy.labels shoal.egress"},
		"a removed route":      {[]edit{label("shoal.http", "a.test=80")}, nil, "restriction deploy.labels shoal.http"},
		"a host, which is a value": {
			live: []edit{container(func(c *swarm.ContainerSpec) { c.Hosts = []string{"10.0.0.1 secret"} })},
			want: "setting extra_hosts",
		},
		"a variable with a list's name": {
			live: []edit{container(func(c *swarm.ContainerSpec) { c.Env = append(c.Env, "Env=x", "ForceUpdate=y") })},
			want: "setting environment Env, setting environment ForceUpdate",
		},
	} {
		var got []string
		for _, change := range drift.Find(drift.Service{Deployed: newSpec(c.deployed...), Live: newSpec(c.live...)}) {
			got = append(got, strings.TrimSpace(fmt.Sprint(change.Kind, " ", change.Setting, " ", change.Name)))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestClosedPortStaysClosedUnderAnotherNumber(t *testing.T) {
	s := drift.Service{Deployed: newSpec(), Live: newSpec(publishing())}
	for _, command := range []transition.Cause{transition.VariableChange, transition.StackRollback, transition.Restore} {
		got, _ := drift.Apply(drift.Request{Cause: command}, s, *newSpec(publishing(9090)))
		if ports := cluster.PortsOf(&got); len(ports) > 0 {
			t.Errorf("command %d: got the ports %v, want none", command, ports)
		}
	}
}

// settings are independent of each other. Each takes a value from 0 to 2, where 0 leaves it as [newSpec] has it.
var settings = []func(s *swarm.ServiceSpec, value int){
	func(s *swarm.ServiceSpec, v int) { s.TaskTemplate.ContainerSpec.Image = fmt.Sprint("v:1", v) },
	func(s *swarm.ServiceSpec, v int) { s.TaskTemplate.ContainerSpec.Env[0] = fmt.Sprint("A=", v) },
	func(s *swarm.ServiceSpec, v int) { s.TaskTemplate.ContainerSpec.Env[1] = fmt.Sprint("B=", v) },
	func(s *swarm.ServiceSpec, v int) { s.TaskTemplate.ContainerSpec.Args = []string{"x", fmt.Sprint(v)} },
	func(s *swarm.ServiceSpec, v int) { s.Labels["a.b"] = strings.Repeat("x", v-1) },
	func(s *swarm.ServiceSpec, v int) { *s.Mode.Replicated.Replicas += uint64(v) },
	func(s *swarm.ServiceSpec, v int) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: "volume", Source: fmt.Sprint("d", v), Target: "/d"}}
	},
	func(s *swarm.ServiceSpec, v int) {
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 1<<60 + int64(v)}}
	},
	func(s *swarm.ServiceSpec, v int) {
		s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: time.Duration(v)}
	},
	func(s *swarm.ServiceSpec, v int) {
		if s.UpdateConfig == nil {
			s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1}
		}
		s.UpdateConfig.Monitor = time.Duration(v)
	},
}

func specWith(values []int) *swarm.ServiceSpec {
	s := newSpec()
	for i, value := range values {
		if value > 0 {
			settings[i](s, value)
		}
	}
	return s
}

func TestVariableChangeIsAThreeWayMerge(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	vary := func(values []int) []int {
		values = slices.Clone(values)
		for range random.IntN(5) {
			values[random.IntN(len(values))] = random.IntN(3)
		}
		return values
	}

	for range 300 {
		deployed := vary(vary(make([]int, len(settings))))
		live, next := vary(deployed), vary(deployed)
		want := slices.Clone(live)
		for i := range want {
			if next[i] != deployed[i] {
				want[i] = next[i]
			}
		}

		s := drift.Service{Deployed: specWith(deployed), Live: specWith(live)}
		got, _ := drift.Apply(drift.Request{Cause: transition.VariableChange}, s, *specWith(next))
		if !control.SameSpec(got, *specWith(want)) {
			t.Fatalf("deployed %v, live %v, next %v: got %+v, want %v", deployed, live, next, got, want)
		}
		if clean := drift.Without(s, drift.Find(s), s.Live); !control.SameSpec(clean, *s.Deployed) {
			t.Fatalf("deployed %v, live %v: got %+v without the changes, want what was deployed", deployed, live, clean)
		}
	}
}
