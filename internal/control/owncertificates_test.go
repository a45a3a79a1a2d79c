package control_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/edge/owncert/certtest"
	"shoal.dev/shoal/internal/edge/routes"
)

// certSwarm is a swarm of the latest level with the edge enabled.
type certSwarm struct {
	*control.Control
	t     *testing.T
	store *store.Store
}

func newCertSwarm(t *testing.T, hosts string) certSwarm {
	c, s := newEdgeControl(t)
	checkEdgeError(t, c.EnableEdge(t.Context(), edgeSpec), "")
	mustCreate(t, c, labeledSpec("web", "shoal.http", hosts))
	return certSwarm{c, t, s}
}

func (s certSwarm) createSecret(name, data string, labels map[string]string) {
	s.t.Helper()
	_, err := s.CreateSecret(s.t.Context(),
		swarm.SecretSpec{Annotations: swarm.Annotations{Name: name, Labels: labels}, Data: []byte(data)})
	checkEdgeError(s.t, err, "")
}

func (s certSwarm) setLabels(name string, labels map[string]string) error {
	secret, _ := s.store.Snapshot().SecretByName(name)
	spec := swarm.SecretSpec{Annotations: swarm.Annotations{Name: name, Labels: labels}}
	return s.UpdateSecret(s.t.Context(), name, secret.Version.Index, spec)
}

// add stores and adds a new certificate, and returns it.
func (s certSwarm) add(secret string, days int, names ...string) string {
	s.t.Helper()
	cert, key := certtest.New(s.t, days, names...)
	s.createSecret(secret, cert+key, nil)
	s.tryAdd(secret, "")
	return cert
}

func (s certSwarm) tryAdd(secret, want string) {
	s.t.Helper()
	_, err := s.AddEdgeCertificate(s.t.Context(), secret)
	checkEdgeError(s.t, err, want)
}

func (s certSwarm) rotate(ctx context.Context, secret, data, want string) {
	s.t.Helper()
	_, err := s.RotateSecret(ctx, secret, []byte(data))
	checkEdgeError(s.t, err, want)
}

// wantServed checks the chains that an edge gets, by name, and the hosts for which one is ordered.
func (s certSwarm) wantServed(want map[string]string, ordered string) {
	s.t.Helper()
	snap := s.store.Snapshot()
	table := routes.Build(snap)

	got := map[string]string{}
	for name, pair := range table.Config(snap, routes.Backends{}).Certificates {
		got[name] = pair.Chain
	}
	if !maps.Equal(got, want) {
		s.t.Errorf("serves %v, want %v", got, want)
	}
	if got := fmt.Sprint(table.CertificateHosts()); got != "map["+ordered+"]" {
		s.t.Errorf("orders %s, want %s", got, ordered)
	}
}

func TestOwnCertificatesServeTheirNames(t *testing.T) {
	s := newCertSwarm(t, "www.a.test,shop.a.test,deep.shop.a.test")
	wildcard := s.add("wildcard", 90, "*.a.test")
	exact := s.add("exact", 30, "www.a.test")
	s.add("shorter", 20, "www.a.test")
	s.wantServed(map[string]string{"*.a.test": wildcard, "www.a.test": exact}, "deep.shop.a.test:true")

	list, err := s.EdgeCertificates(t.Context())
	if err != nil || fmt.Sprint(list[0].Hosts, list[1].Hosts, list[2].Hosts) != "[www.a.test] [] [shop.a.test]" {
		t.Errorf("got %+v, %v", list, err)
	}

	before := s.store.Snapshot().OwnCertificates()["www.a.test"].Version
	s.tryAdd("exact", "")
	if after := s.store.Snapshot().OwnCertificates()["www.a.test"].Version; after != before {
		t.Errorf("adding it again changed the version from %v to %v", before, after)
	}

	checkEdgeError(t, s.RemoveSecret(t.Context(), "wildcard"), "run 'shoal edge cert rm wildcard' first")
	checkEdgeError(t, s.RemoveEdgeCertificate(t.Context(), "wildcard"), "")
	checkEdgeError(t, s.RemoveEdgeCertificate(t.Context(), "wildcard"), "not found")
	checkEdgeError(t, s.RemoveSecret(t.Context(), "wildcard"), "")
	s.wantServed(map[string]string{"www.a.test": exact}, "deep.shop.a.test:true shop.a.test:true")
}

func TestRotationReplacesAnOwnCertificateUnlessItCannotServe(t *testing.T) {
	s := newCertSwarm(t, "www.a.test")
	old := s.add("tls", 30, "www.a.test", "old.a.test")

	cert, key := certtest.New(t, 60, "www.a.test")
	expired, expiredKey := certtest.New(t, -1, "www.a.test")
	s.rotate(t.Context(), "tls", cert+expiredKey, "the key fits none")
	s.rotate(t.Context(), "tls", expired+expiredKey, "expired at")
	s.wantServed(map[string]string{"www.a.test": old, "old.a.test": old}, "")

	r, err := s.RotateSecret(t.Context(), "tls", []byte(key+cert))
	if err != nil || !strings.Contains(fmt.Sprint(r.Certificate.Warnings), "is not for old.a.test: ") {
		t.Errorf("got %+v, %v; want a warning of the lost name", r, err)
	}
	s.wantServed(map[string]string{"www.a.test": cert}, "")
	s.tryAdd(cluster.VersionedName("tls", 1), "is an old version")
}

