package stacks_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/transition"
)

func TestOperatorCannotLiftABindAddressByARename(t *testing.T) {
	w := newEdgeSwarm(t)
	loopback := label(cluster.LabelPublishAddress, "127.0.0.1")
	rename := func(name string, settings ...string) error {
		sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith(name, settings...)})
		sub.Prune = true
		return errorOf(w.SubmitStack(w.anna, "shop", sub))
	}

	w.want(w.deploy(w.root, "shop_db", hostPort(5432), loopback), "")
	w.want(rename("shop_postgres", hostPort(5432)), "on more addresses")
	w.want(rename("shop_postgres", hostPort(5433)), "on more addresses")
	w.want(rename("shop_postgres", hostPort(5432), loopback), "")
}

// Version 0.6 has accepted such a port.
func TestAnEarlierPortAroundTheSignIn(t *testing.T) {
	w := newEdgeSwarm(t)
	w.serveConsole()
	settings := strings.Join([]string{label("shoal.http", "shop.test"), signInLabel, hostPort(8080),
		label(cluster.LabelPublishAddress, "203.0.113.7")}, ",")
	w.want(w.deploy(w.root, "shop_web", settings, label(cluster.LabelPublishAddress, "127.0.0.1")), "")

	s, _ := w.Replica().ServiceByName("shop_web")
	earlier := s.Clone().(*cluster.Service)
	earlier.Spec.Labels[cluster.LabelPublishAddress] = "203.0.113.7"
	w.put(store.PutSpec(earlier))

	stack, err := w.Stack(w.root, "shop", false)
	w.want(err, "")
	if stack.Services[0].RequiresSignIn || !strings.Contains(fmt.Sprint(stack.Reminders), "on port 8080 without") {
		t.Errorf("got %+v and the reminders %q, want the port and no sign-in", stack.Services[0], stack.Reminders)
	}

	w.want(w.deploy(w.root, "shop_web", settings, scaledTo(0)), "")
	w.wantOutcome("everybody can reach its published port 8080", func() error {
		sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop_web", settings)})
		return errorOf(w.SubmitStack(w.root, "shop", sub))
	})
}

func TestARestoreBringsBackAPortAroundTheSignIn(t *testing.T) {
	w := newEdgeSwarm(t)
	w.serveConsole()
	spec := w.specWith("shop_admin", label("shoal.http", "admin.test"), signInLabel, hostPort(8080),
		label(cluster.LabelPublishAddress, "203.0.113.7"))

	w.wantOutcome("everybody can reach", func() error {
		return errorOf(w.Control.CreateService(w.root, spec, control.UpdateOptions{}))
	})
	w.want(errorOf(w.Control.CreateService(w.root, spec, control.UpdateOptions{Back: transition.Restore})), "")
}

func TestAnOperatorsVariableCannotLiftABindAddressInARename(t *testing.T) {
	withStacks(t, func(r stackRig) {
		loopback := labeled(cluster.LabelPublishAddress, "127.0.0.1")
		r.deployAs(r.asAdmin(), r.readingDir(part("db", 1, serving(80), loopback)))
		r.storeDir(r.asOperator(), "0.0.0.0")

		renamed := r.readingDir(part("postgres", 1, serving(80)))
		renamed.Prune = true
		r.wantRefusal(r.asAdmin(), renamed, "on more addresses")
	})
}
