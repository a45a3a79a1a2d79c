package dispatch

import (
	"testing"
	"time"
)

func TestViewsAreSpacedByTheirFrames(t *testing.T) {
	// views returns how many views fit into a minute of changes that each go to all nodes.
	views := func(p *viewPacer, now time.Time, nodes int64) (n int) {
		for end := now.Add(time.Minute); now.Before(end); n++ {
			now = now.Add(p.pause(now, viewCost{frames: nodes}))
		}

		return n
	}

	start := time.Unix(1e9, 0)
	for _, c := range []struct {
		nodes       int64
		least, most int
	}{
		{5, 20_000, 20_000}, // as often as views are ever built
		{200, 750, 810},
		{2000, 75, 85},
		{5000, 60, 65}, // the longest pause
	} {
		var p viewPacer
		if n := views(&p, start, c.nodes); n < c.least || n > c.most {
			t.Errorf("%d nodes: %d views, want %d to %d", c.nodes, n, c.least, c.most)
		}

		later := start.Add(time.Minute + 6*time.Second)
		if pause := p.pause(later, viewCost{frames: c.nodes}); pause != minViewInterval {
			t.Errorf("%d nodes: a pause of %v after six quiet seconds", c.nodes, pause)
		}
	}
}

func TestViewsAreSpacedByTheSizeOfTheirOverlays(t *testing.T) {
	for _, c := range []struct {
		entries          int
		first, sustained time.Duration
	}{
		{10, minViewInterval, minViewInterval},
		{600, minViewInterval, 150 * time.Millisecond}, // a stack of 100 tasks
		{60_000, maxOverlayPause, maxOverlayPause},
	} {
		var p viewPacer
		var pauses []time.Duration
		now := time.Unix(1e9, 0)
		for i := range 20 {
			pauses = append(pauses, p.pause(now, viewCost{overlayEntries: c.entries}))
			now = now.Add(pauses[i])
		}

		if pauses[0] != c.first || pauses[19] != c.sustained {
			t.Errorf("%d entries: pauses of %v, want %v at first and then %v", c.entries, pauses, c.first, c.sustained)
		}
	}
}
