package migrate_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/network/wireguard"
)

// oldLabels has the labels of a service for each way in which releases have deployed it.
var oldLabels = map[string]map[string]string{
	"swarm": {"other": "x"},
	"0.3":   {"shoal.reading": "compose"},
	"0.4":   {"shoal.reading": "compose", "shoal.corrections": "0.4"},
	"0.5":   {"shoal.reading": "compose", "shoal.corrections": "0.4", "shoal.behavior": "0.5"},
}

var (
	openedLabels = []string{
		"0.3: shoal.earlier-rules shoal.reading",
		"0.4: shoal.corrections shoal.earlier-rules shoal.reading",
		"0.5: shoal.behavior shoal.corrections shoal.reading",
		"swarm: other",
	}
	finishedLabels = []string{
		"0.3: shoal.earlier-rules shoal.reading",
		"0.4: shoal.earlier-rules shoal.reading",
		"0.5: shoal.reading",
		"swarm: other",
	}
)

// newOldSwarm returns a swarm that has each of [oldLabels] wherever specs are stored. Its revisions are larger than a
// Raft entry together.
func newOldSwarm(t *testing.T) *plantest.Swarm {
	s := plantest.New(t)
	s.Put(&cluster.Swarm{Level: 5})

	stack, specs := &cluster.Stack{ID: "s", Rollout: &cluster.Rollout{}}, map[string]swarm.ServiceSpec{}
	for name, labels := range oldLabels {
		spec := s.Service(name, 1, func(v *cluster.Service) {
			v.Spec.Labels = labels
			v.PreviousSpec = cluster.CloneSpec(&v.Spec)
		}).Spec

		specs[name] = *cluster.CloneSpec(&spec)
		change := &cluster.ServiceChange{Spec: cluster.CloneSpec(&spec), Before: cluster.CloneSpec(&spec)}
		stack.Rollout.Changes = append(stack.Rollout.Changes, change)
	}
	stack.States = []cluster.StackState{{ID: "state", Services: specs}}
	s.Put(stack)

	for number := 1; number <= 12; number++ {
		revision := cluster.Revision{Services: specs, Files: []cluster.File{{Text: strings.Repeat("x", 400<<10)}}}
		spec, warnings, err := revision.Config("s", number)
		if err != nil || len(warnings) > 0 {
			t.Fatal(err, warnings)
		}

		config := &cluster.Config{}
		config.ID, config.Spec = fmt.Sprint("revision", number), spec
		s.Put(config)
	}
	return s
}

// listLabels returns each distinct pair of a service's name and the names of its labels, from all records.
func listLabels(t *testing.T, snap *store.Snapshot) (lines []string) {
	add := func(spec swarm.ServiceSpec) {
		lines = append(lines, spec.Name+": "+strings.Join(slices.Sorted(maps.Keys(spec.Labels)), " "))
	}

	for s := range store.List[*cluster.Service](snap) {
		add(s.Spec)
		add(*s.PreviousSpec)
	}
	for stack := range store.List[*cluster.Stack](snap) {
		for spec := range stack.SpecsInUse() {
			add(*spec)
		}
	}
	for config := range store.List[*cluster.Config](snap) {
		revision, err := cluster.ParseRevision(&config.Spec)
		if err != nil || len(revision.Files) != 1 {
			t.Fatalf("%s has %d files (%v), want 1", config.ID, len(revision.Files), err)
		}
		for _, spec := range revision.Services {
			add(spec)
		}
	}

	slices.Sort(lines)
	return slices.Compact(lines)
}

func checkMigrated(t *testing.T, records *store.Store, level int, labels []string) {
	t.Helper()
	snap := records.Snapshot()
	if sw := snap.Swarm(); sw.Level != level || sw.NextMigration != 0 {
		t.Errorf("got level %d and the next step %d, want level %d", sw.Level, sw.NextMigration, level)
	}
	if diff := cmp.Diff(labels, listLabels(t, snap)); diff != "" {
		t.Errorf("labels (-want +got):\n%s", diff)
	}
}

