package play

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
)

// maxRefusals is how often a user follows advice for one command before he gives up.
const maxRefusals = 2

// takeLikeDocker takes a step under Shoal. If Shoal refuses its command, it follows the advice.
// The comparison then shows whether that has led to Docker's result.
func (s *side) takeLikeDocker(ctx context.Context, step history.Step, docker judge.Facts) error {
	r, err := s.take(ctx, step)
	if err != nil {
		return err
	}

	command := s.spellCommand(step)
	for refusals := 1; r.hasFailed; refusals++ {
		isRefusal, err := s.isUnchanged(ctx)
		if err != nil || !isRefusal {
			return err
		}

		flag, advised := findAdvice(r.output)
		if flag == "" && (docker[judge.Exit] != "" || s.state.IsInBadRelease()) {
			return nil // it should fail, and a rollback leaves no trace
		}
		if (flag == "" && advised == "") || refusals > maxRefusals {
			s.events[judge.Exit] = judge.ExitRefused
			return nil
		}

		if name := advisedName.FindStringSubmatch(flag); name != nil {
			s.keptName = name[1]
			command = strings.Replace(command, " compose ", " compose -p "+s.keptName+" ", 1)
		} else if flag != "" {
			command = addFlag(command, step.Verb(), flag)
		} else if _, err := s.run(ctx, s.state.Current.Folder, advised); err != nil {
			return err
		}

		r, err = s.runCommand(ctx, command)
		if err != nil {
			return err
		}
	}
	return nil
}

// addFlag puts a flag directly after the command's verb, where no one-off program takes it for its own.
func addFlag(command, verb, flag string) string {
	return strings.Replace(command, " "+verb, " "+verb+" "+flag, 1)
}

// isUnchanged reports whether the latest command has left everything as it was.
func (s *side) isUnchanged(ctx context.Context) (bool, error) {
	o, err := s.observe(ctx)
	if err != nil {
		return false, err
	}

	// The facts of a service that was broken are new, although it may be just as it was.
	for fact, value := range s.last.facts.Lasting() {
		if o.facts[fact] != value && s.isComparable(fact.Service()) {
			return false, nil
		}
	}

	isSame := func(a, b process) bool { return a.pid == b.pid }
	return slices.EqualFunc(o.processes, s.last.processes, isSame) && maps.Equal(o.runs, s.last.runs), nil
}

var (
	advisedFlag = regexp.MustCompile(`--allow [a-z-]+(,[a-z-]+)*|--yes|add -p \w+`)
	advisedName = regexp.MustCompile(`^add -p (\w+)`)
	// givesUpFiles matches the refusals whose commands lead to another result than Docker's, as they say.
	givesUpFiles   = regexp.MustCompile(`do not see each other's files|To send yours|To use the deployed settings`)
	advisedCommand = regexp.MustCompile(`(?m)(?:^ +|: )(shoal [^\n]+)$`)
)

// findAdvice returns what a refusal tells the user to do: a flag for the same command, or another command to run first.
func findAdvice(output string) (flag, command string) {
	unwrapped := strings.Join(strings.Fields(output), " ")
	if givesUpFiles.MatchString(unwrapped) {
		return "", ""
	}

	flag = advisedFlag.FindString(unwrapped)
	if match := advisedCommand.FindStringSubmatch(output); match != nil && flag == "" {
		command = match[1]
	}
	return flag, command
}
