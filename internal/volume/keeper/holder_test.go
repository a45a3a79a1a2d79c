package keeper

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

func TestWhatBringsACopyForward(t *testing.T) {
	for name, change := range map[string]func(*testSwarm){
		"the stack falls asleep": func(s *testSwarm) { s.change(func() { s.usedUntil = time.Now() }) },
		"the volume fails over by itself": func(s *testSwarm) {
			s.update(func(v *cluster.Volume) { v.Settings.RecoverAfter = 10 * time.Second })
			s.ahead.Add(int64(3 * time.Minute))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			s.copyToB(0)

			written := time.Now()
			change(s)
			s.b.waitReport("the copy is renewed", func(r report) bool { return r.CopiedAt.After(written) })
		})
	}
}