func TestOpenLeavesWhatTheReleaseBeforeNeeds(t *testing.T) {
	s := newOldSwarm(t)
	if err := migrate.Open(t.Context(), s.Store); err != nil {
		t.Fatal(err)
	}
	checkMigrated(t, s.Store, cluster.PreviousLevel, openedLabels)

	before := s.Store.Index()
	if err := migrate.Open(t.Context(), s.Store); err != nil || s.Store.Index() != before {
		t.Errorf("the next leader has written %d entries (%v), want none", s.Store.Index()-before, err)
	}
}

// failingLog is a proposer that loses its power after some entries.
type failingLog struct {
	store.Proposer
	left int
}

var errPowerCut = errors.New("power cut")

func (l *failingLog) Propose(ctx context.Context, entry []byte) (*store.Result, error) {
	if l.left--; l.left < 0 {
		return nil, errPowerCut
	}
	return l.Proposer.Propose(ctx, entry)
}

func TestAMigrationSurvivesAPowerCutAfterEachEntry(t *testing.T) {
	old := newOldSwarm(t).Store
	for entries, err := 0, errPowerCut; err != nil; entries++ {
		records := old.Fork()
		records.SetProposer(&failingLog{store.NewLocal(records), entries})
		if err = migrate.FinishUpgrade(t.Context(), records); err != nil && !errors.Is(err, errPowerCut) {
			t.Fatal(err)
		}

		// The next leader finishes the upgrade only if no manager can go back any more.
		hadRisen := records.Snapshot().Swarm().Level == cluster.Level
		store.NewLocal(records)
		if err := migrate.Open(t.Context(), records); err != nil {
			t.Fatal(err)
		}

		if hadRisen {
			checkMigrated(t, records, cluster.Level, finishedLabels)
		} else {
			checkMigrated(t, records, cluster.PreviousLevel, openedLabels)
		}
	}
}

func TestABackupIsMigratedWhole(t *testing.T) {
	var backup bytes.Buffer
	if err := newOldSwarm(t).Store.Snapshot().Backup(&backup); err != nil {
		t.Fatal(err)
	}

	records, err := migrate.ReadBackup(t.Context(), &backup)
	if err != nil {
		t.Fatal(err)
	}
	checkMigrated(t, records, cluster.Level, finishedLabels)
}

func TestAWorkerOfTheReleaseBeforeGetsTheLabelsThatItKnows(t *testing.T) {
	for name, want := range map[string]string{"swarm": "swarm", "0.3": "0.5", "0.4": "0.5", "0.5": "0.5"} {
		task := &cluster.Task{}
		task.Labels = maps.Clone(oldLabels[name])
		if got := migrate.ForPreviousRelease(task).Labels; !maps.Equal(got, oldLabels[want]) {
			t.Errorf("%s: got %v, want %v", name, got, oldLabels[want])
		}
		if !maps.Equal(task.Labels, oldLabels[name]) {
			t.Errorf("%s: the stored task has got the labels %v", name, task.Labels)
		}
	}
}

func TestFilesOfTheFirstRelease(t *testing.T) {
	const key = "kAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAEA="
	root := t.TempDir()
	files := map[string]string{
		"network/wireguard.json": `["` + key + `"]`,
		"swarm/state.json.new":   "a key in plain text",
		"swarm/.node.pem.123":    "a key in plain text",
	}
	for name, content := range files {
		path := filepath.Join(root, name)
		if err := durable.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := durable.WriteFile(path, []byte(content)); err != nil {
			t.Fatal(err)
		}
	}

	for range 2 {
		if err := migrate.Files(root); err != nil {
			t.Fatal(err)
		}
	}

	for name := range files {
		if _, err := os.Stat(filepath.Join(root, name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is still there (%v)", name, err)
		}
	}

	if _, err := wireguard.LoadKeys(filepath.Join(root, "network"), nil); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(root, "network/keys.json")); !bytes.Contains(got, []byte(key)) {
		t.Errorf("the node has the keys %s (%v), want %s", got, err, key)
	}
}
