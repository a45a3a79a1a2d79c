//go:build !race

package swarm

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// TestWorkersOutlastTheirManager loses each manager, at different phases of the heartbeat. Its workers get no reset.
func TestWorkersOutlastTheirManager(t *testing.T) {
	const managers, workers = 3, 6
	faults := map[string]func(w *world, lost *host){
		"powered off": func(_ *world, lost *host) { lost.crash(true) },
		"cut off from the managers": func(w *world, lost *host) {
			w.net.update(func() {
				for _, m := range w.hosts[:managers] {
					if m != lost {
						w.net.cut[path{m.ip, lost.ip}]++
						w.net.cut[path{lost.ip, m.ip}]++
					}
				}
			})
		},
	}
	for name, fault := range faults {
		for lost, phase := range [managers]time.Duration{0, 250 * time.Millisecond, 1750 * time.Millisecond} {
			t.Run(fmt.Sprint("manager ", lost+1, " ", name), func(t *testing.T) {
				runScenario(t, managers, workers, func(t *testing.T, w *world) {
					w.mustSettle(t)
					advanceTime(4*time.Second + phase)
					fault(w, w.hosts[lost])

					for began := time.Now(); time.Since(began) < 15*time.Second; advanceTime(20 * time.Millisecond) {
						for _, h := range w.hosts[managers:] {
							w.expectState(t, h, swarm.NodeStateReady)
						}
						if time.Since(began) > 8*time.Second {
							w.expectState(t, w.hosts[lost], swarm.NodeStateDown)
						}
					}
				})
			})
		}
	}
}
