package console

import (
	"encoding/json"
	"errors"
	"net/http"
	"testing"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestOnlyTheConfirmedRestoreBegins(t *testing.T) {
	begun := make(chan shoalapi.StackRestore, 3)
	run := func(point, basis string, isDryRun bool) (*wire.Preview, error) {
		c := &call{target: target{name: "shop"}, input: wire.Input{Revision: 8, Basis: basis}, isDryRun: isDryRun}
		c.api.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var request shoalapi.StackRestore
			if json.NewDecoder(r.Body).Decode(&request) == nil && !request.OnlyPlans {
				begun <- request
			}
			json.NewEncoder(w).Encode(shoalapi.StackRestorePlan{Point: point, PlannedOn: 9})
		})

		_, err := rollBackWithData(t.Context(), c)
		return c.plan, err
	}

	shown := must(run("first", "", true))
	_, err := run("second", shown.Basis, false)
	if failure, ok := errors.AsType[*wire.Error](err); !ok || failure.Preview == nil || len(begun) > 0 {
		t.Fatalf("with another restore point: got %v and %d restores, want only a new preview", err, len(begun))
	}

	if _, err := run("first", shown.Basis, false); err != nil || len(begun) != 1 {
		t.Fatalf("got %v and %d restores, want one", err, len(begun))
	}
	if got := <-begun; got.To != 8 || got.Point != "first" || *got.PlannedOn != 9 {
		t.Errorf("got %+v, want the request of the plan", got)
	}
}
