package stack_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// unvisitedCrash is a release that has written a log and crashed, before anybody could reach it.
type unvisitedCrash struct {
	// logsSource is how the spec names the volume of the log, and logsName what that expands to.
	logsSource, logsName string

	oldListens bool
	newSockets *cluster.Sockets
	writes     cluster.Writes
	// copyReport has the ID of the new task, unless a case changes that.
	copyReport  cluster.CheckpointReport
	isProtected bool
	restoreErr  string
}

// release deploys two versions of a service with two volumes, and lets the node answer until the second has failed.
func (c unvisitedCrash) release(r stackRig) {
	volumes := []specOption{writingTo(c.logsSource, ""), writingTo("s_uploads", "")}
	r.submit(part("web", 1, volumes...))
	r.answerForAll()
	if c.oldListens {
		r.reportAs("s_web", swarm.TaskStateRunning, func(t *cluster.Task) {
			t.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:80")}}
		})
	}

	r.submit(part("web", 2, append(volumes, stalling)...))
	plantest.Change(r.Swarm, "s", func(s *cluster.Stack) { s.IsProtected = c.isProtected })
	r.answerForAll()

	r.reportAs("s_web", swarm.TaskStateStarting, func(t *cluster.Task) {
		if c.copyReport.Task == "" {
			c.copyReport.Task = t.ID
		}
	})
	for v := range store.List[*cluster.Volume](r.Store.Snapshot()) {
		plantest.Change(r.Swarm, v.ID, func(v *cluster.Volume) {
			report := v.HomeReport()
			report.Checkpoints = slices.Clone(report.Checkpoints[:1])
			c.copyReport.ID, c.copyReport.At = v.Checkpoints[len(v.Checkpoints)-1].ID, r.Store.Now()
			report.Checkpoints = append(report.Checkpoints, c.copyReport)
			v.Reports = map[string]cluster.VolumeReport{v.Home: report}
		})
	}

	r.reportAs("s_web", swarm.TaskStateStarting, func(t *cluster.Task) {
		t.Notes, t.Sockets = cluster.NewTaskNotes(&c.writes, nil), c.newSockets
		t.Finding = &cluster.Finding{Kind: cluster.FindingOutOfMemory, Message: "the cause"}
		t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "exit 1"}, r.Store.Now())
	})

	// The planner has restarted the task before the rollout has seen the crash.
	for _, t := range r.Tasks(r.service("s_web").ID) {
		if t.Status.State == swarm.TaskStateStarting {
			nothing := &cluster.Writes{IsFinal: true, IsUnvisited: true}
			plantest.Change(r.Swarm, t.ID, func(t *cluster.Task) { t.Notes = cluster.NewTaskNotes(nothing, nil) })
		}
	}
	r.pass()

	r.answerFor(c.logsName, c.restoreErr)
	r.answerForAll()
}

func TestUnvisitedReleaseGoesBackWithItsData(t *testing.T) {
	type crash = unvisitedCrash
	nameBy := func(template string) func(*crash) {
		return func(c *crash) {
			c.logsSource, c.logsName = template, "s_web.1.logs"
			c.writes.Volumes = []string{template}
		}
	}

	listen := func(addr string, hasConnected bool) func(*crash) {
		return func(c *crash) {
			c.newSockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort(addr)}}
			c.writes.HasConnected = hasConnected
		}
	}

	for name, c := range map[string]struct {
		change   func(*crash)
		goesBack bool
	}{
		"nobody has reached it":         {func(*crash) {}, true},
		"its volume is named by slot":   {nameBy("s_web.{{.Task.Slot}}.logs"), true}, // like an unnamed VOLUME
		"its volume has its name":       {nameBy("{{.Service.Name}}.{{ .Task.Slot }}.logs"), true},
		"it may have worked for others": {func(c *crash) { c.writes.HasConnected = true }, false},
		"it has only listened":          {listen("0.0.0.0:80", false), true},
		"it has listened and connected": {listen("0.0.0.0:80", true), false},
		"it has had a visitor":          {func(c *crash) { c.writes.IsUnvisited = false }, false},
		"it has written a host folder":  {func(c *crash) { c.writes.Volumes = []string{"s_logs", "/srv"} }, false},
		"the old task was no server":    {func(c *crash) { c.oldListens = false }, false},
		"the copy is spoiled":           {func(c *crash) { c.copyReport.Err = "another container" }, false},
		"the copy came too late":        {func(c *crash) { c.copyReport.Task = "a later task" }, false},
		"the stack is protected":        {func(c *crash) { c.isProtected = true }, false},
		"the restore fails":             {func(c *crash) { c.restoreErr = "no room" }, false},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			crash := crash{logsSource: "s_logs", logsName: "s_logs", oldListens: true}
			crash.writes.Volumes = []string{"s_logs"}
			crash.writes.IsFinal, crash.writes.IsUnvisited = true, true
			c.change(&crash)
			crash.release(r)

			logs, uploads := r.volumeNamed(crash.logsName), r.volumeNamed("s_uploads")
			if !c.goesBack {
				o := r.wantFailure("1=superseded 2=failed", "the cause")
				if len(o.Stayed) != 1 || len(o.SetAside) > 0 || logs.Epoch != 1 || logs.Moving != nil {
					r.Errorf("got %+v and the volume %+v, want the new program to stay on its data", o, logs)
				}
				return
			}

			r.want("s_web.1=1")
			o := r.wantFailure("1=live 2=failed", "the cause")
			if !slices.Equal(o.SetAside, []string{logs.Name + "@1"}) || uploads.Epoch != 1 {
				r.Errorf("got %+v and the volumes %+v and %+v, want only the logs replaced", o, logs, uploads)
			}
			if !logs.Former[0].IsUnvisited {
				r.Errorf("got %+v, want the replaced data to expire", logs.Former)
			}
			if len(logs.Checkpoints) != 1 {
				r.Errorf("got the checkpoints %+v, want only that from before the deploy", logs.Checkpoints)
			}
		})
	}
}

func TestAFailureSaysWhyThereIsNoStartCopy(t *testing.T) {
	withStallingTasks(t, "a disk of its own", func(r stackRig) {
		crash := unvisitedCrash{logsSource: "s_logs", logsName: "s_logs", oldListens: true}
		crash.writes = cluster.Writes{Volumes: []string{"s_logs"}, IsFinal: true, IsUnvisited: true}
		crash.copyReport.Err = "volume s_logs has a disk of its own"
		crash.release(r)

		r.wantFailure("1=superseded 2=failed", "cannot go back by itself: "+crash.copyReport.Err)
	})
}
