package keeper

import (
	"strings"
	"sync/atomic"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

// askForCopies asks node a for the volume NAME2 as a copy of each.
func (s *testSwarm) askForCopies(names ...string) {
	s.change(func() {
		for _, name := range names {
			v := &cluster.Volume{ID: name + "2", Name: name + "2", Home: "a"}
			v.Epoch, v.Reports, v.Origin = 1, map[string]report{}, cluster.VolumeOrigin{Volume: name, Mark: "m"}
			s.records[v.ID] = v
		}
	})
}

func TestAPreviewsCopiesShowOneMoment(t *testing.T) {
	s := newSwarm(t)
	s.addVolume("files")

	var freezes atomic.Int32
	s.a.onFreeze.Store(new(func([]string) error {
		freezes.Add(1)
		s.a.write("db", "2")
		s.a.write("files", "2")
		return nil
	}))

	s.askForCopies("db", "files")
	for _, name := range []string{"db2", "files2"} {
		s.a.waitUsable(name)
		s.a.wantContent(name, "2")
	}
	if freezes.Load() != 1 {
		t.Errorf("got %d freezes, want 1", freezes.Load())
	}
}

func TestAPreviewsCopyIsRefused(t *testing.T) {
	for want, prepare := range map[string]func(*testNode){
		"before the preview": func(n *testNode) { n.write("db2", "mine") },
		"would be fuller":    func(n *testNode) { n.cfg.FullPercent = -1 },
	} {
		t.Run(want, func(t *testing.T) {
			s := newSwarm(t)
			prepare(s.a)
			s.a.start()

			s.askForCopies("db")
			waitFor(t, "the node says why", func() bool {
				s.mu.Lock()
				defer s.mu.Unlock()
				return strings.Contains(s.records["db2"].Reports["a"].CopyErr, want)
			})
			if marked := s.a.store.Marked(); len(marked) > 0 {
				t.Errorf("got %+v, want no copy", marked)
			}
		})
	}
}

func TestOnlyAPreviewsOwnVolumesGo(t *testing.T) {
	s := newEmptySwarm(t)
	s.a.write("older", "mine")
	must(t, s.a.keeper.Claim(t.Context(), "db", nil, "m"))
	for _, c := range [][2]string{{"older", "m"}, {"db", ""}, {"db", "other"}} {
		if s.a.keeper.Claim(t.Context(), c[0], nil, c[1]) == nil {
			t.Errorf("a task with the mark %q may use volume %s", c[1], c[0])
		}
	}

	s.addVolume("db")
	s.move(s.b, cluster.SourceHome)
	s.previewEnded.Store(true)
	s.change(func() { clear(s.records) })

	waitFor(t, "both nodes have deleted it", func() bool { return len(s.a.store.Stamped())+len(s.b.store.Stamped()) == 0 })
	s.a.wantContent("older", "mine")
}
