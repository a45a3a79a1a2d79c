package stack_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func restarting(condition swarm.RestartPolicyCondition, attempts uint64) specOption {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{
			Condition: condition, MaxAttempts: &attempts, Delay: new(time.Duration),
		}
	}
}

func TestADeployStartsAServiceThatHasUsedUpItsAttempts(t *testing.T) {
	onFailure := restarting(swarm.RestartPolicyConditionOnFailure, 1)
	always := restarting(swarm.RestartPolicyConditionAny, 1)

	for name, c := range map[string]struct {
		options []specOption
		exits   []int
		starts  bool
	}{
		"on-failure":          {[]specOption{onFailure, serving(80)}, []int{1, 1}, true},
		"any":                 {[]specOption{always}, []int{1, 1}, true},
		"any, after exit 0":   {[]specOption{always}, []int{0, 0}, true},
		"the last attempt":    {[]specOption{onFailure}, []int{1}, false},
		"a seed that is done": {[]specOption{onFailure, withImage("seed"), withCommand}, []int{1, 0}, false},
		"the mode swarm":      {[]specOption{onFailure, readAsSwarm}, []int{1, 1}, false},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("web", 1, c.options...))
				r.wantHistory("1=live")
				for _, code := range c.exits {
					r.end("s_web", code)
				}
				before, _ := r.Store.Snapshot().ServiceByName("s_web")

				r.submit(part("web", 1, c.options...))
				after, _ := r.Store.Snapshot().ServiceByName("s_web")
				if got := !cluster.SameTasks(&before.Spec, &after.Spec); got != c.starts {
					r.Fatalf("the deploy replaces the tasks: got %t, want %t", got, c.starts)
				}
				if c.starts {
					r.wantHistory("1=live")
					if !cluster.SameContainer(&before.Spec.TaskTemplate, &r.task("s_web").Spec) {
						r.Error("got a fresh container, want a restart")
					}
				}
			})
		})
	}
}

func withCommand(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Command = []string{"seed"} }
