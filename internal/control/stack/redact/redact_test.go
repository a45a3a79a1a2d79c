package redact

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestRemovedVariableStaysMaskedWhileATaskHasIt(t *testing.T) {
	records := plantest.New(t).Store
	read := &cluster.Inputs{Variables: []cluster.InputVariable{{Name: "PW", Source: cluster.InputFromSwarm}}}
	_, err := records.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(&cluster.Stack{ID: "shop", Outcomes: []cluster.Outcome{{Inputs: read}}}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	task := &cluster.Task{}
	task.Labels = map[string]string{cluster.LabelStack: "shop"}
	task.Spec.ContainerSpec = &swarm.ContainerSpec{
		Env: []string{"PW=former-one", "URL=postgres://app:former-two@db", "MODE=production"},
	}

	got := ForTask(records.Snapshot(), task).Hide("former-one and former-two failed in production")
	if want := "${PW} and ${URL} failed in production"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
