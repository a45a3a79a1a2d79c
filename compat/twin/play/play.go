// Package play takes the steps of a history in a lab, with Docker or with Shoal.
//
// Docker goes first and alone, and its facts after each step are recorded. Shoal then takes the same steps, and is
// judged by that recording. So a stored case needs no dockerd.
//
// A history gets a new lab, because its steps reboot hosts and prune them. The calling process must run in
// [lab.Lab.RunApart], which removes that lab, and outside which it would take other labs' containers for its own.
package play

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"time"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
	"shoal.dev/shoal/lab"
)

const composeProgram = "bin/compose5/bin/docker-compose"

const (
	// restTimeout is how long an engine may work after a step.
	restTimeout = 2 * time.Minute
	// patience is how long Shoal must rest with a fault before that counts. It is also how long Shoal is watched after
	// the last step, for what must not happen.
	patience = 6 * time.Second
	// swarmDelay is how long a swarm must rest before that counts. No command waits there, and the API does not show
	// whether the leader has begun to act on one.
	swarmDelay = 2 * time.Second
)

// Place is where a history is played.
type Place struct {
	Lab *lab.Lab
	// Home is an empty folder outside any Git repository.
	Home string
	// Log gets the steps, the commands and their output.
	Log io.Writer
}

// CheckDocker returns an error if a program for Docker's side is missing.
func CheckDocker(ctx context.Context, l *lab.Lab) error {
	if _, err := os.Stat(filepath.Join(l.Root, composeProgram)); err != nil {
		return fmt.Errorf("%w (make bin/compose5 fetches Compose 5, with micromamba)", err)
	}

	_, err := l.DockerVersion(ctx)
	return err
}

// WithDocker returns Docker's facts after each step of a history.
func WithDocker(ctx context.Context, place Place, h history.History) (recording []judge.Facts, _ error) {
	s, err := openSide(ctx, place, h, true)
	if err != nil {
		return nil, err
	}
	defer s.close()

	for _, step := range h {
		if _, err := s.take(ctx, step); err != nil {
			return nil, s.wrap(err)
		}

		o, err := s.awaitRest(ctx, nil)
		if err != nil {
			return nil, s.wrap(err)
		}

		s.keep(o)
		recording = append(recording, o.facts)
	}

	// Two sides that both fail from the start would pass for equal.
	if len(s.seen)+len(s.last.runs) == 0 {
		return nil, errors.New("no container has run, so the history shows nothing")
	}
	return recording, nil
}

// WithShoal returns a case with the faults that Shoal shows in it. It ends early if the sides diverge.
func WithShoal(ctx context.Context, place Place, c judge.Case) (judge.Case, error) {
	s, err := openSide(ctx, place, c.History, false)
	if err != nil {
		return c, err
	}
	defer s.close()

	var j judge.Judge
	c.EndsAt = 0
	for i, step := range c.History {
		compare := func(shoal judge.Facts) judge.Verdict { return j.Compare(s.state, c.Docker[i], shoal) }
		if err := s.takeLikeDocker(ctx, step, c.Docker[i]); err != nil {
			return c, s.wrap(err)
		}

		isLast := i == len(c.History)-1
		o, err := s.awaitRest(ctx, func(shoal judge.Facts) (time.Duration, bool) {
			verdict := compare(shoal)
			if len(verdict.Faults) > 0 || isLast {
				return patience, verdict.IsFinal()
			}
			return 0, false
		})

		// If Shoal never rests, its last faults say more about that than a timeout does.
		verdict := compare(o.facts)
		if err != nil && (o.facts == nil || !verdict.Diverged) {
			return c, s.wrap(err)
		}

		s.keep(o)
		j.Record(verdict)
		for _, d := range verdict.Faults {
			fmt.Fprintln(s.log, "=>", d)
		}
		if verdict.Diverged && !isLast {
			c.EndsAt = i + 1
			break
		}
	}

	c.Faults = j.Faults
	return c, nil
}

func openSide(ctx context.Context, place Place, h history.History, isDocker bool) (*side, error) {
	final, err := h.Replay()
	if err != nil {
		return nil, err
	}

	s := &side{
		lab:      place.Lab,
		isDocker: isDocker,
		home:     place.Home,
		log:      place.Log,
	}
	if err := s.open(ctx, final); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *side) wrap(err error) error {
	return fmt.Errorf("step %d, %q: %w", s.state.Now(), s.state.Step(), err)
}

// awaitRest waits until the engine rests and the facts stay the same, and returns them. After a timeout, it returns the
// last facts too.
//
// weigh, if set, says for how much longer than usual some facts must stay, or that they end the wait at once.
func (s *side) awaitRest(
	ctx context.Context,
	weigh func(judge.Facts) (extra time.Duration, isFinal bool),
) (last observation, err error) {
	ctx, cancel := context.WithTimeout(ctx, restTimeout)
	defer cancel()

	var since time.Time
	err = lab.WaitPatiently(ctx, "the engine rests", func(ctx context.Context) error {
		o, err := s.observe(ctx)
		if err != nil || ctx.Err() != nil { // ports do not answer a canceled request
			return errors.Join(err, ctx.Err())
		}

		// The engine is asked after the look, so a job may have ended in between. Only a second look shows its run.
		hasStayed := !since.IsZero() && maps.Equal(o.facts, last.facts)
		last = o
		delay := s.chooseDelay()
		if weigh != nil {
			extra, isFinal := weigh(o.facts)
			if isFinal {
				return nil
			}
			delay += extra
		}

		if err := s.checkRest(ctx, o); err != nil {
			since = time.Time{}
			return err
		}
		if !hasStayed {
			since = time.Now()
		}
		if !hasStayed || time.Since(since) < delay {
			return errors.New("the facts keep changing")
		}
		return nil
	})
	return last, err
}

// chooseDelay returns how long the engine must rest after the latest step.
func (s *side) chooseDelay() time.Duration {
	step := s.state.Step()
	if s.state.IsSwarm && (s.spellCommand(step) != "" || step.Verb() == "revive") {
		return swarmDelay
	}
	return 0
}
