package twin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/tools/txtar"

	"shoal.dev/shoal/lab"
)

const (
	// shortSequence runs beside the cases of TestCompose, so it must not reboot the hosts.
	shortSequence = "up,edit-code,build,run,restart,up"
	// defaultSequences holds seeds, and a sequence with the orders that seeds rarely draw.
	defaultSequences = "up,fail-check,crash,reboot,edit-file,edit-setting,run,restart,stop,start-app,up 1 2 3 4"
)

// namesDeploy matches a message that tells the user how to apply the folder.
var namesDeploy = regexp.MustCompile(`shoal (deploy|compose up)`)

// TestSequences runs the sequences in SHOAL_SEQUENCES: seeds, or names of steps with commas between them.
func TestSequences(t *testing.T) {
	l := startLab(t)
	for i, names := range parseSequences(cmp.Or(os.Getenv("SHOAL_SEQUENCES"), defaultSequences)) {
		name := fmt.Sprintf("sequence%03d", i+1)
		t.Run(name, func(t *testing.T) { runSequence(t, l, name, names) })
	}
}

func parseSequences(text string) (all [][]string) {
	for word := range strings.FieldsSeq(text) {
		if seed, err := strconv.ParseUint(word, 10, 64); err == nil {
			all = append(all, drawSteps(seed))
		} else {
			all = append(all, strings.Split(word, ","))
		}
	}
	return all
}

// sequence is one run of a list of steps.
type sequence struct {
	*twins
	lab   *twinLab
	state state
	// last holds the latest value of each side's facts, also of replicas that have stopped since.
	last map[*side]facts
}

func runSequence(t *testing.T, l *twinLab, name string, names []string) {
	t.Logf("To repeat this sequence: SHOAL_SEQUENCES=%s", strings.Join(names, ","))
	archive, err := txtar.ParseFile("testdata/sequence/project.txt")
	check(t, err)

	tw := newTwins(t, l, &project{name: name, archive: archive}, false)
	q := &sequence{twins: tw, lab: l, last: map[*side]facts{tw.docker: {}, tw.shoal: {}}}
	ctx := t.Context()
	check(t, q.onBoth(func(s *side) error {
		_, err := s.run(ctx, "sh -e prepare")
		return err
	}))
	defer func() {
		if t.Failed() {
			tasks, err := q.shoal.run(ctx, "shoal stack ps --no-trunc $1", name)
			t.Log(tasks, err)
		}
		check(t, q.onBoth(func(s *side) error { return s.remove(ctx) }))
	}()

	for i, stepName := range names {
		next, number := findStep(t, stepName), fmt.Sprintf("%03d", i+1)
		stage := q.nameStage(next)
		if !q.state.take(next) {
			t.Fatalf("step %s, %s, is not possible in the state %+v", number, stepName, q.state)
		}

		t.Log(number, stage)
		check(t, q.perform(ctx, next, number, stage))
		check(t, q.awaitAgreement(ctx, next, number, stage))
	}
}

// nameStage returns the name by which the list of differences knows a step, with the edits that wait for an up.
func (q *sequence) nameStage(next step) string {
	stage := next.name
	if q.state.hasNewSetting {
		stage += "+setting"
	}
	if q.state.hasNewFile {
		stage += "+file"
	}
	return stage
}

// perform takes a step on both sides, and checks what its command prints.
func (q *sequence) perform(ctx context.Context, next step, number, stage string) error {
	switch next.name {
	case "reboot":
		return q.lab.reboot(ctx)
	case "down":
		return q.onBoth(func(s *side) error { return s.remove(ctx) })
	}

	isStale := q.state.hasNewSetting || q.state.hasNewFile
	printed := map[*side]facts{q.docker: {}, q.shoal: {}}
	err := q.onBoth(func(s *side) error {
		stdout, stderr, err := s.capture(ctx, next.script, number)
		if err != nil {
			return err
		}

		mustWarn := s == q.shoal && next.usesFolder && isStale
		if mustWarn && !namesDeploy.MatchString(stderr) {
			return fmt.Errorf("%s does not say how to apply the edited folder:\n%s%s", next.name, stdout, stderr)
		}

		printed[s].add("app.run", stdout)
		return nil
	})
	if err != nil || next.name != "run" {
		return err
	}
	return q.checkEqual(stage, printed[q.docker], printed[q.shoal])
}

func (q *sequence) checkEqual(stage string, docker, shoal facts) error {
	if problems := q.findProblems(stage, docker, shoal); len(problems) > 0 {
		return errors.New("\n" + strings.Join(problems, "\n"))
	}
	return nil
}

// awaitAgreement waits until both sides run the expected replicas, and those have the same facts.
func (q *sequence) awaitAgreement(ctx context.Context, taken step, number, stage string) error {
	ctx, cancel := context.WithTimeout(ctx, *settleTimeout)
	defer cancel()

	return lab.WaitPatiently(ctx, "the sides agree after "+stage, func(ctx context.Context) error {
		now := map[*side]facts{q.docker: {}, q.shoal: {}}
		if err := q.onBoth(func(s *side) error { return q.recall(ctx, s, number, now[s]) }); err != nil {
			return err
		}

		docker, shoal := now[q.docker].relativeTo(q.last[q.docker]), now[q.shoal].relativeTo(q.last[q.shoal])
		if shoal[taken.ends+" process"] == "same" {
			return fmt.Errorf("%s has not ended under Shoal", taken.ends)
		}
		if q.state.db && docker["db.1 peer:db"] != "db" {
			return errors.New("db does not answer under Docker")
		}
		if err := q.checkEqual(stage, docker, shoal); err != nil {
			return err
		}

		for s, found := range now {
			maps.Copy(q.last[s], found)
		}
		return nil
	})
}

// recall adds the facts of a side's replicas to found. It fails unless exactly the expected replicas run.
func (q *sequence) recall(ctx context.Context, s *side, number string, found facts) error {
	var group errgroup.Group
	var mu sync.Mutex
	for replica, shouldRun := range q.state.listReplicas() {
		script := "! $COMPOSE exec -T --index $2 $1 echo it still runs"
		if shouldRun {
			script = "$COMPOSE exec -T --index $2 $1 recall $3 $2"
		}

		group.Go(func() error {
			service, index, _ := strings.Cut(replica, ".")
			out, err := s.run(ctx, script, service, index, number)

			mu.Lock()
			defer mu.Unlock()
			if shouldRun {
				found.add(replica, out)
			}
			return err
		})
	}
	return group.Wait()
}

// relativeTo returns the facts with "same" or "new" in place of the random values: processes and host names.
func (f facts) relativeTo(last facts) facts {
	relative := maps.Clone(f)
	for name, value := range f {
		if !strings.HasSuffix(name, " process") && !strings.HasSuffix(name, " host") {
			continue
		}

		relative[name] = "new"
		if value == last[name] {
			relative[name] = "same"
		}
	}
	return relative
}

// reboot cuts the power of all hosts, and boots them again.
func (l *twinLab) reboot(ctx context.Context) error {
	for _, switchPower := range []func(context.Context, int) error{l.Kill, l.Start} {
		for n := 1; n <= dockerHost; n++ {
			if err := switchPower(ctx, n); err != nil {
				return err
			}
		}
	}

	if err := l.StopDaemon(ctx, dockerHost); err != nil {
		return err
	}
	return l.StartDocker(ctx, dockerHost)
}
