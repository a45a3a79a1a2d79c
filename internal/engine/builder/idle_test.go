package builder

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleTimer(t *testing.T) {
	type request struct{ from, to, stay time.Duration } // in seconds
	for name, test := range map[string]struct {
		requests []request
		idleAt   []time.Duration
	}{
		"a build":                       {[]request{{0, 10, 120}}, []time.Duration{130}},
		"a long build after a short":    {[]request{{0, 10, 120}, {20, 500, 120}}, []time.Duration{620}},
		"a short build during a long":   {[]request{{0, 500, 120}, {20, 30, 120}}, []time.Duration{620}},
		"listings do not prolong":       {[]request{{0, 10, 120}, {60, 61, 0}, {120, 121, 0}}, []time.Duration{130}},
		"a listing across the deadline": {[]request{{0, 10, 120}, {129, 135, 0}}, []time.Duration{135}},
		"two builds far apart":          {[]request{{0, 10, 120}, {200, 210, 120}}, []time.Duration{130, 330}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var (
					mu    sync.Mutex
					got   []time.Duration
					start = time.Now()
				)
				idle := idleTimer{mu: &mu, onIdle: func() { got = append(got, time.Since(start)/time.Second) }}
				at := func(seconds time.Duration, do func()) {
					time.AfterFunc(seconds*time.Second, func() {
						mu.Lock()
						defer mu.Unlock()
						do()
					})
				}
				for _, r := range test.requests {
					at(r.from, idle.begin)
					at(r.to, func() { idle.end(r.stay * time.Second) })
				}

				<-time.After(time.Hour)
				synctest.Wait()
				if !slices.Equal(got, test.idleAt) {
					t.Errorf("idle after %d seconds; want %d", got, test.idleAt)
				}
			})
		})
	}
}
