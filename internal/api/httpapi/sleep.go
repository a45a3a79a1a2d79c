package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Sleep puts stacks to sleep, and wakes them. Errors are as for [Control].
type Sleep interface {
	StackSleep(ctx context.Context, name string) (*shoalapi.StackSleep, error)
	PutStackToSleep(ctx context.Context, name string) error
	WakeStack(ctx context.Context, name string, isForced bool) error
}

func (a *api) sleepRoutes() []route {
	with := requireBackend(a.Stacks != nil, "stacks")
	return []route{
		get(shoalapi.PathStackSleep, with(serveResultFor(a.Stacks, Stacks.StackSleep))).onLeader().
			describe("getStackSleep",
				"Returns whether a stack is [asleep](../guides/scaling.md#sleep-scale-to-zero), or why it is not").
			returns(shoalapi.StackSleep{}),
		post(shoalapi.PathStackSleep, with(serveActionFor(a.Stacks, Stacks.PutStackToSleep))).onLeader().previewable().
			describe("putStackToSleep", "Lets a stack fall asleep now, unless a request arrives").
			returns(struct{}{}),
		post(shoalapi.PathStackWake, with(a.wakeStack)).onLeader().previewable().
			describe("wakeStack", "Lets a stack wake").
			query(boolParam("force", "Does not wait for free memory")).
			returns(struct{}{}),
	}
}

func (a *api) wakeStack(c *call) error {
	return a.Stacks.WakeStack(c.Context(), c.pathParam, c.queryBool("force"))
}
