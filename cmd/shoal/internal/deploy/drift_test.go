package deploy

import (
	"slices"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestARestartIsNoDrift(t *testing.T) {
	got := listChangedKeys([]shoalapi.DryRunField{
		{Path: "force_update", From: "0", To: "1"},
		{Path: "deploy.replicas", From: "0", To: "1"},
		{Path: "environment[MODE]", From: "a", To: "b"},
	})
	if want := []string{"environment"}; !slices.Equal(got, want) {
		t.Errorf("got the keys %q, want %q", got, want)
	}
}