func TestTheEndOfAnOwnCertificateShowsInItsRoutes(t *testing.T) {
	s := newCertSwarm(t, "www.a.test")
	s.add("tls", 30, "www.a.test")

	for _, tt := range []struct {
		days int
		want string
	}{
		{15, "own valid []"},
		{17, "own valid [the certificate expires on"},
		{31, "own expired [the certificate expired on"},
	} {
		s.store.SetClock(func() time.Time { return time.Now().AddDate(0, 0, tt.days) })
		status, err := s.Edge(t.Context())
		checkEdgeError(t, err, "")

		r := status.Routes[0]
		got := fmt.Sprint(r.CertificateSource, " ", r.Certificate, " ", r.Problems)
		if !strings.HasPrefix(got, tt.want) {
			t.Errorf("after %d days: got %s, want %s", tt.days, got, tt.want)
		}
	}
}

func TestTheConsoleUsesAnOwnCertificateForItsName(t *testing.T) {
	s := newCertSwarm(t, "www.a.test")
	cert := s.add("tls", 30, "*.a.test")

	pem := s.store.Snapshot().ConsoleKeyPair(cluster.ConsoleSpec{Host: "console.a.test"})
	if !strings.HasPrefix(string(pem), cert) {
		t.Errorf("got %d bytes, want the wildcard's certificate", len(pem))
	}
}

func TestNoOperatorReachesTheKeyOfAnOwnCertificate(t *testing.T) {
	s := newCertSwarm(t, "www.a.test")
	cert, key := certtest.New(t, 30, "www.a.test")
	next, nextKey := certtest.New(t, 30, "www.a.test")

	for name, labels := range map[string]map[string]string{
		"of-a-stack": {cluster.LabelStack: "shop"},
		"shared":     {roles.LabelShared: "true"},
	} {
		s.createSecret(name, cert+key, labels)
		s.tryAdd(name, "operators can read it")

		// The older version keeps the labels, and may have the same key.
		older := cluster.VersionedName(name, 1)
		s.rotate(t.Context(), name, key+cert, "")
		checkEdgeError(t, s.setLabels(name, nil), "")
		s.tryAdd(name, "secret "+older+" belongs to a stack or is shared")

		checkEdgeError(t, s.setLabels(older, nil), "")
		s.tryAdd(name, "")
		checkEdgeError(t, s.setLabels(name, labels), "would let operators read")
		checkEdgeError(t, s.setLabels(older, labels), "would let operators read")
	}

	operator := roles.WithPerson(t.Context(), roles.Person{Name: "ben", Grants: []cluster.Grant{"operator"}})
	s.rotate(operator, "shared", next+nextKey, "admin")
	checkEdgeError(t, s.RemoveEdgeCertificate(operator, "shared"), "admin")

	secret, _ := s.store.Snapshot().SecretByName("shared")
	reader := labeledSpec("shop_reader", cluster.LabelStack, "shop")
	reader.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{
		{SecretID: secret.ID, SecretName: "shared", File: &swarm.SecretReferenceFileTarget{Name: "key"}},
	}
	for _, ctx := range []context.Context{operator, t.Context()} {
		_, err := s.CreateService(ctx, reader, control.UpdateOptions{})
		checkEdgeError(t, err, "secret")
	}

	// A rotation would hand the next key to a service that has had the secret from before.
	checkEdgeError(t, s.RemoveEdgeCertificate(t.Context(), "shared"), "")
	mustCreate(t, s.Control, reader)
	s.tryAdd("shared", "service shop_reader can read secret shared")
}

func TestAnExternalAccountNeedsItsKey(t *testing.T) {
	s := newCertSwarm(t, "www.a.test")
	enable := func(id, secret, want string) {
		t.Helper()
		settings := edgeSpec
		settings.EABKeyID, settings.EABSecret = id, secret
		checkEdgeError(t, s.EnableEdge(t.Context(), settings), want)
	}

	s.createSecret("eab", "\uFEFFa+b/c2VjcmV0IQ==\r\n", nil)
	s.createSecret("json", `{"b64MacKey": "c2VjcmV0"}`, nil)
	enable("id", "", "needs both")
	enable("id", "c2VjcmV0", "--eab-secret: no secret has that name")
	enable("id", "json", "only the external account's HMAC key")
	enable("id", "eab", "")

	s.rotate(t.Context(), "eab", "not base64", "only the external account's HMAC key")
	operator := roles.WithPerson(t.Context(), roles.Person{Name: "ben", Grants: []cluster.Grant{"operator"}})
	s.rotate(operator, "eab", "c2VjcmV0", "admin")
	checkEdgeError(t, s.RemoveSecret(t.Context(), "eab"), "for its external account")
	enable("", "", "")
	checkEdgeError(t, s.RemoveSecret(t.Context(), "eab"), "")
}

func TestOnlyAnAdminChangesASecretOfNoStack(t *testing.T) {
	s := newCertSwarm(t, "www.a.test")
	operator := roles.WithPerson(t.Context(), roles.Person{Name: "ben", Grants: []cluster.Grant{"operator"}})
	s.createSecret("tsig", "key", nil)
	s.createSecret("shop_password", "word", map[string]string{cluster.LabelStack: "shop"})

	s.rotate(operator, "tsig", "other", "secret tsig needs an admin: it belongs to no stack")
	checkEdgeError(t, s.RemoveSecret(operator, "tsig"), "needs an admin")
	s.rotate(operator, "shop_password", "other", "")
}
