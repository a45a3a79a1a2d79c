package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestUpgradeKeepsRestorePoints has the release before take checkpoints, and set data aside in an automatic rollback
// and in a restore. After an upgrade with two power cuts, all of them are in the timeline, and restore by name.
func TestUpgradeKeepsRestorePoints(t *testing.T) {
	s := makeOldRestorePoints(t)
	s.Check(s.ReplaceDaemon(1, filepath.Join(s.Current, "shoald")))
	s.UseClient(s.Current)
	s.cutPowerAndBoot()
	s.WaitVersionReported(1)

	s.CLI(1, "swarm", "finish-upgrade")
	s.cutPowerAndBoot()
	s.restoreEachPoint()
}

// oldRestorePoints is a worker's stack with restore points from before the upgrade.
type oldRestorePoints struct {
	e2e.MixedSwarm
	worker *e2e.WorkerProject
}

// oldRestorePoint describes a restore point of makeOldRestorePoints.
type oldRestorePoint struct {
	summary string
	notes   string // the files in its data
	release string // of the code that comes back with it
}

// oldPoints is in the order of the timeline.
var oldPoints = []oldRestorePoint{
	{"data of revision 1", "a", "1"},
	{"data of revision 2", "a b", "2"},
	{"data of revision 3, set aside by an automatic rollback", "a b job", "3"},
	{"data of revision 2, set aside by a restore", "a b c", "2"},
}

func makeOldRestorePoints(t *testing.T) oldRestorePoints {
	m := e2e.NewPreviousLab(t, lab.Options{Nodes: 1, Small: &lab.SmallServer{}})
	tl, old := m.TestLab, m.Old
	tl.CreateSwarm(1, 1)

	p := &e2e.WorkerProject{TestLab: tl, Name: "shop", WorkDir: t.TempDir()}
	tl.Check(os.WriteFile(filepath.Join(p.WorkDir, "compose.yaml"), fmt.Appendf(nil, e2e.WorkerStack, p.Name), 0o600))
	s := oldRestorePoints{m, p}
	addNote := func(name string) {
		tl.RunOn(1, fmt.Sprintf("cd %s/_data && mkdir -p notes && touch notes/%s && sync -f .", p.VolumeDir(""), name))
	}

	s.RunClient(old, 1, p.PrepareRelease(e2e.SoundWorker)...)
	addNote("a")
	s.RunClient(old, 1, p.PrepareRelease(e2e.SoundWorker)...)
	addNote("b")

	// On data with the file "fixed" the release is sound, so that the test can see it come back.
	failing := "test -e /data/fixed || { " + e2e.TakeJob + " && touch /data/notes/job; exit 1; }; " + e2e.SoundWorker
	if out, err := s.RunLogged(old, p.PrepareRelease(failing)...); err == nil || !strings.Contains(out, "shop_data@1") {
		t.Fatalf("got the error %v, want a rollback that sets shop_data@1 aside", err)
	}
	tl.RunOn(1, "touch "+p.VolumeDir("@1")+"/_data/fixed")
	addNote("c")

	s.RunClient(old, 1, "stack", "rollback", "--with-data", "--to", "1", "--yes", "shop")
	addNote("d")
	_, err := s.RunLogged(old, "stack", "history", "shop")
	tl.Check(err)
	return s
}

func (s oldRestorePoints) cutPowerAndBoot() {
	s.Check(s.CutPower(s.T.Context(), 1))
	s.Check(s.Start(s.T.Context(), 1))
}

func (s oldRestorePoints) restoreEachPoint() {
	s.WaitVersionReported(1)
	s.WaitOutput(1, "1 a d", s.describeWorker()...)

	history, err := s.RunLogged(s.Current, "stack", "history", "shop")
	s.Check(err)
	timeline := s.InspectTimeline("shop")
	if len(timeline) != len(oldPoints) {
		s.T.Fatalf("got the restore points %+v, want %+v", timeline, oldPoints)
	}

	for i, want := range oldPoints {
		e := timeline[i]
		if e.Summary != want.summary || !strings.Contains(history, e.Name) {
			s.T.Errorf("%s is the %s, want the history to list it as the %s", e.Name, e.Summary, want.summary)
		}

		_, err := s.RunLogged(s.Current, "stack", "rollback", "--with-data", "--to", e.Name, "--yes", "shop")
		s.Check(err)
		s.WaitOutput(1, want.release+" "+want.notes, s.describeWorker()...)
	}

	_, err = s.RunLogged(s.Current, "stack", "history", "shop")
	s.Check(err)
	s.RunOn(1, "ls "+s.worker.VolumeDir("@*")+"/_data/notes/d")
}

// describeWorker returns the arguments that print the worker's release and its notes.
func (oldRestorePoints) describeWorker() []string {
	return []string{"exec", "shop_worker.1", "sh", "-c", "echo $RELEASE $(ls /data/notes)"}
}
