package stack_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// traefikFile returns a config of the stack infra, in which the chain staff has an IP allowlist.
func traefikFile(name, subnet string) swarm.ConfigSpec {
	return swarm.ConfigSpec{
		Annotations: swarm.Annotations{Name: name, Labels: inStack("infra")},
		Data: []byte("http: {middlewares: {staff: {chain: {middlewares: [vpn]}}, " +
			"vpn: {ipAllowList: {sourceRange: [" + subnet + "]}}}}"),
	}
}

func TestTheEdgesConfigWidensNoProtectedRoute(t *testing.T) {
	deploy := func(w *twoStacks, subnet string, allow ...string) error {
		sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith("infra_web")})
		sub.Configs, sub.Allow = []swarm.ConfigSpec{traefikFile("infra_traefik", subnet)}, allow
		return errorOf(w.SubmitStack(w.root, "infra", sub))
	}
	choose := func(w *twoStacks, config string) error {
		spec := cluster.EdgeSpec{Email: "a@pay.test", CA: "https://ca.test", TraefikConfig: config}
		return w.EnableEdge(w.root, spec)
	}
	changes := map[string]func(w *twoStacks, subnet string) error{
		"a deploy": func(w *twoStacks, subnet string) error { return deploy(w, subnet) },
		"Docker's deploy": func(w *twoStacks, subnet string) error {
			old, _ := w.Replica().ConfigByName("infra_traefik")
			return w.Control.UpdateConfig(w.root, old.ID, old.Version.Index, traefikFile("infra_traefik", subnet))
		},
		"a rotation": func(w *twoStacks, subnet string) error {
			return errorOf(w.Control.RotateConfig(w.root, "infra_traefik", traefikFile("", subnet).Data))
		},
		"another config": func(w *twoStacks, subnet string) error {
			name := "other" + subnet[len(subnet)-1:]
			w.want(errorOf(w.Control.CreateConfig(w.root, traefikFile(name, subnet))), "")
			return choose(w, name)
		},
	}

	for name, change := range changes {
		for _, isProtected := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", protected: ", isProtected), func(t *testing.T) {
				w := newEdgeSwarm(t)
				w.moveEdge("node.role==manager")
				w.want(w.takeStep("rm bank_web"), "")
				w.want(deploy(w, "10.0.0.0/16"), "")
				w.want(choose(w, "infra_traefik"), "")
				w.want(w.takeStep("pay_web .routers.r.rule=Host(`pay.test`) .routers.r.middlewares=staff@file"), "")
				w.put(store.Create(&cluster.Stack{ID: "pay", IsProtected: isProtected}))

				err := change(w, "10.0.0.0/8")
				if (err != nil) != isProtected || (isProtected && !strings.Contains(err.Error(), "vpn@file")) {
					t.Errorf("a wider list: got %v, want a refusal: %t", err, isProtected)
				}
				w.want(change(w, "10.0.0.0/24"), "")
				w.want(deploy(w, "10.0.0.0/9", shoalapi.AllowRestrictions), "")
			})
		}
	}
}

func TestARotationNamesWhatItIsAllowedToOpen(t *testing.T) {
	w := newEdgeSwarm(t)
	w.moveEdge("node.role==manager")
	w.want(w.takeStep("rm bank_web"), "")
	w.want(errorOf(w.Control.CreateConfig(w.root, traefikFile("traefik", "10.0.0.0/16"))), "")
	spec := cluster.EdgeSpec{Email: "a@pay.test", CA: "https://ca.test", TraefikConfig: "traefik"}
	w.want(w.EnableEdge(w.root, spec), "")
	w.want(w.takeStep("pay_web .routers.r.rule=Host(`pay.test`) .routers.r.middlewares=staff@file"), "")
	w.put(store.Create(&cluster.Stack{ID: "pay", IsProtected: true}))

	wider := traefikFile("traefik", "10.0.0.0/8")
	got, err := w.Control.RotateConfig(w.root, "traefik", wider.Data, shoalapi.AllowRestrictions)
	if err != nil || !strings.Contains(fmt.Sprint(got.Warnings), "could reach pay.test") {
		t.Errorf("got %+v and %v, want a warning about pay.test", got, err)
	}
}

func TestTheEdgesConfigOpensNoLock(t *testing.T) {
	w := newEdgeSwarm(t)
	w.moveEdge("node.role==manager")
	w.want(w.takeStep("rm bank_web"), "")
	w.want(errorOf(w.Control.CreateConfig(w.root, traefikFile("traefik", "10.0.0.0/16"))), "")
	w.want(w.EnableEdge(w.root, cluster.EdgeSpec{Email: "a@pay.test", CA: "https://ca.test",
		TraefikConfig: "traefik"}), "")
	w.want(w.takeStep("pay_web .routers.r.rule=Host(`pay.test`) .routers.r.middlewares=vpn@file"), "")

	rotate := func() error {
		everybody := traefikFile("", "0.0.0.0/0").Data
		return errorOf(w.Control.RotateConfig(w.root, "traefik", everybody, shoalapi.AllowRestrictions))
	}
	w.wantUnchanged(rotate, "shoal unlock pay.test")
	w.want(errorOf(w.Control.Unlock(w.root, shoalapi.UnlockRequest{Addresses: []string{"pay.test"}})), "")
	w.want(rotate(), "")
}
