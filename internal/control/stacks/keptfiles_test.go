package stacks_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestADeployStartsAStoppedServerWithItsFiles(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(safePart("db", 1, runningOnce))
		r.wantHistory("1=live")
		before := r.task("s_db")
		r.end("s_db", 255)

		r.submit(safePart("db", 1, runningOnce))
		if after := r.task("s_db"); !cluster.SameContainer(&before.Spec, &after.Spec) {
			t.Errorf("got ForceUpdate %d, which asks for a fresh container, want a restart", after.Spec.ForceUpdate)
		}
	})
}
