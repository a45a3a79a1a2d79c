package homes_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// withCopies gives the service's mounts, in their order, these values of the label.
func withCopies(values ...string) serviceOption {
	return func(s *cluster.Service) {
		for i, value := range values {
			labels := map[string]string{cluster.LabelCopies: value}
			s.Spec.TaskTemplate.ContainerSpec.Mounts[i].VolumeOptions = &mount.VolumeOptions{Labels: labels}
		}
	}
}

func onAnyNode(s *cluster.Service) { s.Spec.Labels[cluster.LabelData] = cluster.DataAny }
func global(s *cluster.Service)    { s.Spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }

func TestADeployWarnsOfWeakProtection(t *testing.T) {
	const partial = "db has replicas of data but not of dump"
	labeled := func(values ...string) func(world) { return func(w world) { w.update("db", withCopies(values...)) } }

	for name, tt := range map[string]struct {
		given func(w world)
		want  string
	}{
		"no copies":      {nothing, ""},
		"copies of both": {labeled("1", "1"), ""},
		"copies of one":  {labeled("1"), partial},
		"on purpose":     {labeled("1", "0"), ""},
		"by volume update": {
			func(w world) { w.record("a", "data", copiedTo("b", w.Now)) }, partial},
		"a label and volume update": {
			func(w world) { labeled("1")(w); w.record("a", "dump", copiedTo("b", w.Now)) }, ""},
		"backups that are not followed": {
			func(w world) { w.record("a", "data", backedUp); w.update("db", onAnyNode) }, "is not tied to the node of volume data"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.update("db", mountVolumes("data", "dump"))
			tt.given(w)

			got := homes.Warnings(w.snapshot(), plantest.Get[*cluster.Service](w.Swarm, "db"))
			wantText(t, "the warning", strings.Join(got, "\n"), tt.want)
		})
	}
}

func TestProtectionThatWouldFailIsAProblem(t *testing.T) {
	const strays = "mounts it without volume affinity"
	copied := func(w world) { w.changeVolume("a:data", copiedTo("b", w.Now)) }
	withDump := func(w world, options ...volumeOption) {
		copied(w)
		w.update("db", mountVolumes("data", "dump"))
		w.record("a", "dump", append(options, usedBy("db", 1))...)
	}
	declined := func(v *cluster.Volume) { v.Declared = map[string]string{cluster.LabelCopies: "0"} }

	for name, tt := range map[string]struct {
		given func(w world)
		want  string
	}{
		"a volume without copies": {func(w world) { withDump(w) }, "shoal volume update --copies 1 dump"},
		"on purpose":              {func(w world) { withDump(w, declined) }, ""},
		"a leftover on the copy's node": {
			func(w world) { copied(w); w.record("b", "data") }, "No task uses that: shoal volume forget b:data"},
		"a former replica's data there": {
			func(w world) { copied(w); w.run("db", 1, "a"); w.record("b", "data", usedBy("db", 2)) },
			"shoal volume forget b:data"},
		"another of the task's names there": {
			func(w world) { withDump(w, copiedTo("b", w.Now)); w.record("b", "dump") }, "another volume named dump"},
		"a second copy that can take over": {
			func(w world) { copied(w); w.record("b", "data"); w.changeVolume("a:data", copiedTo("c", w.Now)) }, ""},
		"copies that are not followed": {func(w world) { copied(w); w.update("db", onAnyNode) }, strays},
		"backups that are not followed": {
			func(w world) { w.changeVolume("a:data", backedUp); w.update("db", onAnyNode) }, strays},
		"a successor that does not follow": {func(w world) {
			w.changeVolume("a:data", backedUp)
			w.update("db", mountVolumes())
			w.deploy("db2", onAnyNode)
		}, strays},
		"a global bystander": {func(w world) { w.changeVolume("a:data", backedUp); w.deploy("agent", global) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			dataOnA(w)
			tt.given(w)

			text := ""
			for _, p := range homes.Problems(w.snapshot(), w.volume("a:data"), w.Now) {
				text += p.Text
			}
			wantText(t, "the problem", text, tt.want)
		})
	}
}

func TestAVolumeThatIsNotFollowedIsStillInUse(t *testing.T) {
	w := newWorld(t)
	dataOnA(w)
	w.update("db", onAnyNode)
	if !homes.IsInUse(w.snapshot(), w.volume("a:data")) {
		t.Error("volume prune would not spare it")
	}
}

func TestDataThatAnotherSlotWaitsForIsMissed(t *testing.T) {
	w := newWorld(t)
	w.record("a", "data", usedBy("db", 2))
	w.setDown("a")
	w.run("db", 1, "")

	got := homes.Problems(w.snapshot(), w.volume("a:data"), w.Now)
	wantText(t, "the problem", fmt.Sprint(got), "which is down")
}

func TestAMismatchOffersBothWaysWithTheirAges(t *testing.T) {
	w := newWorld(t)
	movedFromC := func(v *cluster.Volume) {
		v.Epoch = 2
		v.Former = []cluster.FormerHome{{Node: "c", Epoch: 1, HandedOver: true, StoppedAt: w.Now.Add(-23 * time.Hour)}}
	}
	w.update("db", mountVolumes("data", "dump"))
	w.record("a", "data", usedBy("db", 1), movedFromC, copiedTo("b", w.Now.Add(-34*time.Second)))
	w.record("a", "dump", usedBy("db", 1), movedFromC)
	w.setDown("a")

	copies := homes.List(w.snapshot(), w.Now)[0].Copies
	for _, want := range []string{
		"--force: the replica on b, 34 seconds old",
		"still wait for dump",
		"--from c: the data from before a move on c, 23 hours old",
	} {
		wantText(t, "the mismatch on b", copies[0].Mismatch, want)
	}
	wantText(t, "what stands in the way on c", copies[1].Mismatch+copies[1].Refusal, "")

	w.record("b", "data")
	refusal := homes.List(w.snapshot(), w.Now)[0].Copies[0].Refusal
	wantText(t, "the refusal on b", refusal, "shoal volume forget b:data\nTo go on, add:\n  --from c")
}
