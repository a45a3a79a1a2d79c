package observe

import (
	"regexp"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func rewriteHookNames(stack *shoalapi.Stack, hide func(string) string) {
	for i, r := range stack.Revisions {
		stack.Revisions[i].Reason = hide(r.Reason)
	}

	for i, s := range stack.Services {
		stack.Services[i].Reason = hide(s.Reason)
		for j, step := range s.Steps.Steps {
			s.Steps.Steps[j].Command = hide(step.Command)
		}
		for j, f := range s.Findings {
			s.Findings[j].Message = hide(f.Message)
		}
		if v := s.Verdict; v != nil {
			v.Cause, v.Intent.Trouble = hide(v.Cause), hide(v.Intent.Trouble)
		}
	}

	for i, a := range stack.Alerts {
		stack.Alerts[i].Why = hide(a.Why)
	}
}

// failedHook matches the report of a failed hook with arguments. After a rollback, that text is all that is left of it.
var failedHook = regexp.MustCompile(`\b((?:pre_start|post_start|pre_stop) \S+) .{1,40}( failed(?: on \S+)?:)`)

// HideHookArguments leaves only the program in the name of each hook. Without the files of the deploy, nothing tells
// which arguments came from variables.
func (s *Status) HideHookArguments() {
	var pairs []string
	for _, service := range s.Services {
		for _, step := range service.Steps.Steps {
			if program, _, hasArguments := strings.Cut(step.Command, " "); hasArguments {
				pairs = append(pairs, step.Command, program+" …")
			}
		}
		for i, awaited := range service.Steps.WaitsFor {
			service.Steps.WaitsFor[i] = cluster.HideHookCommand(awaited)
		}
	}

	names := strings.NewReplacer(pairs...)
	hide := func(text string) string { return names.Replace(failedHook.ReplaceAllString(text, "$1 …$2")) }
	rewriteHookNames(&s.Stack, hide)
	for _, tasks := range s.tasks {
		for i, t := range tasks {
			tasks[i].Status.Err = hide(t.Status.Err)
		}
	}
}
