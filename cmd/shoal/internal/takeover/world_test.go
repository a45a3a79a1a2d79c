package takeover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

var sides = []fleet.Side{fleet.Docker, fleet.Shoal}

// world stands in for all that the steps work on: the stack shop, whose one service writes to its volume between any
// two calls. It fails the test if both sides run it, or one runs it without all writes.
type world struct {
	carry.Carrier // the steps call none of its other methods

	t  *testing.T
	mu sync.Mutex

	isMoved   bool                // the volume is renamed instead of copied
	wanted    map[fleet.Side]bool // the side is told to run it
	runs      map[fleet.Side]bool // follows wanted after a look
	broken    map[fleet.Side]bool // it writes there, but never becomes healthy
	data      map[fleet.Side]int  // the last write in each side's volume, or -1 without one
	confirmed int
	// mayLose allows a side to start with old data.
	mayLose  bool
	version  int
	node     string // on which Docker runs it
	starts   int
	flaps    bool
	isClosed map[fleet.Side]bool // its port
	risks    fleet.Remarks       // of the way back
	kept     []int               // the data of which there are copies
	isFull   bool                // there is no room for one

	stored   []byte
	progress string

	// fault is called before and after each call's effect. Its error is the call's.
	fault func(call string) error
}

func newWorld(t *testing.T, isMoved bool) *world {
	return &world{
		t:        t,
		node:     "b",
		isMoved:  isMoved,
		wanted:   map[fleet.Side]bool{fleet.Docker: true},
		runs:     map[fleet.Side]bool{fleet.Docker: true},
		broken:   map[fleet.Side]bool{},
		isClosed: map[fleet.Side]bool{},
		data:     map[fleet.Side]int{fleet.Docker: 0, fleet.Shoal: -1},
	}
}

func (w *world) call(name string, effect func() error) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.fault != nil {
		if err := w.fault(name); err != nil {
			return err
		}
	}

	for _, side := range sides {
		if !w.runs[side] {
			continue
		}
		if w.data[side] != w.confirmed && !w.mayLose || w.data[side] < 0 || w.runs[side.Other()] {
			w.t.Errorf("before %s, %v run with the data %v; want one side, with %d", name, w.runs, w.data, w.confirmed)
		}

		w.confirmed = w.data[side] + 1
		w.data[side]++
	}

	if err := effect(); err != nil || w.fault == nil {
		return err
	}

	return w.fault(name + ", answered")
}

func nothing() error { return nil }

// command plans and runs like the client and its leading container, and returns their output.
func (w *world) command(ctx context.Context, r request) (string, error) {
	var out strings.Builder
	r.Timeout, r.Logins = 2*time.Second, map[string]string{}
	t := &takeover{
		request:  &r,
		kinds:    map[string]kind{kindService: w},
		carrier:  w,
		journal:  w,
		machines: w,
		out:      &out,
	}

	heaviest, err := t.showPlan(ctx, func(string) string { return "" })
	if err == nil {
		err = checkWeight(heaviest, true, false)
	}
	if err == nil && len(r.Agreed) > 0 {
		err = t.run(ctx)
	}

	return out.String(), err
}

// checkAt fails the test unless the stack has come to rest on a side.
func (w *world) checkAt(side fleet.Side) {
	w.t.Helper()
	want := ""
	if side == fleet.Shoal {
		want = "Shoal/done"
	}

	if !w.runs[side] || !w.wanted[side] || w.wanted[side.Other()] || w.progress != want {
		w.t.Errorf("%v run, %v are to, and the journal has %q; want %s alone, and %q",
			w.runs, w.wanted, w.progress, side, want)
	}
}

// The kind.

func (w *world) survey(context.Context) (members []*member, err error) {
	err = w.call("survey Docker", func() error {
		members = []*member{{
			Kind:        kindService,
			Name:        "shop_db",
			Unit:        unit{unitStack, "shop"},
			Running:     1,
			Nodes:       []string{w.node},
			uses:        []carry.Use{{Node: w.node, Mount: mount.Mount{Source: "shop_data"}}},
			Ports:       []port{{Number: 80}},
			Image:       carry.Image{Name: "db"},
			fingerprint: fmt.Sprint(w.version),
		}}
		return nil
	})

	return members, err
}

func (*world) login(context.Context, *member) string { return "" }

func (*world) plan(context.Context, []*member, fleet.Side) (fleet.Remarks, error) { return nil, nil }

func (w *world) prepare(_ context.Context, _ []*member, to fleet.Side) error {
	return w.call("prepare "+string(to), nothing)
}

func (w *world) stop(_ context.Context, _ []*member, side fleet.Side) error {
	return w.call("stop "+string(side), func() error {
		w.wanted[side] = false
		return nil
	})
}

