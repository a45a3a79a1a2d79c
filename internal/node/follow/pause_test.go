package follow

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestPausedStackDeploysNoCommit(t *testing.T) {
	inWorld(t, func(w *world) {
		setPaused := func(isPaused bool) {
			f := cluster.ShallowCopy(w.record())
			f.IsPaused = isPaused
			w.write(store.PutSpec(f))
		}

		w.follow("shop", "a/1")
		w.pass(deployTime)

		setPaused(true)
		w.push("b/2")
		w.pass(time.Hour)
		w.want("a/1", cluster.FollowDeployed, "", 1)

		setPaused(false)
		w.pass(deployTime)
		w.want("b/2", cluster.FollowDeployed, "", 2)
	})
}
