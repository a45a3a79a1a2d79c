package node

import (
	"context"
	"testing"
	"testing/synctest"
)

func TestEngineOutlastsTheMembership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n localNode
		m := &member{done: make(chan struct{})}
		n.member.Store(m)

		stopped := make(chan error, 1)
		run := n.outlastMember(func(ctx context.Context) error {
			<-ctx.Done()
			return nil
		})
		ctx, stopDaemon := context.WithCancel(t.Context())
		go func() { stopped <- run(ctx) }()

		stopDaemon()
		synctest.Wait()
		if len(stopped) > 0 {
			t.Error("the engine stopped before the membership")
		}

		close(m.done)
		<-stopped
	})
}
