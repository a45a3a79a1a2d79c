package reconcile

import (
	"fmt"
	"sync"
	"time"
)

// stallTimeout is how long a round may take before it is reported as stalled.
const stallTimeout = 15 * time.Second

// progress records how far the current round has come. It is safe for concurrent use.
type progress struct {
	mu      sync.Mutex
	started time.Time // zero between rounds
	planner string    // "" while no planner is running
	key     Key
}

// setStarted records the start of a round, or its end if at is zero.
func (p *progress) setStarted(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.started = at
}

func (p *progress) setPlanner(planner string, key Key) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.planner, p.key = planner, key
}

// DescribeStall names what holds up the current round, or returns "" if the round is not overdue. It is safe for
// concurrent use.
func (r *Runner) DescribeStall() string {
	p := &r.progress
	p.mu.Lock()
	defer p.mu.Unlock()

	elapsed := time.Since(p.started).Truncate(time.Second)
	switch {
	case p.started.IsZero() || elapsed < stallTimeout:
		return ""
	case p.planner == "":
		return fmt.Sprintf("planning has stalled for %s: the plans are still being committed", elapsed)
	}

	return fmt.Sprintf("planning has stalled for %s: planner %q has not finished with %q", elapsed, p.planner, p.key)
}
