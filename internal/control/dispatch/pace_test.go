package dispatch

import (
	"testing"
	"time"
)

func TestViewsAreSpacedByTheirFrames(t *testing.T) {
	// views returns how many views fit into a minute of changes that each go to all nodes.
	views := func(p *viewPacer, now time.Time, nodes int64) (n int) {
		for end := now.Add(time.Minute); now.Before(end); n++ {
			now = now.Add(p.pause(now, 0, nodes))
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
		if pause := p.pause(start.Add(time.Minute+6*time.Second), 0, c.nodes); pause != minViewInterval {
			t.Errorf("%d nodes: a pause of %v after six quiet seconds", c.nodes, pause)
		}
	}
}
