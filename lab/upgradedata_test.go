package lab_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
)

// TestUpgradeKeepsRestorePoints has the release before take checkpoints, and set data aside in an automatic rollback
// and in a restore. After an upgrade with two power cuts, all of them are in the timeline, and restore by name.
func TestUpgradeKeepsRestorePoints(t *testing.T) {
	s := makeOldRestorePoints(t)
	s.check(s.replaceDaemon(1, filepath.Join(s.current, "shoald")))
	s.useClient(s.current)
	s.cutPowerAndBoot()
	s.waitVersionReported(1)

	s.shoal(1, "swarm", "finish-upgrade")
	s.cutPowerAndBoot()
	s.restoreEachPoint()
}

// oldRestorePoints is a worker's stack with restore points from before the upgrade.
type oldRestorePoints struct {
	mixedSwarm
	worker *workerProject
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
	m := newPreviousLab(t, lab.Options{Nodes: 1, Small: &lab.SmallServer{}})
	tl, old := m.testLab, m.old
	tl.createSwarm(1, 1)

	p := &workerProject{testLab: tl, name: "shop", dir: t.TempDir()}
	tl.check(os.WriteFile(filepath.Join(p.dir, "compose.yaml"), fmt.Appendf(nil, workerStack, p.name), 0o600))
	s := oldRestorePoints{m, p}
	addNote := func(name string) {
		tl.runOn(1, fmt.Sprintf("cd %s/_data && mkdir -p notes && touch notes/%s && sync -f .", p.volumeDir(""), name))
	}

	s.runClient(old, 1, p.prepareRelease(soundWorker)...)
	addNote("a")
	s.runClient(old, 1, p.prepareRelease(soundWorker)...)
	addNote("b")

	// On data with the file "fixed" the release is sound, so that the test can see it come back.
	failing := "test -e /data/fixed || { " + takeJob + " && touch /data/notes/job; exit 1; }; " + soundWorker
	if out, err := s.runLogged(old, p.prepareRelease(failing)...); err == nil || !strings.Contains(out, "shop_data@1") {
		t.Fatalf("got the error %v, want a rollback that sets shop_data@1 aside", err)
	}
	tl.runOn(1, "touch "+p.volumeDir("@1")+"/_data/fixed")
	addNote("c")

	s.runClient(old, 1, "stack", "rollback", "--with-data", "--to", "1", "--yes", "shop")
	addNote("d")
	_, err := s.runLogged(old, "stack", "history", "shop")
	tl.check(err)
	return s
}

func (s oldRestorePoints) cutPowerAndBoot() {
	s.check(s.CutPower(s.t.Context(), 1))
	s.check(s.Start(s.t.Context(), 1))
}

// inspectTimeline returns a stack's restore points, oldest first.
func (tl *testLab) inspectTimeline(name string) []shoalapi.TimelineEntry {
	var stack shoalapi.Stack
	tl.waitFor(time.Minute, "a manager describes the stack", func(context.Context) error {
		code, body := tl.callAPI(1, http.MethodGet, shoalapi.PathStack.For(name), "")
		if code != http.StatusOK {
			return fmt.Errorf("status %d: %s", code, body)
		}
		return json.Unmarshal([]byte(body), &stack)
	})

	return slices.DeleteFunc(stack.Timeline, func(e shoalapi.TimelineEntry) bool {
		return e.Kind == shoalapi.TimelineRevision
	})
}

func (s oldRestorePoints) restoreEachPoint() {
	s.waitVersionReported(1)
	s.waitOutput(1, "1 a d", s.describeWorker()...)

	history, err := s.runLogged(s.current, "stack", "history", "shop")
	s.check(err)
	timeline := s.inspectTimeline("shop")
	if len(timeline) != len(oldPoints) {
		s.t.Fatalf("got the restore points %+v, want %+v", timeline, oldPoints)
	}

	for i, want := range oldPoints {
		e := timeline[i]
		if e.Summary != want.summary || !strings.Contains(history, e.Name) {
			s.t.Errorf("%s is the %s, want the history to list it as the %s", e.Name, e.Summary, want.summary)
		}

		_, err := s.runLogged(s.current, "stack", "rollback", "--with-data", "--to", e.Name, "--yes", "shop")
		s.check(err)
		s.waitOutput(1, want.release+" "+want.notes, s.describeWorker()...)
	}

	_, err = s.runLogged(s.current, "stack", "history", "shop")
	s.check(err)
	s.runOn(1, "ls "+s.worker.volumeDir("@*")+"/_data/notes/d")
}

// describeWorker returns the arguments that print the worker's release and its notes.
func (oldRestorePoints) describeWorker() []string {
	return []string{"exec", "shop_worker.1", "sh", "-c", "echo $RELEASE $(ls /data/notes)"}
}