func (w *world) checkStopped(_ context.Context, _ []*member, side fleet.Side) error {
	return w.call("check stop "+string(side), func() error {
		if !w.runs[side] {
			return nil
		}

		w.runs[side] = w.wanted[side]
		return fmt.Errorf("shop_db runs in %s", side)
	})
}

func (w *world) start(_ context.Context, _ []*member, side fleet.Side) error {
	return w.call("start "+string(side), func() error {
		w.wanted[side], w.runs[side] = true, true
		return nil
	})
}

func (w *world) checkRunning(_ context.Context, _ []*member, side fleet.Side) (tasks string, err error) {
	err = w.call("check start "+string(side), func() error {
		if w.flaps && side == fleet.Shoal {
			w.starts++
		}
		if tasks = fmt.Sprint(w.starts); !w.runs[side] || w.broken[side] {
			return errors.New("shop_db runs 0 of 1 task")
		}

		return nil
	})

	return tasks, err
}

func (w *world) settle(_ context.Context, _ []*member, side fleet.Side) error {
	return w.call("settle "+string(side), nothing)
}

// The carrier.

func (w *world) Tidy(context.Context) error { return w.call("tidy Docker", nothing) }

func (w *world) PlanVolumes(context.Context, []carry.Use, []string) ([]carry.Volume, fleet.Remarks, error) {
	return []carry.Volume{{Name: "shop_data", Node: "b", Move: w.isMoved}}, nil, nil
}

func (w *world) PlanReturn(context.Context, []carry.Volume) (fleet.Remarks, error) {
	return w.risks, nil
}

func (w *world) Keep(_ context.Context, _ carry.Volume, side fleet.Side) (carry.Kept, error) {
	return carry.Kept{Name: "shop_data.before", LacksRoom: w.isFull}, w.call("keep in "+string(side), func() error {
		w.kept = append(w.kept, w.data[side])
		return nil
	})
}

func (*world) PlanImage(context.Context, carry.Image, string) (fleet.Remarks, error) { return nil, nil }

func (w *world) CarryImage(context.Context, carry.Image, string) (string, error) {
	return "db@digest", w.call("image from Docker", nothing)
}

func (w *world) RestoreImage(context.Context, carry.Image, string) error {
	return w.call("image to Docker", nothing)
}

func (w *world) Pass(_ context.Context, _ carry.Volume, to fleet.Side) error {
	return w.call("pass to "+string(to), nothing)
}

func (w *world) Finish(_ context.Context, _ carry.Volume, to fleet.Side) error {
	return w.call("finish to "+string(to), func() error {
		if w.runs[to] || w.runs[to.Other()] {
			w.t.Errorf("a last pass while %v run", w.runs)
		}

		old, next := w.data[to], w.data[to.Other()]
		if !w.isMoved && old >= 0 && old != next && !slices.Contains(w.kept, old) {
			w.t.Errorf("%s's data %d is replaced, and only %v is kept", to, old, w.kept)
		}

		w.copyData(to)
		return nil
	})
}

func (w *world) copyData(to fleet.Side) {
	if w.data[to.Other()] < 0 {
		return
	}

	w.data[to] = w.data[to.Other()]
	if w.isMoved {
		w.data[to.Other()] = -1
	}
}

func (w *world) Cancel(_ context.Context, _ carry.Volume, to fleet.Side) error {
	return w.call("cancel to "+string(to), func() error {
		if w.isMoved {
			w.copyData(to.Other())
		}

		return nil
	})
}

func (w *world) Release(context.Context, carry.Volume) error {
	return w.call("release", func() error {
		w.data[fleet.Shoal] = -1
		return nil
	})
}

// The journal.

func (w *world) list(context.Context) (groups []*group, err error) {
	err = w.call("list journal", func() error {
		if g, ok := decodeGroup(w.stored, w.progress); ok {
			groups = append(groups, g)
		}

		return nil
	})

	return groups, err
}

func (w *world) advance(_ context.Context, g *group, next progress) error {
	return w.call("journal "+strings.ToLower(next.String()), func() (err error) {
		if w.progress == "" {
			w.stored, err = encodeGroup(g)
		}

		w.progress = next.String()
		return err
	})
}

func (w *world) remove(context.Context, *group) error {
	return w.call("clear journal", func() error {
		w.progress = ""
		return nil
	})
}

// The machines.

func (*world) planSettings(context.Context, []*member) (fleet.Remarks, error) { return nil, nil }

func (*world) addSettings(context.Context, func(context.Context, func(context.Context) error) error) error {
	return nil
}

func (*world) checkBinds([]*member) {}

func (*world) freeSockets(context.Context) error { return nil }

func (w *world) findClosed(_ context.Context, ports []port) (closed []port, err error) {
	for _, side := range sides {
		if w.runs[side] && w.isClosed[side] {
			closed = ports
		}
	}

	return closed, nil
}

func (*world) forecastPorts(context.Context, []publication) (map[publication]forecast, error) {
	return nil, nil
}
