package homes_test

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestWarnOfGrowth(t *testing.T) {
	type settings = cluster.VolumeSettings
	type state = cluster.BackupState
	const s = time.Second

	snap := plantest.New(t).Store.Snapshot()
	for _, tc := range []struct {
		settings settings
		state    state
		want     string
	}{
		{settings{}, state{}, ""}, // an older node reports no figures
		{settings{}, state{Froze: s, MaxSize: 2e9}, ""},
		{settings{}, state{Froze: 3 * s / 2}, "--freeze 5s db"},
		{settings{Freeze: 5 * s}, state{Froze: 3 * s / 2}, ""},
		{settings{Freeze: 60 * s}, state{Froze: 50 * s}, "--freeze 120s db"},
		{settings{Freeze: 120 * s}, state{Froze: 70 * s}, "cannot be raised"},
		{settings{Freeze: 15 * s, RecoverAfter: time.Minute}, state{Froze: 10 * s}, "--freeze 20s db"},
		{settings{}, state{MaxSize: 1.2e9}, "no room for a snapshot"},
		{settings{Backup: cluster.BackupSettings{Live: true}}, state{Froze: 2 * s, MaxSize: 1e9}, ""},
	} {
		v := &cluster.Volume{Name: "db", Home: "a", Settings: tc.settings}
		v.Reports = map[string]cluster.VolumeReport{"a": {Size: 1e9, Backup: tc.state}}
		if got := homes.WarnOfGrowth(snap, v); !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%+v, %+v: got %q, want %q", tc.settings, tc.state, got, tc.want)
		}
	}
}
