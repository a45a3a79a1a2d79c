package takeover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// journey is a command, and how the world is before it.
type journey struct {
	name     string
	isTaken  bool // a takeover has ended before
	request  request
	breaks   fleet.Side
	endsIn   fleet.Side
	isDoomed bool // it ends with an error
}

var journeys = []journey{
	{name: "takeover", endsIn: fleet.Shoal},
	{
		name:     "failed takeover",
		breaks:   fleet.Shoal,
		endsIn:   fleet.Docker,
		isDoomed: true,
	},
	{
		name:    "undo",
		isTaken: true,
		request: request{Undo: true},
		endsIn:  fleet.Docker,
	},
	{
		name:     "failed undo",
		isTaken:  true,
		request:  request{Undo: true},
		breaks:   fleet.Docker,
		endsIn:   fleet.Shoal,
		isDoomed: true,
	},
}

func (j journey) begin(t *testing.T, isMoved bool) *world {
	w := newWorld(t, isMoved)
	if j.isTaken {
		if out, err := w.command(t.Context(), request{}); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}

	w.broken[j.breaks] = true
	return w
}

// point is a moment of a journey: before or after the first calls of each name since the journal's last change.
type point struct {
	progress, call string
	count          int
}

// watch returns a fault that passes each point on to do.
func (w *world) watch(do func(point) error) func(string) error {
	counts := map[point]int{}
	return func(call string) error {
		p := point{progress: w.progress, call: call}
		counts[p]++
		p.count = counts[p]
		return do(p)
	}
}

func (j journey) listPoints(t *testing.T) (points []point) {
	synctest.Test(t, func(t *testing.T) {
		w := j.begin(t, false)
		w.fault = w.watch(func(p point) error {
			if p.count <= 2 {
				points = append(points, p)
			}

			return nil
		})

		if out, err := w.command(t.Context(), j.request); (err != nil) != j.isDoomed {
			t.Fatalf("got the error %v, want one: %t\n%s", err, j.isDoomed, out)
		}

		w.checkAt(j.endsIn)
	})

	return points
}

// faults says which calls fail from a point on, until the command has ended.
var faults = map[string]func(call string, since int, kill func()) bool{
	"the leading node dies": func(_ string, _ int, kill func()) bool {
		kill()
		return true
	},
	"dockerd dies": func(call string, _ int, _ func()) bool { return strings.Contains(call, "Docker") },
	"dockerd restarts": func(call string, since int, _ func()) bool {
		return strings.Contains(call, "Docker") && since < 5
	},
	"no leader":        func(call string, _ int, _ func()) bool { return strings.Contains(call, "journal") },
	"the disk is full": func(call string, _ int, _ func()) bool { return strings.HasPrefix(call, "finish") },
}

// TestEveryFaultAtEveryStep cuts each journey off at each call, and then takes the stack to either side. The world
// checks that no write is lost.
func TestEveryFaultAtEveryStep(t *testing.T) {
	for _, j := range journeys {
		for _, at := range j.listPoints(t) {
			for name := range faults {
				for i, next := range sides {
					isMoved := (i+at.count)%2 == 0
					synctest.Test(t, func(t *testing.T) { j.cutOff(t, isMoved, at, name, next) })
					if t.Failed() {
						t.Fatalf("%s, with --move %t: %s at %+v, and then to %s", j.name, isMoved, name, at, next)
					}
				}
			}
		}
	}
}

func (j journey) cutOff(t *testing.T, isMoved bool, at point, fault string, next fleet.Side) {
	ctx, kill := context.WithCancel(t.Context())
	defer kill()

	w, since := j.begin(t, isMoved), -1
	w.fault = w.watch(func(p point) error {
		if p == at || since >= 0 {
			since++
		}
		if since >= 0 && faults[fault](p.call, since, kill) {
			return errors.New(fault)
		}

		return nil
	})

	first, err := w.command(ctx, j.request)
	if err == nil {
		w.checkAt(j.request.side())
	}

	w.fault, w.broken = nil, nil
	r := request{Undo: next == fleet.Docker}
	if w.progress == "Docker/done" { // a takeover is refused until the undo has ended
		if _, err := w.command(t.Context(), request{Undo: true}); err != nil {
			t.Error(err)
		}
	}

	if second, err := w.command(t.Context(), r); err != nil && !errors.Is(err, errNothingToUndo) {
		t.Errorf("%v, after:\n%s\n%s", err, first, second)
	}

	w.checkAt(next)
}

