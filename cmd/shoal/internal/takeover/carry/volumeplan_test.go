package carry

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
)

const megabyte = 1000 * 1000

// filled returns a volume that changed last on that day.
func filled(megabytes int64, day int) volumeState {
	return volumeState{
		Exists:  true,
		Driver:  localDriver,
		IsPlain: true,
		Size:    megabytes * megabyte,
		Files:   int(megabytes),
		Changed: time.Date(2026, 1, day, 0, 0, 0, 0, time.UTC),
	}
}

// newTestPlan returns a plan for the volume "data" on the nodes a and b, whose disks of 1000 MB are half full.
func newTestPlan(a, b volumePair) *volumePlan {
	half := disk{Used: 500 * megabyte, Free: 500 * megabyte}
	p := &volumePlan{nodes: map[string]nodeVolumes{}, needs: map[place]int64{}}
	for node, pair := range map[string]volumePair{"a": a, "b": b} {
		p.nodes[node] = nodeVolumes{
			Volumes: map[string]volumePair{"data": pair},
			Disks:   map[fleet.Side]disk{fleet.Docker: half, fleet.Shoal: half},
		}
	}

	return p
}

func checkRemarks(t *testing.T, remarks fleet.Remarks, want []string) {
	t.Helper()
	var got []string
	for _, r := range remarks {
		weight := []string{"note", "loss", "risk", "refusal"}[r.Weight]
		got = append(got, fmt.Sprint(weight, " ", r.Subject, ": ", r.Text))
	}

	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got the remarks\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestPlanToShoal(t *testing.T) {
	task := func(node string, slot int) Use {
		data := mount.Mount{Type: mount.TypeVolume, Source: "data"}
		return Use{Owner: "db", Mount: data, Node: node, Slot: slot, IsTask: true}
	}
	with := func(driver mount.Driver) Use {
		u := task("a", 1)
		u.Mount.VolumeOptions = &mount.VolumeOptions{DriverConfig: &driver}
		return u
	}

	onA := []Use{task("a", 1)}
	anonymous, plain := task("a", 1), task("a", 0)
	anonymous.IsAnonymous, anonymous.Mount.Target = true, "/cache"
	plain.IsAnonymous, plain.IsTask, plain.Mount.Target = true, false, "/notes"
	older, newer := volumePair{Docker: filled(200, 1)}, volumePair{Docker: filled(3, 2)}
	nfs := volumePair{Docker: volumeState{Exists: true, Driver: localDriver, IsExternal: true}}

	for name, c := range map[string]struct {
		a, b    volumePair
		uses    []Use
		move    []string
		volumes string // node, whether it is adopted, slots
		remarks []string
	}{
		"the task's node": {a: older, b: newer, uses: onA, volumes: "a true [db.1];", remarks: []string{
			"note data: 200MB, copied on a",
			"note data: 3MB on b, last changed 2026-01-02 00:00 UTC, stays in Docker"}},
		"no task": {a: older, b: newer, uses: []Use{task("", 0)}, volumes: "b true [];",
			remarks: []string{"note data: 200MB on a", "note data: 3MB, copied on b"}},
		"no task, and an empty one": {a: older, b: volumePair{Docker: filled(0, 2)}, uses: []Use{task("", 0)},
			volumes: "a true [];", remarks: []string{"note data: 200MB, copied on a"}},
		"never used": {uses: []Use{task("", 0)}},
		"replicas": {a: older, b: newer, uses: []Use{task("b", 1), task("a", 2), task("a", 3), task("a", 3)},
			volumes: "a true [db.2 db.3];b true [db.1];", remarks: []string{"note", "note"}},
		"global": {a: older, uses: []Use{task("a", 0)}, volumes: "a false [];", remarks: []string{"note"}},
		"a task's anonymous one": {a: newer, uses: []Use{anonymous},
			remarks: []string{"loss db: loses an anonymous volume of 3MB at /cache on a"}},
		"an empty anonymous one": {a: volumePair{Docker: filled(0, 1)}, uses: []Use{anonymous}},
		"a container's anonymous one": {a: newer, b: older, uses: []Use{plain}, volumes: "a false [];",
			remarks: []string{"note db:/notes: 3MB, copied on a"}},
		"options": {a: nfs, b: nfs, uses: onA, volumes: "a false [];b false [];",
			remarks: []string{"note data: has options, so it is only defined on a and b"}},
		"options that Docker ignores": {a: older,
			uses:    []Use{with(mount.Driver{Options: map[string]string{"type": "nfs"}})},
			volumes: "a true [db.1];", remarks: []string{"refusal data: has its files on a, although"}},
		"a mount's plugin": {uses: []Use{with(mount.Driver{Name: "rexray"}), with(mount.Driver{Name: "rexray"})},
			remarks: []string{"refusal data: needs the volume plugin rexray"}},
		"a volume's plugin": {a: volumePair{Docker: volumeState{Exists: true, Driver: "rexray"}}, uses: onA,
			remarks: []string{"refusal data: needs the volume plugin rexray"}},
		"in Shoal already": {a: volumePair{Docker: filled(1, 1), Shoal: filled(1, 1)}, uses: onA,
			volumes: "a true [db.1];", remarks: []string{"refusal data: exists in Shoal on a"}},
		"a nearly full disk": {a: volumePair{Docker: filled(450, 1)}, uses: onA, volumes: "a true [db.1];",
			remarks: []string{"note", "risk a: would be over 90% full"}},
		"a full disk": {a: volumePair{Docker: filled(490, 1)}, uses: onA, volumes: "a true [db.1];", remarks: []string{
			"note", "refusal a: has room for 480MB, and the copies need 490MB: make room, or add --move data"}},
		"a draft": {a: volumePair{Docker: filled(490, 1), DraftSize: 400 * megabyte}, uses: onA,
			volumes: "a true [db.1];", remarks: []string{"note"}},
		"a move": {a: volumePair{Docker: filled(490, 1)}, uses: onA, move: []string{"data"},
			volumes: "a true [db.1];", remarks: []string{"note data: 490MB, renamed on a"}},
		"a move of a mount point": {a: volumePair{Docker: volumeState{Exists: true, Driver: localDriver}}, uses: onA,
			move: []string{"data"}, volumes: "a true [db.1];", remarks: []string{"refusal data: cannot be renamed"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlan(c.a, c.b)
			p.takeVolumes(c.uses, c.move)
			p.checkRoom(p.needs)
			checkRemarks(t, p.remarks, c.remarks)

			var got string
			for _, v := range p.volumes {
				got += fmt.Sprintf("%s %v %v;", v.Node, v.IsAdopted, v.Slots)
			}

			if got != c.volumes {
				t.Errorf("got the volumes %q, want %q", got, c.volumes)
			}
		})
	}
}

func TestGroupsShareADisk(t *testing.T) {
	p := newTestPlan(volumePair{Docker: filled(300, 1)}, volumePair{})
	p.take(place{"a", "data"}, nil, false)

	planned := map[place]int64{{"a", "earlier"}: 300 * megabyte, {"b", "earlier"}: 900 * megabyte}
	maps.Copy(planned, p.needs)
	p.checkRoom(planned)
	checkRemarks(t, p.remarks, []string{"note", "refusal a: has room for 480MB, and the copies need 600MB"})
}

func TestPlanToDocker(t *testing.T) {
	changed := filled(10, 2)
	changed.HasOwnChanges = true
	both := volumePair{Docker: filled(10, 1), Shoal: filled(20, 2)}
	onB := cluster.VolumeStatus{Name: "data", Ref: "data", Home: "b", UsedBy: []string{"db.2"}}

	for name, c := range map[string]struct {
		pair    volumePair
		move    bool
		record  cluster.VolumeStatus
		remarks []string
	}{
		"as it was": {pair: both, remarks: []string{"note data: its changes are copied back on a"}},
		"pruned":    {pair: volumePair{Shoal: filled(20, 2)}, remarks: []string{"note data: 20MB, copied back on a"}},
		"moved": {pair: volumePair{Docker: filled(10, 1)}, record: onB,
			remarks: []string{"refusal data: has moved to b. Bring it back first: shoal volume move data a"}},
		"a new replica": {pair: both, record: onB,
			remarks: []string{"note", "risk data: db.2 has data of its own on b"}},
		"removed": {pair: volumePair{Docker: filled(10, 1)},
			remarks: []string{"refusal data: is gone from Shoal"}},
		"lost": {pair: both, record: cluster.VolumeStatus{Name: "data", Home: "a", Lost: true},
			remarks: []string{"refusal data: is gone from Shoal"}},
		"emptied": {pair: volumePair{Docker: filled(10, 1), Shoal: filled(0, 2)},
			remarks: []string{"risk data: is empty in Shoal, so Docker's 10MB on a would be set aside"}},
		"changed in both": {pair: volumePair{Docker: changed, Shoal: filled(20, 2)},
			remarks: []string{"risk data: has changed in Docker too"}},
		"grown": {pair: volumePair{Docker: filled(10, 1), Shoal: filled(495, 2)},
			remarks: []string{"note", "refusal a: has room for 480MB"}},
		"no room for both": {pair: volumePair{Docker: filled(490, 1), Shoal: filled(490, 2)},
			remarks: []string{"note", "risk a: has no room to keep the 490MB"}},
		"renamed": {pair: volumePair{Shoal: filled(495, 2)}, move: true,
			remarks: []string{"note data: 495MB, renamed"}},
		"renamed, and made anew": {pair: both, move: true, remarks: []string{"refusal data: has new files in Docker"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlan(c.pair, volumePair{})
			p.records = []cluster.VolumeStatus{c.record}
			p.returnVolumes([]Volume{{Name: "data", Node: "a", Move: c.move}})
			checkRemarks(t, p.remarks, c.remarks)
		})
	}
}
