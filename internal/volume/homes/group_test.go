package homes_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func (w world) groupOf(id string) *homes.Group { return homes.Load(w.snapshot()).GroupOf(w.volume(id)) }

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func TestVolumesThatShareTasksAreOneGroup(t *testing.T) {
	w := newWorld(t)
	w.update("db", mountVolumes("data", "wal"))
	w.deploy("archiver", mountVolumes("wal", "archive"))
	w.deploy("web", mountVolumes("uploads"))
	w.record("a", "data", usedBy("db", 1))
	w.record("a", "wal", usedBy("db", 1), usedBy("archiver", 1))
	w.record("a", "archive", usedBy("archiver", 1))
	w.record("a", "uploads", usedBy("web", 1))

	wantList(t, "the group of data", refs(w.groupOf("a:data").Volumes), "a:data a:wal a:archive")
	wantList(t, "the group of uploads", refs(w.groupOf("a:uploads").Volumes), "a:uploads")
}

func TestWhyAMoveFromAToBIsRefused(t *testing.T) {
	neverRestarts := func(task *cluster.Task) {
		task.Spec.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	}

	for name, tt := range map[string]struct {
		given func(w world)
		want  string
	}{
		"no reason": {nothing, ""},
		"it is moving": {
			func(w world) { w.changeVolume("a:data", movingTo("c", cluster.StepCopying)) }, "already moving to c"},

		"a is down":    {func(w world) { w.setDown("a") }, "is on a, which is down"},
		"it is on NFS": {func(w world) { w.changeVolume("a:data", external) }, "was created with options"},
		"a task would not stop": {
			func(w world) { w.deploy("cache", dataAny); w.run("cache", 1, "a") }, "does not have --data follow"},
		"but a drain stops it": {
			func(w world) { w.deploy("cache", dataAny); w.run("cache", 1, "a"); w.drain("a") }, ""},
		"a task would not start": {func(w world) { w.run("db", 1, "a", neverRestarts) }, "would not start again"},

		"b is down":    {func(w world) { w.setDown("b") }, "b is down"},
		"b is drained": {func(w world) { w.drain("b") }, "the availability of b is drain"},
		"b is full": {
			func(w world) { w.changeNode("b", func(n *cluster.Node) { n.DiskFull = 97 }) }, "is 97% full"},
		"b is ruled out": {
			func(w world) { w.update("db", constraint("node.id!=b")) }, "does not meet the constraints"},
		"b has another replica's data": {
			func(w world) { w.record("b", "data", usedBy("db", 2)) }, "b has another volume named data"},
		"b has unused data": {func(w world) { w.record("b", "data") }, "shoal volume forget b:data"},
		"b is receiving other data": {
			func(w world) { w.record("c", "data", movingTo("b", cluster.StepCopying)) }, "b has another volume"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			dataOnA(w)
			tt.given(w)

			g, b := w.groupOf("a:data"), plantest.Get[*cluster.Node](w.Swarm, "b")
			wantText(t, "the refusal", textOf(cmp.Or(g.CheckIdle(), g.CheckSource(), g.CheckTarget(b))), tt.want)
		})
	}
}

func TestCopiesMustShowOneMoment(t *testing.T) {
	for name, tt := range map[string]struct {
		wal  volumeOption
		want string
	}{
		"the same moment": {copiedTo("b", longAgo), ""},
		"a later one":     {copiedTo("b", longAgo.Add(time.Second)), "were copied 1s apart"},
		"an earlier one":  {copiedTo("b", longAgo.Add(-time.Second)), "were copied 1s apart"},
		"on another node": {copiedTo("c", longAgo), "wal, of which that node has no replica"},
		"incomplete":      {func(v *cluster.Volume) { v.CopyOn = []string{"b"} }, "has no replica"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.update("db", mountVolumes("data", "wal"))
			w.record("a", "data", usedBy("db", 1), copiedTo("b", longAgo))
			w.record("a", "wal", usedBy("db", 1), tt.wal)
			wantText(t, "the refusal", textOf(w.groupOf("a:data").CheckMoment("b")), tt.want)
		})
	}
}
