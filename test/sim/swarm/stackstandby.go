package swarm

import (
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxUnplannedTime is how long a planned outage may pass for a failure, while one planner hands over to the next.
const maxUnplannedTime = 2 * time.Second

// standbyWatch stands for a standby cluster. It remembers when the swarm would have let one take the site over.
type standbyWatch struct {
	mu sync.Mutex
	// invitedAt is when the present invitation began, or zero.
	invitedAt time.Time
	// last is the latest invitation that has lasted for longer than maxUnplannedTime.
	last struct{ began, ended time.Time }
}

// note is called for each commit.
func (w *standbyWatch) note(snap *store.Snapshot) {
	w.mu.Lock()
	defer w.mu.Unlock()

	switch isInvited := invitesStandby(snap); {
	case isInvited && w.invitedAt.IsZero():
		w.invitedAt = time.Now()
	case !isInvited && !w.invitedAt.IsZero():
		if time.Since(w.invitedAt) > maxUnplannedTime {
			w.last.began, w.last.ended = w.invitedAt, time.Now()
		}
		w.invitedAt = time.Time{}
	}
}

func invitesStandby(snap *store.Snapshot) bool {
	web, exists := snap.ServiceByName(stackName + "_web")
	if !exists {
		return false
	}

	for t := range snap.TasksByService(web.ID) {
		if t.WantsToRun() && t.Status.State == swarm.TaskStateRunning {
			return false
		}
	}
	return intent.Of(snap, web, snap.EntryTime()).Effects().Standby == intent.StandbyTakesOver
}

// checkStandby checks that a standby cluster would have stayed out of a step in which nothing has failed.
func (u *stackUser) checkStandby(v verdict) {
	if u.hasExcuseForOutage(v) || !v.wasServed || u.sleep.isMemoryShort() {
		return
	}

	u.standby.mu.Lock()
	last := u.standby.last
	u.standby.mu.Unlock()

	if !last.began.IsZero() && !last.began.Before(v.began) {
		u.reportf(ruleStandby, "a planned outage has counted as a failure for %s", last.ended.Sub(last.began))
	}
}
