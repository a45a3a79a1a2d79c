package dispatch_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/link/protocol"
)

// newVolumeWorld returns a swarm with a volume on n1 that n2 copies.
func newVolumeWorld(t *testing.T) *world {
	w := newWorld(t, "m1", "n1", "n2", "n3")
	v := &cluster.Volume{ID: "v", Name: "data", Home: "n1"}
	v.Epoch, v.CopyOn = 2, []string{"n2"}
	w.create(v)
	return w
}

func (w *world) updateVolume(change func(*cluster.Volume)) {
	w.update(func(tx *store.Tx) {
		stored, _ := store.Get[*cluster.Volume](tx.Snapshot, "v")
		v := *stored
		change(&v)
		tx.Write(store.PutSpec(&v))
	})
}

func TestOnlyNodesWithAPartSeeAndReportAVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newVolumeWorld(t)
		leader := w.startLeader()
		send := func(node string, r cluster.VolumeReport) error {
			reports := []protocol.NodeReport{{NodeID: node, Volumes: map[string]cluster.VolumeReport{"v": r}}}
			return protocol.Post(t.Context(), w.dial(leader, node), protocol.PathStatus,
				protocol.StatusRequest{Nodes: reports})
		}

		if err := errors.Join(
			send("n2", cluster.VolumeReport{Epoch: 2, Size: 7}),
			send("n2", cluster.VolumeReport{Epoch: 1}),
			send("n3", cluster.VolumeReport{Epoch: 2}),
		); err != nil {
			t.Fatal(err)
		}
		if v, _ := store.Get[*cluster.Volume](w.store.Snapshot(), "v"); len(v.Reports) != 1 || v.Home != "n1" {
			t.Errorf("recorded %+v", v)
		}
		if f := mustOpen(t, w.dial(leader, "n3")).next(); f.Volumes != nil {
			t.Errorf("a bystander got %+v", f.Volumes)
		}

		keeper := mustOpen(t, w.dial(leader, "n2"))
		if got := keeper.next().Volumes.All[0]; got.Reports["n2"].Size != 7 || got.HomeAddr == "" {
			t.Errorf("got %+v", got)
		}

		w.updateVolume(func(v *cluster.Volume) { v.CopyOn = nil })
		if got := keeper.next().Volumes; got == nil || len(got.All) > 0 {
			t.Errorf("without a part it got %+v", got)
		}
	})
}

func TestAReportCannotControlATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newVolumeWorld(t)
		leader := w.startLeader()
		aside := func(name string) []cluster.AsideData { return []cluster.AsideData{{Name: name, Epoch: 1}} }

		for i, r := range []cluster.VolumeReport{
			{Aside: aside("my_data.2@1.2"), MoveErr: `cannot read "größe"`}, // the only valid one
			{Aside: aside("data@1; reboot")},
			{Aside: aside("--force")},
			{Aside: aside("")},
			{MoveErr: "\x1b[2J"},
			{CopyErr: "two\nlines"},
			{Backup: cluster.BackupState{Saved: cluster.BackupOutcome{Err: "\u202e"}}},
		} {
			reports := []protocol.NodeReport{{NodeID: "n2", Volumes: map[string]cluster.VolumeReport{"v": r}}}
			err := protocol.Post(t.Context(), w.dial(leader, "n2"), protocol.PathStatus,
				protocol.StatusRequest{Nodes: reports})
			if (err == nil) != (i == 0) {
				t.Errorf("%+v: %v", r, err)
			}
		}
	})
}

func TestAHomeIsNotToldToAdmitARemovedHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newVolumeWorld(t)
		w.updateVolume(func(v *cluster.Volume) { v.CopyOn = []string{"n2", "removed"} })

		got := mustOpen(t, w.dial(w.startLeader(), "n1")).next().Volumes.All[0].CopyOn
		if !slices.Equal(got, []string{"n2"}) {
			t.Errorf("CopyOn is %q, want only n2", got)
		}
	})
}

func TestLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newVolumeWorld(t)
		barrier := func() error { return nil }
		s := dispatch.New(dispatch.Config{
			Store:       w.store,
			Leader:      func() (http.RoundTripper, bool, error) { return nil, true, nil },
			ReadBarrier: func(context.Context) error { return barrier() },
		})
		w.run(s)
		granted := func(node string, epoch uint64) bool {
			req := protocol.LeaseRequest{VolumeID: "v", Epoch: epoch}
			return protocol.Post(t.Context(), w.dial(s, node), protocol.PathLease, req) == nil
		}

		if !granted("n1", 2) || granted("n1", 1) || granted("n2", 2) {
			t.Error("a lease is for the home in the current epoch, and only for it")
		}

		w.update(func(tx *store.Tx) {
			stored, _ := store.Get[*cluster.Volume](tx.Snapshot, "v")
			v := *stored
			v.Lease, v.ShortLease = "l", 10*time.Second
			v.Reports = map[string]cluster.VolumeReport{"n1": {Epoch: 2, Lease: "l", ShortLease: v.ShortLease}}
			tx.Write(store.PutBoth(&v))
		})
		short := protocol.LeaseRequest{VolumeID: "v", Epoch: 2, Length: 10 * time.Second}
		if granted("n1", 2) || protocol.Post(t.Context(), w.dial(s, "n1"), protocol.PathLease, short) != nil {
			t.Error("a home that has confirmed a short lease gets that one, and no longer one")
		}
		w.updateVolume(func(v *cluster.Volume) { v.Lease, v.ShortLease = "", 0 })

		barrier = func() error { return store.ErrNotLeader }
		if granted("n1", 2) {
			t.Error("granted without a quorum")
		}

		move := &cluster.VolumeMove{ID: "m", To: "n2", Step: cluster.StepLast}
		barrier = func() error {
			w.updateVolume(func(v *cluster.Volume) { v.Moving = move })
			return nil
		}
		if granted("n1", 2) {
			t.Error("granted from the records as they were before the barrier")
		}

		<-time.After(time.Minute)
		w.updateVolume(func(v *cluster.Volume) { v.CopyOn = nil })
		synctest.Wait()
		if d := s.RefusedFor("m"); d > time.Minute || d < 59*time.Second || s.RefusedFor("other") != 0 {
			t.Errorf("refused for %s", d)
		}
	})
}

func TestOnlyTheHomeGetsTheBackupPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newVolumeWorld(t)
		w.create(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "off", KeySecret: "key"}, Password: "x"})
		w.updateVolume(func(v *cluster.Volume) { v.Settings.Backup.Place = "off" })
		leader := w.startLeader()
		if got := mustOpen(t, w.dial(leader, "n2")).next().Volumes.All[0].Place; got.Password != "" {
			t.Errorf("the copy's node got %+v", got)
		}

		const derived = "d18a8dc2e106ed44f0ea2d9ed799bfb33e67bf473d5dd601cfa3201c429ee480" // repositories have it
		home := mustOpen(t, w.dial(leader, "n1"))
		if got := home.next().Volumes.All[0].Place; got.Password != derived {
			t.Errorf("the home got %+v", got)
		}

		secret := &cluster.Secret{}
		secret.ID, secret.Spec.Name = "s", "key"
		w.create(secret, &cluster.SecretData{ID: "s", Data: []byte("new\r\n")})
		if got := home.next().Volumes.All[0].Place; got.Key != "new" {
			t.Errorf("after a change of the secret it got %+v", got)
		}
	})
}

func TestOnlyTheTargetOfAMoveGetsTheRegistryLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newVolumeWorld(t)
		task := newTask("a", "n1", 0)
		mounts := []mount.Mount{{Type: mount.TypeVolume, Source: "data"}, {Type: mount.TypeImage, Source: "files"}}
		task.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "pg", Mounts: mounts}
		svc := &cluster.Service{DefaultData: cluster.DataFollow}
		svc.ID, svc.Spec.TaskTemplate = task.ServiceID, task.Spec

		w.create(task, svc, &cluster.Credentials{ID: svc.ID, Auth: map[string]string{"docker.io/library/pg": "login"}})
		w.update(func(tx *store.Tx) {
			sw := *tx.Swarm()
			sw.Level = cluster.Level
			tx.Write(store.PutBoth(&sw))
		})
		w.updateVolume(func(v *cluster.Volume) { v.Moving = &cluster.VolumeMove{To: "n3", Source: cluster.SourceHome} })

		leader := w.startLeader()
		image := protocol.Image{Ref: "pg", Auth: "login", Service: "svc"}
		for node, want := range map[string][]protocol.Image{"n2": nil, "n3": {image, {Ref: "files"}}} {
			if got := mustOpen(t, w.dial(leader, node)).next().Volumes.All[0].Images; !slices.Equal(got, want) {
				t.Errorf("%s got %v, want %v", node, got, want)
			}
		}
	})
}
