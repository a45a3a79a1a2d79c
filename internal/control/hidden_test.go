package control_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/roles"
)

// wantText expects an error or a warning with the text, and without the name of the stack bank.
func (w *twoStacks) wantText(got any, text string) {
	w.t.Helper()
	s := fmt.Sprint(got)
	if !strings.Contains(s, text) || strings.Contains(s, "bank_") && !strings.Contains(text, "bank_") {
		w.t.Errorf("got %q, want %q and no name of bank's", s, text)
	}
}

func (w *twoStacks) warningsOf(ctx context.Context, name string, settings ...string) []string {
	w.t.Helper()
	created, err := w.CreateService(ctx, w.specWith(name, settings...), control.UpdateOptions{})
	w.want(err, "")
	return created.Warnings
}

func meshPort(n int) string {
	return fmt.Sprintf(`"EndpointSpec":{"Ports":[{"TargetPort":80,"PublishedPort":%d}]}`, n)
}

func TestPortErrorsNameOnlyVisibleServices(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.Claim{ID: cluster.ClaimPort("tcp", 9001), Owner: "id", OwnerName: "bank_api"}))

	w.wantText(w.deploy(w.anna, "shop_web", hostPort(9001)), "in use by another stack's service as an ingress port")
	w.wantText(w.deploy(w.vera, "shop_web", hostPort(9001)), "in use by service 'bank_api' (id) as an ingress port")

	w.wantText(w.deploy(w.anna, "shop_web", meshPort(9001)), "in use by another stack's service as an ingress port")
	w.wantText(w.deploy(w.anna, "shop_web", meshPort(9000)), "by another stack's service as a host-published port")

	w.want(w.deploy(w.anna, "shop_web", meshPort(9002)), "")
	w.wantText(w.deploy(w.anna, "shop_api", meshPort(9002)), "in use by service 'shop_web'")
}

func TestWhatAnotherStackUsesDoesNotNameIt(t *testing.T) {
	w := newTwoStacks(t)
	both := []string{mountingSecret("shop_own"), onTask(`"Networks":[{"Target":"shop_own"}]`)}
	w.want(w.deploy(w.root, "bank_spy", both...), "")
	w.want(w.deploy(w.anna, "shop_web", both...), "")

	w.wantText(w.RemoveSecret(w.anna, "shop_own"), "following services: shop_web, (another stack's)")
	w.wantText(w.RemoveNetwork(w.anna, "shop_own", true), "in use by services shop_web, (another stack's)")
	w.wantText(errorOf(w.RotateSecret(w.anna, "shop_own", []byte("new"))), "would change another stack's service too")

	versions, err := w.SecretVersions(w.anna, "shop_own")
	w.want(err, "")
	w.wantText(versions[0].Services, "[shop_web]")
}

func TestACycleDoesNotNameAnotherStack(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.root, "bank_a", label("shoal.depends-on", "shop_web")), "")
	w.want(w.deploy(w.root, "bank_b", label("shoal.depends-on", "bank_a")), "")
	w.wantText(w.deploy(w.anna, "shop_web", label("shoal.depends-on", "bank_b")),
		"shop_web -> (another stack's) -> (another stack's) -> shop_web")
}

func TestARoutesProblemDoesNotNameAnotherStack(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.Edge{ID: cluster.SingletonID, Enabled: true}))
	w.want(w.deploy(w.root, "bank_site", label("shoal.http", "same.test=80")), "")
	w.wantText(w.warningsOf(w.root, "shop_site", label("shoal.http", "same.test=81")), "bank_site has the same rule")

	status, err := w.Edge(w.anna)
	w.want(err, "")
	if len(status.Routes) != 1 {
		t.Fatalf("got the routes %+v, want that of shop_site", status.Routes)
	}
	w.wantText(status.Routes[0].Problems, "conflicts with the labels of another stack's service")
}

