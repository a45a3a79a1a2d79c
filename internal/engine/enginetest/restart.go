package enginetest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

func specWithPolicy(name container.RestartPolicyMode, maxRetries int) engine.Spec {
	return engine.Spec{HostConfig: &container.HostConfig{RestartPolicy: container.RestartPolicy{
		Name:              name,
		MaximumRetryCount: maxRetries,
	}}}
}

// waitForRestarts waits until a container's policy has restarted it n times.
func (s *suite) waitForRestarts(id string, n int) {
	s.Helper()
	s.waitFor("the container was restarted", func() bool { return s.inspect(id).RestartCount >= n })
}

func testRestartPolicies(s *suite) {
	for _, test := range []struct {
		name     string
		spec     engine.Spec
		steps    []string
		restarts int // exact if ends is set, otherwise a minimum
		ends     bool
	}{
		{"no", specWithPolicy("no", 0), []string{"print x", "exit 1"}, 0, true},
		{"none given", engine.Spec{}, []string{"print x", "exit 1"}, 0, true},
		{"on-failure, a failure twice", specWithPolicy("on-failure", 2), []string{"print x", "exit 3"}, 2, true},
		{"on-failure, success", specWithPolicy("on-failure", 0), []string{"print x", "exit 0"}, 0, true},
		{"on-failure without a bound", specWithPolicy("on-failure", 0), []string{"print x", "exit 1"}, 3, false},
		{"always, success", specWithPolicy("always", 0), []string{"print x", "exit 0"}, 3, false},
		{"unless-stopped", specWithPolicy("unless-stopped", 0), []string{"print x", "exit 1"}, 3, false},
	} {
		id := s.create(test.spec, test.steps...)
		began := time.Now()
		s.start(id)
		s.waitForRestarts(id, test.restarts)
		if !test.ends {
			if took := time.Since(began); took < 300*time.Millisecond {
				s.Errorf("%s: the third restart was due within %s; the delays before it are 100 and 200 ms",
					test.name, took)
			}

			if err := s.Engine.Stop(s.ctx, id, engine.StopOptions{}); err != nil {
				s.Fatalf("%s: %v", test.name, err)
			}

			continue
		}

		s.waitFor(test.name+" exited", func() bool { return s.inspect(id).State.Status == container.StateExited })
		s.equal(test.name+": restarts", s.inspect(id).RestartCount, test.restarts)
		s.equal(test.name+": runs", len(s.logLines(id, fullLog)), test.restarts+1)
	}
}

func testRestartEvents(s *suite) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	ch := s.Engine.Events(ctx)
	id := s.create(specWithPolicy("on-failure", 1), "exit 5")
	s.start(id)
	var got []string
	for e := range ch {
		if e.ID != id {
			continue
		}

		got = append(got, strings.TrimSpace(e.Action+" "+e.Attributes["exitCode"]+" "+e.Attributes["restarting"]))
		if len(got) == 5 {
			break
		}
	}

	s.equal("events", got, []string{"create", "start", "die 5 true", "start", "die 5"})
	s.waitFor("exited", func() bool { return s.inspect(id).State.Status == container.StateExited })
	s.start(id) // a user's start resets the count
	s.waitFor("restarted again", func() bool {
		i := s.inspect(id)
		return i.RestartCount == 1 && i.State.Status == container.StateExited
	})
}

func testStopWhileRestarting(s *suite) {
	id := s.create(specWithPolicy("always", 0), "exit 1")
	s.start(id)
	s.waitForRestarts(id, 2) // the backoff is now at least 200 ms
	var i *container.InspectResponse
	s.waitFor("it waits for its restart", func() bool {
		i = s.inspect(id)
		return i.State.Status == container.StateRestarting
	})
	s.equal("state", []any{i.State.Running, i.State.Restarting, i.State.Pid, i.State.ExitCode}, []any{true, true, 0, 1})
	if list := s.list(false, map[string][]string{"id": {id}}); len(list) != 1 {
		s.Errorf("a container that restarts is not among the running: %v", list)
	}

	ch, err := s.Engine.Wait(s.ctx, id, container.WaitConditionNotRunning)
	if err != nil {
		s.Fatal(err)
	}

	err = s.Engine.Remove(s.ctx, id, false)
	if err == nil || !errdefs.IsConflict(err) || !strings.Contains(err.Error(), "stop the container before removing") {
		s.Errorf("removal of an active container: %v", err)
	}

	if err := s.Engine.Stop(s.ctx, id, engine.StopOptions{}); err != nil {
		s.Fatal(err)
	}

	s.exitCode(ch)
	i = s.inspect(id)
	s.equal("state after the stop", []any{string(i.State.Status), i.State.Running, i.State.Restarting},
		[]any{"exited", false, false})

	// It must stay stopped beyond the pending backoff.
	runs := i.RestartCount
	select {
	case <-time.After(time.Second):
	case <-s.ctx.Done():
	}

	i = s.inspect(id)
	s.equal("a second later", []any{string(i.State.Status), i.RestartCount}, []any{"exited", runs})
	s.start(id)
	s.waitForRestarts(id, 1)
	if err := s.Engine.Remove(s.ctx, id, true); err != nil {
		s.Errorf("forced removal: %v", err)
	}
}

func testStopEndsPolicy(s *suite) {
	for name, end := range map[string]func(id string) error{
		"stop": func(id string) error { return s.Engine.Stop(s.ctx, id, engine.StopOptions{}) },
		"kill": func(id string) error { return s.Engine.Kill(s.ctx, id, "") },
	} {
		spec := specWithPolicy("always", 0)
		id := s.startSleeper(spec)
		if err := end(id); err != nil {
			s.Fatalf("%s: %v", name, err)
		}

		s.equal("state after "+name, string(s.inspect(id).State.Status), "exited")
		s.equal("restarts after "+name, s.inspect(id).RestartCount, 0)
	}

	// Other signals leave the restart policy in effect.
	id := s.startSleeper(specWithPolicy("always", 0))
	if err := s.Engine.Kill(s.ctx, id, "SIGINT"); err != nil {
		s.Fatal(err)
	}

	s.waitForRestarts(id, 1)
}

func testUserRestart(s *suite) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	ch := s.Engine.Events(ctx)
	id := s.create(engine.Spec{HostConfig: &container.HostConfig{AutoRemove: true}}, "print ready", "sleep")
	s.start(id)
	s.waitForLines(id, 1)
	if err := s.Engine.Restart(s.ctx, id, engine.StopOptions{}); err != nil {
		s.Fatal(err)
	}

	s.waitForLines(id, 2)
	i := s.inspect(id)
	s.equal("state", []any{string(i.State.Status), i.RestartCount}, []any{"running", 0})
	if err := s.Engine.Stop(s.ctx, id, engine.StopOptions{}); err != nil {
		s.Fatal(err)
	}

	var got []string
	for e := range ch {
		if e.ID == id {
			got = append(got, strings.TrimSpace(e.Action+" "+e.Attributes["restarting"]))
			if e.Action == "destroy" {
				break
			}
		}
	}

	want := []string{"create", "start", "kill", "die true", "stop", "start", "restart", "kill", "die"}
	if len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
		s.Errorf("events %v; want %v and then stop and destroy in either order", got, want)
	}

	s.wantErr(s.Engine.Restart(s.ctx, "nobody", engine.StopOptions{}), errdefs.IsNotFound, "No such container: nobody")
	again := s.run("exit 0")
	s.wait(again)
	if err := s.Engine.Restart(s.ctx, again, engine.StopOptions{}); err != nil {
		s.Errorf("restart of a container that does not run: %v", err)
	}
}
