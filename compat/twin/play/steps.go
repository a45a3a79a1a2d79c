package play

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"syscall"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
	"shoal.dev/shoal/lab"
)

// crashesInALoop is how often a crash loop ends the program. It is more than any engine takes for an accident.
const crashesInALoop = 5

// take takes a step. It returns the result of the step's command, if there is one.
func (s *side) take(ctx context.Context, step history.Step) (result, error) {
	oldFolder := s.state.Current.Folder
	if err := s.state.Apply(step); err != nil {
		return result{}, err
	}

	fmt.Fprintf(s.log, "\n# %d. %s\n", s.state.Now(), step)
	s.events = judge.Facts{}
	if err := s.updateFolder(ctx, oldFolder); err != nil {
		return result{}, err
	}

	if command := s.spellCommand(step); command != "" {
		return s.runCommand(ctx, command)
	}
	return result{}, s.causeEvent(ctx, step)
}

// runCommand runs a command of the user's, and notes whether it has failed.
func (s *side) runCommand(ctx context.Context, command string) (r result, err error) {
	if s.state.Step().Verb() == "run" {
		r, err = s.runOneOff(ctx, command)
	} else {
		r, err = s.run(ctx, s.state.Current.Folder, command)
	}

	delete(s.events, judge.Exit)
	if r.hasFailed {
		s.events[judge.Exit] = judge.ExitFailed
	}
	return r, err
}

func (s *side) copyEvents() judge.Facts { return maps.Clone(s.events) }

// runOneOff runs `compose run`. It notes what the container sees, lets it write, and then ends it.
func (s *side) runOneOff(ctx context.Context, command string) (result, error) {
	running, ended := context.WithCancel(ctx)
	visited := make(chan error, 1)
	go func() { visited <- s.visitOneOff(running) }()

	r, err := s.run(ctx, s.state.Current.Folder, command)
	ended()
	return r, errors.Join(err, <-visited)
}

func (s *side) visitOneOff(ctx context.Context) error {
	service := s.state.FindService(s.state.Step()[1])
	subject := service.Name + judge.OneOffSuffix

	var found []process
	_ = lab.WaitPatiently(ctx, "the one-off container starts", func(context.Context) error { // or its command ends
		found, _ = findProcesses(subject)
		if len(found) == 0 {
			return errors.New("it has no process")
		}
		return nil
	})
	if len(found) == 0 {
		return nil
	}

	defer signal(found[0], syscall.SIGTERM)
	if err := addProcessFacts(s.events, subject, found); err != nil {
		return err
	}
	return found[0].write(service, "once.txt", history.NewMark(service.Name, s.state.Now()))
}

func signal(p process, sig syscall.Signal) {
	_ = syscall.Kill(p.pid, sig) // it may have ended by itself
}

// causeEvent takes a step that is neither a command nor an edit.
func (s *side) causeEvent(ctx context.Context, step history.Step) error {
	switch step.Verb() {
	case "write":
		return s.inReplicas(func(p process, service *history.Service) error {
			return p.write(service, step[2], history.NewMark(service.Name, s.state.Now()))
		})
	case "delete":
		return s.inReplicas(func(p process, service *history.Service) error { return p.delete(service, step[2]) })
	case "crash":
		return s.crash(ctx)
	case "crashloop":
		return s.crashInALoop(ctx)
	case "sicken":
		return s.inReplicas(func(p process, _ *history.Service) error { return sicken(ctx, p) })
	case "push":
		return pushImages(ctx, s.state.Now())
	case "reboot":
		return s.reboot(ctx)
	case "lose":
		n, _ := strconv.Atoi(step[1])
		return s.lab.Kill(ctx, n)
	case "revive":
		n, _ := strconv.Atoi(step[1])
		return s.lab.Start(ctx, n)
	}
	return nil
}

// inReplicas calls do for each process of the service that the latest step names.
func (s *side) inReplicas(do func(process, *history.Service) error) error {
	service := s.state.FindService(s.state.Step()[1])
	processes, err := findProcesses(service.Name)
	if err != nil {
		return err
	}

	for _, p := range processes {
		if err := do(p, service); err != nil {
			return err
		}
	}
	return nil
}

// crash ends the processes of the latest step's service with an error.
func (s *side) crash(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, restTimeout)
	defer cancel()

	return s.inReplicas(func(p process, _ *history.Service) error {
		return lab.Wait(ctx, "the process crashes", func(context.Context) error {
			if _, isAlive := readProcess(p.pid); !isAlive {
				return nil
			}

			signal(p, syscall.SIGUSR1)
			return errors.New("it still runs")
		})
	})
}

func (s *side) crashInALoop(ctx context.Context) error {
	for range crashesInALoop - 1 {
		if err := s.crash(ctx); err != nil {
			return err
		}
		if _, err := s.awaitRest(ctx, nil); err != nil {
			return err
		}
	}
	return s.crash(ctx)
}

// sicken fails a container's health checks until it is unhealthy and has failed once more, or until it has ended.
func sicken(ctx context.Context, p process) error {
	ctx, cancel := context.WithTimeout(ctx, restTimeout)
	defer cancel()

	// The errors mean that the container has ended, which also ends this step.
	_ = os.Remove(p.reach(history.FailuresFile))
	_ = os.WriteFile(p.reach(history.SickFile), nil, 0o644)
	defer os.Remove(p.reach(history.SickFile))

	return lab.WaitPatiently(ctx, "the container is unhealthy", func(context.Context) error {
		failures, _ := os.ReadFile(p.reach(history.FailuresFile))
		if _, isAlive := readProcess(p.pid); isAlive && len(failures) <= history.HealthRetries {
			return fmt.Errorf("%d checks have failed", len(failures))
		}
		return nil
	})
}

// reboot cuts the power of all hosts, and boots them again.
func (s *side) reboot(ctx context.Context) error {
	for _, switchPower := range []func(context.Context, int) error{s.lab.Kill, s.lab.Start} {
		for n := 1; n <= s.hosts; n++ {
			if err := switchPower(ctx, n); err != nil {
				return err
			}
		}
	}
	return nil
}
