package volume

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

func TestOutagesNameTheirDatabases(t *testing.T) {
	for _, tc := range []struct {
		outage       Outage
		recoverAfter time.Duration
		want         string
	}{
		{Outage{NodeID: "a", StopsTasks: true}, 0, "db.1 (volume data) will be down"},
		{Outage{NodeID: "a", StopsTasks: true}, time.Minute, "does not fail over"},
		{Outage{NodeID: "b", StopsTasks: true}, time.Minute, ""},
		{Outage{NodeID: "a"}, 0, ""},
		{Outage{NodeID: "a"}, time.Minute, "may be paused"},
		{Outage{NodeID: "b", LosesQuorum: true}, 0, ""},
		{Outage{NodeID: "b", LosesQuorum: true}, time.Minute, "may be paused"},
	} {
		v := cluster.VolumeStatus{Name: "data", HomeID: "a", UsedBy: []string{"db.1"}}
		v.Settings.RecoverAfter = tc.recoverAfter
		if got := tc.outage.describeEffect(v); !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}

func TestRetiringDoesNotWaitSilentlyForLostData(t *testing.T) {
	const advice = "shoal volume recover data"
	all := []cluster.VolumeStatus{{HomeID: "a"}}
	all[0].Problems = []cluster.VolumeProblem{{Kind: cluster.VolumeLost, Text: advice}}

	var out strings.Builder
	if err := checkNoneStranded(&out, all, "b"); err != nil {
		t.Errorf("another node: got %v, want no error", err)
	}
	if err := checkNoneStranded(&out, all, "a"); !strings.Contains(fmt.Sprint(err), advice) {
		t.Errorf("the volume's node: got %v, want %q", err, advice)
	}

	all[0].Settings.RecoverAfter = time.Minute
	if err := checkNoneStranded(&out, all, "a"); err != nil || out.Len() == 0 {
		t.Errorf("with automatic failover: got %v and %q, want only a notice", err, &out)
	}
}
