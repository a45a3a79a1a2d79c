package stack_test

import "testing"

func TestDeployDoesNotEndAStopThatItHasNotSeen(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1), part("web", 1))
		r.editByHand("s_db", withReplicas(0))

		plannedBeforeStop := stackOf(part("db", 2), part("web", 2))
		plannedBeforeStop.PlannedRunning = []string{"s_db", "s_web"}
		r.wantRefusal(r.Context(), plannedBeforeStop, "another command has stopped s_db meanwhile")

		keepingStop := stackOf(part("db", 2, withReplicas(0)), part("web", 2))
		keepingStop.PlannedRunning = plannedBeforeStop.PlannedRunning
		r.submitAll(keepingStop)

		plannedAfterStop := stackOf(part("db", 3), part("web", 3))
		plannedAfterStop.PlannedRunning = []string{"s_web"}
		r.submitAll(plannedAfterStop)
		r.wantHistory("1=superseded 2=superseded 3=live")
	})
}
