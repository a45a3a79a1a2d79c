package control_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

var edgeSpec = cluster.EdgeSpec{Email: "ops@example.test", CA: "https://ca.test/dir"}

// newEdgeControl returns a swarm whose only node is the manager edge1.
func newEdgeControl(t *testing.T) (*control.Control, *store.Store) {
	c, s := controltest.New(t, fakeRegistry{})
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		for n := range store.List[*cluster.Node](tx.Snapshot) {
			tx.Write(store.Delete(n))
		}

		n := &cluster.Node{Level: cluster.Level}
		n.ID, n.Description.Hostname, n.Spec.Role = "edge1", "edge1", swarm.NodeRoleManager
		tx.Write(store.Create(n))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return c, s
}

func labeledSpec(name, key, value string) swarm.ServiceSpec {
	s := spec(name, 1)
	s.Labels = map[string]string{key: value}
	return s
}

func TestRefusedEnablingChangesNothing(t *testing.T) {
	check := func(c *control.Control, s *store.Store, settings cluster.EdgeSpec, want string) {
		t.Helper()
		before := s.Index()
		err := c.EnableEdge(t.Context(), settings)
		if err == nil || !strings.Contains(err.Error(), want) || s.Index() != before {
			t.Errorf("%v, want %q and no write", err, want)
		}
	}

	c, s := newEdgeControl(t)
	for want, change := range map[string]func(*cluster.EdgeSpec){
		"invalid email":      func(s *cluster.EdgeSpec) { s.Email = "ops" },
		"https:// URL":       func(s *cluster.EdgeSpec) { s.CA = "" },
		"PEM file":           func(s *cluster.EdgeSpec) { s.CACert = "x" },
		"invalid constraint": func(s *cluster.EdgeSpec) { s.Constraints = []string{"a=b"} },
		"at most 1000":       func(s *cluster.EdgeSpec) { s.Constraints = make([]string, 1001) },
		"no node meets":      func(s *cluster.EdgeSpec) { s.Constraints = []string{"node.labels.a==b"} },
	} {
		settings := edgeSpec
		change(&settings)
		check(c, s, settings, want)
	}

	mustCreate(t, c, spec("traefik", 1,
		swarm.PortConfig{PublishedPort: 443, TargetPort: 443, PublishMode: swarm.PortConfigPublishModeHost}))
	mustCreate(t, c, labeledSpec("app", "traefik.http.middlewares.m.plugin.x", "1"))
	check(c, s, edgeSpec, "service traefik publishes port 443/tcp")
	check(c, s, edgeSpec, `service app: label "traefik.http.middlewares.m.plugin.x"`)
}

func TestTheEdgeRestrictsServicesOnlyWhileEnabled(t *testing.T) {
	c, s := newEdgeControl(t)
	if err := c.EnableEdge(t.Context(), edgeSpec); err != nil {
		t.Fatal(err)
	}

	onHost := labeledSpec("host", "shoal.http", "a.test")
	onHost.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: cluster.HostNetwork}}
	refused := map[string]swarm.ServiceSpec{
		"in use by the edge": spec("proxy", 1, port(80, 80)),
		"publish the port":   labeledSpec("db", "traefik.tcp.routers.db.rule", "x"),
		"host's network":     onHost,
	}
	for want, service := range refused {
		_, err := c.CreateService(t.Context(), service, control.UpdateOptions{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}

	if err := c.DisableEdge(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, service := range refused {
		mustCreate(t, c, service)
	}

	if db, _ := s.Snapshot().ServiceByName("db"); s.Snapshot().NeedsMesh(db) {
		t.Error("Traefik's labels cost a mesh address while the edge is disabled")
	}

	created, err := c.CreateService(t.Context(), labeledSpec("web", "shoal.http", "a.test"), control.UpdateOptions{})
	if err != nil || !strings.Contains(strings.Join(created.Warnings, ""), "shoal edge enable") {
		t.Error(created, err)
	}
}

func TestLabelsThatServeLessThanUnderTraefikGetAWarning(t *testing.T) {
	c, _ := newEdgeControl(t)
	if err := c.EnableEdge(t.Context(), edgeSpec); err != nil {
		t.Fatal(err)
	}

	const rule = "traefik.http.routers.r.rule"
	misplaced := spec("misplaced", 1)
	misplaced.TaskTemplate.ContainerSpec.Labels = map[string]string{rule: "Host(`a.test`)"}
	mustCreate(t, c, labeledSpec("secure", "shoal.http", "c.test"))

	for want, service := range map[string]swarm.ServiceSpec{
		"deploy.labels":    misplaced,
		"serves only HTTP": labeledSpec("plain", rule, "Host(`b.test`)"),
		"":                 labeledSpec("twin", rule, "Host(`c.test`)"),
	} {
		created, err := c.CreateService(t.Context(), service, control.UpdateOptions{})
		got := strings.Join(created.Warnings, "")
		if err != nil || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, %v, want %q", service.Name, got, err, want)
		}
	}
}