func TestOutcomes(t *testing.T) {
	failAt := func(w *world, call string) {
		w.fault = func(c string) error {
			if c == call {
				return errors.New("it fails")
			}

			return nil
		}
	}

	for name, tt := range map[string]struct {
		prepare  func(*world)
		request  request
		progress string
		runs     fleet.Side
		want     []string
	}{
		"all is well": {
			prepare:  func(*world) {},
			progress: "Shoal/done",
			runs:     fleet.Shoal,
			want:     []string{"Stopped in Docker", "To go back: shoal takeover --undo shop", "switch it off"},
		},
		"a pass fails": {
			prepare: func(w *world) { failAt(w, "pass to Shoal") },
			runs:    fleet.Docker,
			want:    []string{"volume shop_data on b: it fails", "Nothing was stopped in Docker"},
		},
		"the last pass fails": {
			prepare: func(w *world) { failAt(w, "finish to Shoal") },
			runs:    fleet.Docker,
			want:    []string{"Going back to Docker", "Docker runs shop again"},
		},
		"the service changes during the passes": {
			prepare: func(w *world) {
				w.fault = func(call string) error {
					if call == "pass to Shoal" {
						w.version++
					}

					return nil
				}
			},
			runs: fleet.Docker,
			want: []string{"changed since the plan", "Nothing was stopped in Docker"},
		},
		"tasks keep restarting": {
			prepare: func(w *world) { w.flaps = true },
			runs:    fleet.Docker,
			want:    []string{"its tasks keep restarting"},
		},
		"a port stays closed": {
			prepare: func(w *world) { w.isClosed[fleet.Shoal] = true },
			runs:    fleet.Docker,
			want:    []string{"shop_db accepts no connection on port 80"},
		},
		"a port was closed in Docker too": {
			prepare:  func(w *world) { w.isClosed[fleet.Shoal], w.isClosed[fleet.Docker] = true, true },
			progress: "Shoal/done",
			runs:     fleet.Shoal,
		},
		"a closed port opens": {
			prepare: func(w *world) { w.isClosed[fleet.Docker] = true },
			runs:    fleet.Docker,
			want:    []string{"shop_db's port 80 is open in Shoal"},
		},
		"the way back is a risk": {
			prepare: func(w *world) {
				w.broken[fleet.Shoal] = true
				w.risks.Add(fleet.Risk, "shop_data", "is empty in Shoal")
			},
			request:  request{Force: true},
			progress: "Shoal/starting",
			runs:     fleet.Shoal,
			want:     []string{"RISK: is empty", "--undo --discard-changes shop"},
		},
		"the way back has no room for a copy": {
			prepare:  func(w *world) { w.broken[fleet.Shoal], w.isFull = true, true },
			request:  request{Force: true},
			progress: "Shoal/starting",
			runs:     fleet.Shoal,
			want:     []string{"no room"},
		},
		"a failure pauses": {
			prepare:  func(w *world) { w.broken[fleet.Shoal] = true },
			request:  request{Pause: true},
			progress: "Shoal/starting",
			runs:     fleet.Shoal,
			want:     []string{"runs 0 of 1 task", "To run it in Docker: shoal takeover --undo shop"},
		},
		"Docker does not answer when it should take the stack back": {
			prepare: func(w *world) {
				w.broken[fleet.Shoal] = true
				failAt(w, "image to Docker")
			},
			progress: "Shoal/starting",
			runs:     fleet.Shoal,
			want:     []string{"going back failed too", "at the start in Shoal, which has the data"},
		},
		"no such stack": {
			prepare: func(*world) {},
			request: request{Units: []unit{{unitStack, "blog"}}},
			runs:    fleet.Docker,
			want:    []string{"Docker has no stack"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, false)
				tt.prepare(w)
				out, err := w.command(t.Context(), tt.request)
				out += fmt.Sprint(err)
				if w.progress != tt.progress || !w.runs[tt.runs] {
					t.Errorf("the journal has %q and %v run, want %q and %s", w.progress, w.runs, tt.progress, tt.runs)
				}
				if slices.ContainsFunc(tt.want, func(words string) bool { return !strings.Contains(out, words) }) {
					t.Errorf("got:\n%s\nwant all of %q", out, tt.want)
				}
			})
		})
	}
}

func TestDiscardedChanges(t *testing.T) {
	for _, dockerIsBroken := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := journey{isTaken: true}.begin(t, false)
			w.broken[fleet.Docker], w.mayLose = dockerIsBroken, true
			w.fault = func(call string) error {
				if strings.HasPrefix(call, "pass") || strings.HasPrefix(call, "finish") {
					t.Errorf("got the call %q, want no copy either way", call)
				}

				return nil
			}

			if out, err := w.command(t.Context(), request{Undo: true, DiscardChanges: true}); dockerIsBroken {
				w.checkAt(fleet.Shoal)
			} else if w.checkAt(fleet.Docker); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

func TestAStaleGroupIsNotResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, false)
		w.fault = func(call string) error {
			if call == "stop Docker" {
				return errors.New("it fails")
			}

			return nil
		}

		_, _ = w.command(t.Context(), request{Pause: true})
		w.fault, w.node = nil, "c"
		if out, err := w.command(t.Context(), request{}); err == nil || !strings.Contains(out, "another node") {
			t.Errorf("got %v after:\n%s\nwant a refusal", err, out)
		}
	})
}

func FuzzDecodeGroup(f *testing.F) {
	data, err := encodeGroup(&group{Members: []*member{{Name: "a"}}})
	if err != nil {
		f.Fatal(err)
	}

	f.Add(data, "Docker/starting/discarding")
	f.Fuzz(func(t *testing.T, data []byte, label string) {
		if g, ok := decodeGroup(data, label); ok && (g.progress.String() != label || configName(g) == "") {
			t.Errorf("got the progress %s, want %s", g.progress, label)
		}
	})
}
