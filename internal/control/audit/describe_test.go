package audit

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestVersionIsNoSetting(t *testing.T) {
	e := store.Event{Kind: cluster.KindAlertRule, Old: &cluster.AlertRule{StateVersion: 7}, New: &cluster.AlertRule{}}
	if got := describe(e).Detail; got != "same settings" {
		t.Errorf("an unchanged rule has the detail %q", got)
	}
}