func TestOperatorKeepsHiddenReferencesThatAnAdminGave(t *testing.T) {
	w := newTwoStacks(t)
	n, _ := w.store.Snapshot().NetworkByName("bank_own")
	secret, attached := mountingSecret("bank_own"), onTask(`"Networks":[{"Target":"`+n.ID+`"}]`)
	w.wantText(w.deploy(w.anna, "shop_web", secret), "secret not found: bank_own")
	w.wantText(w.deploy(w.anna, "shop_web", attached), "network "+n.ID+" not found")

	w.want(w.deploy(w.root, "shop_web", secret, attached), "")
	w.want(w.deploy(w.anna, "shop_web", secret, attached, threeReplicas), "")
}

func TestSharedRecordsExistWithoutTheirValues(t *testing.T) {
	w := newTwoStacks(t)
	shared := swarm.ConfigSpec{Data: []byte("hunter2")}
	shared.Name, shared.Labels = "motd", map[string]string{roles.LabelShared: "true", "note": "hunter2"}
	w.want(errorOf(w.CreateConfig(w.root, shared)), "")

	configs, err := w.Configs(w.anna, nil)
	if err != nil || len(configs) != 1 || configs[0].Spec.Data != nil || len(configs[0].Spec.Labels) != 1 {
		t.Errorf("got %+v and %v, want motd with one label and no data", configs, err)
	}

	w.want(errorOf(w.Secret(w.anna, "common")), "")
	w.want(errorOf(w.Network(w.anna, "common", true)), "")
	w.wantText(errorOf(w.Secret(w.anna, "loose")), "secret loose not found")
	w.wantText(errorOf(w.Secret(roles.WithPerson(t.Context(), roles.Person{}), "common")), "secret common not found")
}

// A request that changes nothing writes nothing, so the transaction's check never sees it.
func TestViewerCannotConfirmAGuess(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.SecretData{ID: "bank_own", Data: []byte("hunter2")}))
	secret, _ := w.store.Snapshot().SecretByName("bank_own")
	guess := swarm.SecretSpec{Annotations: secret.Spec.Annotations, Data: []byte("hunter2")}
	w.want(errorOf(w.RotateSecret(w.vera, "bank_own", guess.Data)), "operator:bank")
	w.want(w.UpdateSecret(w.vera, "bank_own", secret.Version.Index, guess), "operator:bank")

	s, _ := w.store.Snapshot().ServiceByName("bank_db")
	same := control.UpdateOptions{IfChanged: true}
	w.want(errorOf(w.UpdateService(w.vera, s.ID, s.Version.Index, s.Spec, same)), "operator:bank")
}

func TestTasksMoveWithTheirService(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.root, "shop_web"), "")
	s, _ := w.store.Snapshot().ServiceByName("shop_web")
	w.put(store.Create(&cluster.Task{Task: swarm.Task{ID: "t", ServiceID: s.ID, Annotations: s.Spec.Annotations}}))
	w.want(errorOf(w.Task(w.anna, "t")), "")

	w.want(w.deploy(w.root, "shop_web", label(cluster.LabelStack, "bank")), "")
	w.wantText(errorOf(w.Task(w.anna, "t")), "task t not found")

	w.want(w.RemoveService(w.root, "shop_web"), "") // `stack rm` waits for such tasks, by their own label
	w.want(errorOf(w.Task(w.anna, "t")), "")
}

// BenchmarkListServices lists 10 services of the stack shop among 2,000 of others.
func BenchmarkListServices(b *testing.B) {
	c, records := controltest.New(b, fakeRegistry{})
	_, err := records.Update(b.Context(), func(tx *store.Tx) error {
		for i := range 2010 {
			s := &cluster.Service{Service: swarm.Service{ID: cluster.NewID(), Spec: spec(fmt.Sprint("s", i), 1)}}
			s.Spec.Labels = inStack(map[bool]string{true: "shop", false: "bank"}[i < 10])
			tx.Write(store.Create(s))
		}
		return nil
	})
	if err != nil {
		b.Fatal(err)
	}

	for _, grant := range []cluster.Grant{"admin", "operator:shop", "viewer"} {
		b.Run(string(grant), func(b *testing.B) {
			ctx := roles.WithPerson(b.Context(), roles.Person{Grants: []cluster.Grant{grant}})
			b.ReportAllocs()
			for b.Loop() {
				if _, err := c.Services(ctx, nil, true); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
