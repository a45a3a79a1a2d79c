package agent_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// serverEngine has containers that log, write and accept a connection at these intervals.
type serverEngine struct {
	*fakeEngine
	logs, writes, accepts time.Duration
}

func countIntervals(d time.Duration) uint64 { return uint64(time.Now().UnixNano() / int64(d)) }

func (e serverEngine) Logs(_ context.Context, _ string, _ engine.LogOptions, each func(engine.LogLine) error) error {
	return each(engine.LogLine{Time: time.Now().Truncate(e.logs)})
}

func (e serverEngine) Activity(context.Context, string) (engine.Activity, error) {
	return engine.Activity{WrittenBytes: countIntervals(e.writes)}, nil
}

func (e serverEngine) Contacts(context.Context, string) (engine.Contacts, error) {
	return engine.Contacts{Accepted: countIntervals(e.accepts)}, nil
}

func TestOnlyAServersOwnSteadyOutputCountsAsWork(t *testing.T) {
	const never = 24 * time.Hour

	for name, c := range map[string]struct {
		server serverEngine
		want   bool
	}{
		"a job":               {serverEngine{nil, time.Second, time.Second, never}, true},
		"a job beside probes": {serverEngine{nil, time.Second, time.Second, 30 * time.Second}, true},
		"only probes":         {serverEngine{nil, 5 * time.Second, 5 * time.Second, 5 * time.Second}, false},
		"checkpoints":         {serverEngine{nil, time.Minute, time.Second, never}, false},
		"only log lines":      {serverEngine{nil, time.Second, never, never}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, task := newRoutedFixture(t, "0.0.0.0:3000")
				f.setServiceLabel(cluster.LabelSleepAfter, "1h")
				c.server.fakeEngine = f.eng
				f.customEngine = c.server
				f.startAgent()
				f.createTasks(task)
				settle(5 * time.Minute)

				report, _ := f.srv.Use(task.NodeID)
				if report == nil {
					t.Fatal("the node has reported no use")
				}
				if work := report.Work["svc"]; (work.Output != "") != c.want || (work.QuietFor != 0) != c.want {
					t.Errorf("got %+v, want output: %t", work, c.want)
				}
			})
		})
	}
}
