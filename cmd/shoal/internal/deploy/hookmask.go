package deploy

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// minMaskedValue is the length of the shortest value that is masked. A "1" or an "on" is no secret.
const minMaskedValue = 4

// hookMask keeps variables' values out of a deploy's output, which often ends in a CI log. The swarm names a hook by
// the start of its command, which may end in the middle of a value. So the mask replaces these names as a whole: it
// has pairs of a name and its replacement. The zero value hides nothing.
type hookMask []string

func newHookMask(services []swarm.ServiceSpec, variables []cluster.Variable) (mask hookMask) {
	// A value must be replaced before a shorter one that it contains.
	longestFirst := func(a, b cluster.Variable) int { return cmp.Compare(len(b.Value), len(a.Value)) }

	var pairs []string
	for _, v := range slices.SortedFunc(slices.Values(variables), longestFirst) {
		if len(v.Value) >= minMaskedValue {
			pairs = append(pairs, v.Value, "${"+v.Name+"}")
		}
	}
	placeholders := strings.NewReplacer(pairs...)

	for _, s := range services {
		for _, label := range cluster.HookLabels {
			for _, hook := range cluster.HooksOf(&s.TaskTemplate, label) {
				masked := hook
				masked.Command = []string{placeholders.Replace(strings.Join(hook.Command, " "))}
				if masked.String() != hook.String() {
					mask = append(mask, hook.String(), masked.String())
				}
			}
		}
	}
	return mask
}

// maskHooks sets the deployment's mask, once its files are read.
func (d *Deployment) maskHooks() {
	d.mask = newHookMask(d.stack.Services, d.stack.ConfidentialVariables())
	d.cli.MaskNotes(d.mask.hide)
}

func (m hookMask) hide(text string) string { return strings.NewReplacer(m...).Replace(text) }

// hideInStack masks the texts of a stack's state that can name a hook.
func (m hookMask) hideInStack(stack *shoalapi.Stack) {
	if len(m) > 0 {
		rewriteHookNames(stack, m.hide)
	}
}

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
	}
}

// failedHook matches the report of a failed hook with arguments. After a rollback, that text is all that is left of it.
var failedHook = regexp.MustCompile(`\b((?:pre_start|post_start|pre_stop) \S+) .{1,40}( failed(?: on \S+)?:)`)

// HideHookArguments leaves only the program in the name of each hook. Without the files of the deploy, nothing tells
// which arguments came from variables.
func (s *Survey) HideHookArguments() {
	var mask hookMask
	for _, service := range s.Services {
		for _, step := range service.Steps.Steps {
			if program, _, hasArguments := strings.Cut(step.Command, " "); hasArguments {
				mask = append(mask, step.Command, program+" …")
			}
		}
		for i, awaited := range service.Steps.WaitsFor {
			service.Steps.WaitsFor[i] = cluster.HideHookCommand(awaited)
		}
	}

	hide := func(text string) string { return mask.hide(failedHook.ReplaceAllString(text, "$1 …$2")) }
	rewriteHookNames(&s.Stack, hide)
	for _, tasks := range s.tasks {
		for i, t := range tasks {
			tasks[i].Status.Err = hide(t.Status.Err)
		}
	}
}
