package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func TestRecordFormat1(t *testing.T) {
	for path, id := range map[string]string{
		"testdata/format-1/web.json":  "e1a1b443cdfcb0ea198a4bc02cc77bc61cf1b417c6eb871a84cb42ed1f9d7584",
		"testdata/format-1/done.json": "70c860d393016cde4ad54a7b5c06fa49f8ca5ef34044211285c5e3f6108504cf",
	} {
		c, err := decodeRecord(id, must(os.ReadFile(path)))
		if err != nil {
			t.Fatal(err)
		}

		durabletest.CheckSpecimen(t, path, c)
	}

	for _, bad := range durabletest.BadRecords() {
		if _, err := decodeRecord("c1", []byte(bad)); err == nil {
			t.Errorf("accepted %q", bad)
		}
	}
}

func TestDamagedRecordCostsItsContainer(t *testing.T) {
	fx := sharedFixture(t)
	e := fx.engine
	ctx := e.withNamespace(t.Context())
	id := fx.create(t, engine.Spec{Config: &container.Config{Image: "busybox:test", Cmd: []string{"sleep", "600"}}})
	name := must(e.CreateVolume(ctx, volume.CreateRequest{})).Name
	if err := e.Start(ctx, id); err != nil {
		t.Fatal(err)
	}

	rec := must(e.containers.Get(ctx, id))
	rec.Extensions[recordExtension] = rec.Spec // JSON, but not a record
	e.ledger.Drop(id)
	c := e.loadRecord(rec, true)
	e.ledger.Add(&c, "")
	e.reconcileRecord(ctx, &c, must(e.tasks.State(ctx, id, "")))

	if got := must(e.Inspect(ctx, "damaged-"+id[:12])); !got.State.Running {
		t.Errorf("state %+v", got.State)
	}

	if _, err := e.PruneVolumes(ctx, nil); !errdefs.IsConflict(err) {
		t.Errorf("pruning volumes that it may use: %v", err)
	}

	if err := e.RemoveVolume(ctx, name, true); !errdefs.IsConflict(err) {
		t.Errorf("removing a volume that it may use: %v", err)
	}

	must(e.List(ctx, engine.ListOptions{All: true}))
	if err := e.Kill(ctx, id, "SIGKILL"); err != nil {
		t.Fatal(err)
	}

	if err := e.Start(ctx, id); !errdefs.IsConflict(err) {
		t.Errorf("start: %v", err)
	}

	if err := errors.Join(e.Purge(ctx, id, true), e.RemoveVolume(ctx, name, false)); err != nil {
		t.Fatal(err)
	}
}

func TestDirectoriesLostInAPowerCut(t *testing.T) {
	fx := sharedFixture(t)
	e := fx.engine
	ctx := e.withNamespace(t.Context())
	id := fx.create(t, engine.Spec{
		Config:     &container.Config{Cmd: []string{"sh", "-c", "test -e /i/bin/sh && echo >/kept"}},
		HostConfig: &container.HostConfig{Mounts: []mount.Mount{{Type: "image", Source: "busybox:test", Target: "/i"}}},
	})
	c := must(e.ledger.Find(id))
	upper := func(key string) string { return layerDirs(must(e.snapshots.Mounts(ctx, key)))[0] }

	for _, dir := range []string{c.Dir, filepath.Dir(upper(id)), filepath.Dir(upper(imageSnapshotKey(id, 0)))} {
		must(0, os.RemoveAll(dir))
	}

	lost, lower := upper(id), layerDirs(must(e.snapshots.Mounts(ctx, id)))[1]
	must(0, os.Rename(lower, lower+".away")) // as if the disk with all layers were not mounted
	err := e.restoreDirs(ctx, c)
	must(0, os.Rename(lower+".away", lower))
	if mounts, _ := e.snapshots.Mounts(ctx, id); err == nil || !slices.Contains(layerDirs(mounts), lost) {
		t.Fatalf("a layer that may come back was given up: %v", err)
	}

	if err := errors.Join(e.restoreDirs(ctx, c), e.Start(ctx, id)); err != nil {
		t.Fatal(err)
	}
	if state := fx.awaitExit(t, id); state.ExitCode != 0 {
		t.Fatalf("exit code %d: %s", state.ExitCode, fx.readLog(t, id))
	}

	if err := e.restoreDirs(ctx, c); err != nil || !exists(filepath.Join(upper(id), "kept")) {
		t.Errorf("an intact layer was replaced: %v", err)
	}
}
