package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/dispatch/protocol"
)

func TestOnlyPreparationIsReportedLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for state, want := range map[swarm.TaskState]time.Duration{
			swarm.TaskStateAccepted:  preparationDelay,
			swarm.TaskStatePreparing: preparationDelay,
			swarm.TaskStateReady:     0,
			swarm.TaskStateStarting:  0,
			swarm.TaskStateRejected:  0,
		} {
			box := newOutbox()
			began := time.Now()
			box.put(protocol.TaskStatus{TaskID: "a", Status: swarm.TaskStatus{State: state}})
			<-box.wake
			if got := time.Since(began); got != want {
				t.Errorf("%s is sent after %s, want %s", state, got, want)
			}
		}
	})
}
