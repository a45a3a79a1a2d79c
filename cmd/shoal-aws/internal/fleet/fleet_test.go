package fleet

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/edge/cloud"
)

const (
	manager = swarm.NodeRoleManager
	worker  = swarm.NodeRoleWorker
)

func simulate(t *testing.T, f func(*world)) { synctest.Test(t, func(t *testing.T) { f(newWorld(t)) }) }

// expect checks the machine's swarm after some time.
func (m *machine) expect(d time.Duration, swarmID string) {
	m.t.Helper()
	var got string
	m.after(d, func() { got = m.swarm })
	if got != swarmID {
		m.t.Errorf("%s is in swarm %q, want %q: %q", m.node.ID, got, swarmID, m.member.Status().Problems)
	}
}

func (m *machine) expectProblem(text string) {
	m.t.Helper()
	if got := fmt.Sprint(m.member.Status().Problems); !strings.Contains(got, text) {
		m.t.Errorf("the problems of %s lack %q: %s", m.node.ID, text, got)
	}
}

func (m *machine) destroy() {
	m.stop()
	m.isGone = true
}

// found returns the leader of the new swarm "a".
func (w *world) found() *machine {
	a := w.launch("a", manager)
	a.expect(5*time.Second, "a")
	return a
}

func TestMachinesThatBootTogetherMakeOneSwarm(t *testing.T) {
	for seed := range uint64(50) {
		simulate(t, func(w *world) {
			w.chaos = rand.New(rand.NewPCG(seed, 0))
			all := []*machine{w.launch("w", worker)}
			for _, id := range []string{"a", "b", "c"} {
				all = append(all, w.launch(id, manager))
			}

			w.after(3*time.Minute, func() {
				for _, m := range all {
					if w.created != 1 || m.swarm != w.parameters["first-1"] {
						w.t.Errorf("seed %d: %d swarms; %s is in %q", seed, w.created, m.node.ID, m.swarm)
					}
					if !m.admitted {
						w.t.Errorf("seed %d: %s is not admitted", seed, m.node.ID)
					}
				}
			})
		})
	}
}

func TestAClaimHoldsUntilItsMachineIsGone(t *testing.T) {
	simulate(t, func(w *world) {
		stuck := &machine{}
		w.machines["stuck"] = stuck
		w.parameters["first-1"] = "stuck"

		b := w.launch("b", manager)
		b.expect(time.Hour, "")
		b.expectProblem("waiting for machine stuck")

		w.after(0, func() { stuck.isGone = true })
		b.expect(claimTimeout-time.Second, "")
		b.expect(10*time.Second, "b")
	})
}

func TestAStackForARestoreWaitsForIt(t *testing.T) {
	simulate(t, func(w *world) {
		w.parameters[firstClaim] = restoreHolder
		all := []*machine{w.launch("a", manager), w.launch("b", manager), w.launch("c", worker)}
		for _, m := range all {
			m.expect(2*claimTimeout, "")
			m.expectProblem("shoal up --restore")
			w.after(0, func() {
				if !m.admitted {
					w.t.Errorf("%s is not admitted, so its group would replace it", m.node.ID)
				}
			})
		}

		_, _ = all[1].SwarmInit(w.t.Context(), client.SwarmInitOptions{})
		for _, m := range all {
			m.expect(time.Minute, "b")
		}
	})
}

func TestLosingAllManagersMakesNoSecondSwarm(t *testing.T) {
	simulate(t, func(w *world) {
		w.after(0, w.found().destroy)
		b := w.launch("b", manager)
		c := w.launch("c", worker)
		b.expect(time.Hour, "")
		b.expectProblem("shoal swarm restore")

		// Machines join a swarm created by hand only once the old invitation is deleted.
		_, _ = b.SwarmInit(w.t.Context(), client.SwarmInitOptions{})
		c.expect(time.Minute, "")
		b.expectProblem("delete parameter manager")

		w.after(0, func() { delete(w.parameters, "manager") })
		c.expect(5*time.Second, "b")
	})
}

func TestAMachineIsAdmittedOnlyOnceItHasJoined(t *testing.T) {
	simulate(t, func(w *world) {
		b := w.launch("b", worker)
		w.after(time.Hour, func() {
			if b.admitted || b.heartbeats != 0 {
				w.t.Errorf("a worker without a swarm: admitted: %t, %d heartbeats", b.admitted, b.heartbeats)
			}
			b.admitErr = errors.New("throttled")
		})

		w.found()
		b.expect(5*time.Second, "a")
		b.expectProblem("throttled")

		w.after(0, func() { b.admitErr = nil })
		w.after(time.Minute, func() {
			if problems := b.member.Status().Problems; !b.admitted || len(problems) > 0 {
				w.t.Errorf("after the join: admitted: %t, problems %q", b.admitted, problems)
			}
		})
	})
}

func TestAManagerThatWaitsForALostSwarmAsksForTime(t *testing.T) {
	simulate(t, func(w *world) {
		w.after(0, w.found().destroy)
		b := w.launch("b", manager)
		w.after(time.Hour-time.Second, func() {
			if b.admitted || b.heartbeats != 60 {
				w.t.Errorf("while it waits: admitted: %t, %d heartbeats, want 60", b.admitted, b.heartbeats)
			}
		})

		_, _ = b.SwarmInit(w.t.Context(), client.SwarmInitOptions{})
		w.after(time.Hour, func() {
			if !b.admitted || b.heartbeats != 60 {
				w.t.Errorf("with a new swarm: admitted: %t, %d heartbeats, want 60", b.admitted, b.heartbeats)
			}
		})
	})
}

func TestInvitationsStayCurrent(t *testing.T) {
	simulate(t, func(w *world) {
		w.found()
		w.after(0, func() { w.token = "rotated" })
		w.launch("b", worker).expect(5*time.Second, "a")

		w.after(0, func() { delete(w.parameters, "manager") })
		w.launch("c", manager).expect(republishInterval+5*time.Second, "a")
	})
}

func TestOnlyNodesThatAreDownAndGoneAreRemoved(t *testing.T) {
	simulate(t, func(w *world) {
		w.found()
		lost := w.launch("lost", manager)
		rebooting := w.launch("rebooting", worker)
		detached := w.launch("detached", worker)
		unlabeled := w.launch("unlabeled", worker)

		w.after(time.Second, func() {
			lost.destroy()
			rebooting.stop()
			detached.isGone = true
			unlabeled.node.Description.Engine.Labels = nil
			unlabeled.destroy()
		})

		lost.expect(2*goneInterval, "")
		for _, m := range []*machine{rebooting, detached, unlabeled} {
			m.expect(time.Minute, "a")
		}
	})
}

func TestANodeLeavesInTimeEvenIfItsTasksCannotMove(t *testing.T) {
	simulate(t, func(w *world) {
		w.found()
		b := w.launch("b", manager)
		w.after(time.Second, func() {
			b.end = time.Now().Add(2 * time.Minute)
			b.node.Description.Engine.Labels = map[string]string{cloud.LabelEnding: b.end.Format(time.RFC3339)}
		})

		w.after(90*time.Second, func() {
			spec := b.node.Spec
			if spec.Availability != swarm.NodeAvailabilityDrain || spec.Role != manager || b.released {
				w.t.Errorf("while there is time: %+v, released: %t", spec, b.released)
			}
		})
		w.after(15*time.Second, func() {
			if !b.released {
				w.t.Error("the machine is not released")
			}
		})
		b.expect(time.Minute, "")
	})
}
