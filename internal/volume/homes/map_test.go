package homes_test

import (
	"fmt"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestUnrecorded(t *testing.T) {
	// recordAll writes the volumes, as the planner's first plan does.
	recordAll := func(w world) {
		volumes, _ := homes.Unrecorded(w.snapshot())
		for _, v := range volumes {
			v.ID = v.Home + ":" + v.Name
			w.Put(v)
		}
	}

	for name, tt := range map[string]struct {
		given   func(w world)
		volumes string // to write, as HOME:NAME[USERS]
		covered int
	}{
		"a task that is starting": {func(w world) { w.run("db", 1, "a", starting) }, "", 0},
		"a start that has failed": {func(w world) { w.run("db", 1, "a", starting, ended) }, "", 0},
		"a task that runs":        {func(w world) { w.run("db", 1, "a") }, "a:data[db.1]", 0},
		"a task that has run":     {func(w world) { w.run("db", 1, "a", ended) }, "a:data[db.1]", 0},
		"its volume is recorded":  {func(w world) { w.run("db", 1, "a"); recordAll(w) }, "", 1},
		"it is marked too":        {func(w world) { w.run("db", 1, "a", marked); recordAll(w) }, "", 0},

		"a marked task that runs brings its record back": {
			func(w world) { w.run("db", 1, "a", marked) }, "a:data[db.1]", 0},
		"one that has ended does not": {
			func(w world) { w.run("db", 1, "a", marked, ended) }, "", 0},
		"a slot has gone to other data": {
			func(w world) { dataOnA(w); w.run("db", 1, "b") }, "a:data[] b:data[db.1]", 0},
		"a second service joins": {
			func(w world) { dataOnA(w); w.deploy("dump"); w.run("dump", 1, "a") }, "a:data[db.1,dump.1]", 0},
		"a task waits only for its own volumes": {
			func(w world) {
				w.run("db", 1, "a")
				recordAll(w)
				w.deploy("web", mountVolumes("uploads"))
				w.run("web", 1, "b")
			}, "b:uploads[web.1]", 1},
		"a service that does not follow its data": {
			func(w world) { w.update("db", dataAny); w.run("db", 1, "a") }, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			tt.given(w)

			volumes, covered := homes.Unrecorded(w.snapshot())
			var got []string
			for _, v := range volumes {
				got = append(got, describeUsers(v))
			}

			wantList(t, "the volumes to write", got, tt.volumes)
			if len(covered) != tt.covered {
				t.Errorf("got %d tasks to mark, want %d", len(covered), tt.covered)
			}
		})
	}
}

func dataAny(s *cluster.Service) { s.Spec.Labels[cluster.LabelData] = cluster.DataAny }

func describeUsers(v *cluster.Volume) string {
	users, separator := "", ""
	for _, u := range v.Users {
		users += fmt.Sprintf("%s%s.%d", separator, u.Service, u.Slot)
		separator = ","
	}
	return fmt.Sprintf("%s:%s[%s]", v.Home, v.Name, users)
}

func TestAMapLeavesTheSnapshotAlone(t *testing.T) {
	w := newWorld(t)
	dataOnA(w)
	w.run("db", 1, "b")

	homes.Load(w.snapshot())
	homes.Unrecorded(w.snapshot())
	if got, want := describeUsers(w.volume("a:data")), "a:data[db.1]"; got != want {
		t.Errorf("the stored record is %s, want %s", got, want)
	}
}
