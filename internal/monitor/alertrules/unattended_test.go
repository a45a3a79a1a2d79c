package alertrules

import (
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/link/pki"
)

func TestFailingRenewalIsReportedAfterADay(t *testing.T) {
	f := newFixture(t)
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{"shoal.http": "a.test=80"} })
	f.Put(&cluster.Edge{Enabled: true}, &cluster.Certificate{
		ID:       "a.test",
		Pair:     httproute.KeyPair{Chain: "x"},
		RenewAt:  f.Now,
		NotAfter: f.Now.Add(30 * day),
		Problem:  "no such host",
	})

	f.pass(day - time.Second)
	f.expect()
	f.pass(time.Second)
	f.expect("site-certificate: cannot be renewed, and is valid only until 2030-01-31 01:00 UTC: no such host")

	plantest.Change(f.Swarm, "a.test", func(c *cluster.Certificate) { c.Problem, c.RetryAt = "", f.Now }) // a retry
	f.expect("site-certificate: cannot be renewed")
	f.pass(22 * day)
	f.expect("site-certificate!: cannot be renewed")
}

func TestAuthoritiesExpire(t *testing.T) {
	f := newFixture(t)
	ca, err := pki.NewAuthority(f.Now.Add((181 - 20*365) * day))
	if err != nil {
		t.Fatal(err)
	}

	console := &cluster.Console{Enabled: true, Spec: cluster.ConsoleSpec{SelfSigned: true}}
	console.CA.Cert = string(ca.Cert)
	f.Put(ca, console)
	f.expect()
	f.pass(day)
	f.expect("ca-expires: is valid only until 2030-07-01", "ca-expires: is valid only until 2030-07-01")
}

func TestRefusedRegistryLogin(t *testing.T) {
	f := newFixture(t)
	f.Put(&cluster.RegistryLogin{Spec: cluster.RegistryLoginSpec{Prefix: "a.test"}})
	f.expect()
	f.signals.RefusedLogins = map[string]bool{"a.test": true}
	f.expect("registry-login: is refused")
}

func TestAlertNamesTheCommandForAnExpiredWorker(t *testing.T) {
	const prefix = "node-down: is down because its certificate has expired: "
	f := newFixture(t)
	f.Node("b", func(n *cluster.Node) { n.Status = swarm.NodeStatus{State: swarm.NodeStateDown, Addr: "192.0.2.1"} })
	f.signals.ExpiredWorkers = map[string]netip.Addr{"b": netip.MustParseAddr("192.0.2.1")}
	f.expect(prefix + "run 'shoal node readmit host-b'")
	f.signals.ExpiredWorkers["b"] = netip.MustParseAddr("192.0.2.99")
	f.expect(prefix + "it connects from a new address: if 192.0.2.99 is your machine")
}

func TestServerThatIsDone(t *testing.T) {
	for _, makeServer := range []func(*cluster.Service){
		func(s *cluster.Service) {
			s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 80}}}
		},
		func(s *cluster.Service) {
			s.Spec.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "true"}}
		},
	} {
		f := newFixture(t)
		f.web(func(s *cluster.Service) {
			s.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure}
		})
		f.end("web1", swarm.TaskStateComplete, "")
		f.end("web2", swarm.TaskStateComplete, "")
		f.expect()

		f.web(makeServer)
		f.expect("service-exited: has exited with code 0")
		f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{cluster.LabelReadyPort: "false"} })
		f.expect()

		f.web(func(s *cluster.Service) { s.Spec.Labels = nil })
		f.Service("app", 0, func(s *cluster.Service) {
			s.Spec.Labels = map[string]string{"shoal.depends-on": "web:" + cluster.ServiceCompleted}
		})
		f.expect()
	}
}

// runCurrentSpec lets tasks begin to run the service's spec now.
func (f *fixture) runCurrentSpec(ids ...string) {
	spec := plantest.Get[*cluster.Service](f.Swarm, "web").Spec.TaskTemplate
	for _, id := range ids {
		plantest.Change(f.Swarm, id, func(t *cluster.Task) { t.Spec, t.RunningAt = spec, f.Now })
	}
}

func TestLiveDeployGetsNoTimeToStart(t *testing.T) {
	f := newFixture(t)
	f.Put(&cluster.Stack{ID: "shop", Outcomes: []cluster.Outcome{{Number: 1}}})
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{cluster.LabelStack: "shop"} })
	f.runCurrentSpec("web1", "web2")
	f.end("web1", swarm.TaskStateFailed, "exit 3")
	f.end("web2", swarm.TaskStateFailed, "exit 3")
	f.expect("service-down after 5m0s")

	plantest.Change(f.Swarm, "shop", func(s *cluster.Stack) { s.Latest().State = cluster.RevisionLive })
	f.expect("service-down: has 0 of 2 tasks")

	f.web(func(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Image = "other" })
	f.expect("service-down after 5m0s")
}

func TestHealedRestartIsNoFailedUpdate(t *testing.T) {
	f := newFixture(t)
	f.web(func(s *cluster.Service) {
		s.PreviousSpec = new(s.Spec)
		cluster.RequestRestart(&s.Spec.TaskTemplate)
	})
	f.update(swarm.UpdateStatePaused)

	for _, id := range []string{"web1", "web2"} {
		f.expect("update-failed")
		f.runCurrentSpec(id)
		f.expect("update-failed")
		f.pass(time.Minute)
	}
	f.expect()

	f.web(func(s *cluster.Service) {
		s.PreviousSpec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "old"}
	})
	f.expect("update-failed")
}
