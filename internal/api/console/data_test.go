package console

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// addData gives a stack the site STACK.example.org, the volume STACK_db, which moves, and an image.
func (f *fixture) addData(stack string) {
	if f.store.Snapshot().Edge() == nil {
		f.write(store.Create(&cluster.Edge{ID: cluster.SingletonID, Enabled: true}))
	}
	edit(f, "node1id", func(n *cluster.Node) { n.Level = cluster.Level })
	edit(f, f.service(stack+"_api").ID, func(s *cluster.Service) {
		s.Spec.Labels["shoal.http"] = stack + ".example.org=80"
	})

	f.write(store.Create(&cluster.Volume{
		ID:       stack + "-volume",
		Name:     stack + "_db",
		Home:     "node1id",
		Epoch:    1,
		Owners:   []string{"stack " + stack},
		Settings: cluster.VolumeSettings{Backup: cluster.BackupSettings{Before: "dump --password hunter2"}},
		Moving:   &cluster.VolumeMove{To: "node1id", Source: cluster.SourceBackup, Step: cluster.StepCopying},
	}))
	f.write(store.Create(&cluster.Image{
		ID:      "sha256:" + stack,
		Names:   []string{"swarm.alt/" + stack + "/api"},
		Stack:   stack,
		Holders: []string{"node1id"},
	}))
}

func (f *fixture) beginTrial(service string, at time.Time) {
	edit(f, f.service(service).ID, func(s *cluster.Service) {
		s.PreviousSpec = new(newSpec(service))
		s.Spec.TaskTemplate.ContainerSpec.Image = "api:2"
		s.Canary = &cluster.Canary{StartedAt: at, Tasks: 1, Share: 0.25}
		s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	})
}

func TestRowCountsRestarts(t *testing.T) {
	f := newFixture(t)
	f.restartTask("shop_api-1")

	rows := decode[wire.Overview](t, f.get("viewer", "views/overview"), http.StatusOK).Services
	restarts := rows[f.service("shop_api").ID].Restarts
	wantText(t, []any{restarts.Count, restarts.Error}, "[2 shop_api.1 failed on node1: exit 3]")
	wantText(t, rows[f.service("bank_api").ID].Restarts, "<nil>")
}

func TestProgressComesFromTheNodesThatAreUp(t *testing.T) {
	f := newFixture(t)
	f.addData("shop")
	var asked []string
	f.stubs.HandleFunc(shoalapi.PathVolumeProgress, func(w http.ResponseWriter, r *http.Request) {
		asked = append(asked, r.Header.Get(shoalapi.HeaderNode)+"?"+r.URL.RawQuery)
		_ = writeJSON(w, r, []cluster.VolumeProgress{{ID: "shop-volume", Size: 9, Received: 4}})
	})

	progress := func(of string) map[string]int64 {
		return decode[wire.Progress](t, f.get("viewer:shop", "views/progress/"+of), http.StatusOK).Bytes
	}
	wantText(t, []any{progress("moves"), progress("sizes")}, "[map[shop-volume:4] map[shop-volume:9]]")

	edit(f, "node1id", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	wantText(t, progress("sizes"), "map[]")
	wantText(t, asked, "[node1id?id=shop-volume node1id?id=shop-volume&sizes=1]")
}

func TestOnlyTheTrialThatWasShownIsPromoted(t *testing.T) {
	f := newFixture(t)
	promoted := f.stub("POST "+string(shoalapi.PathServicePromote), "")
	began := time.Unix(7, 5).UTC()
	f.beginTrial("shop_api", began)

	s := decode[wire.Service](t, f.get("operator:shop", "views/service/shop_api"), http.StatusOK)
	wantText(t, []any{s.State, s.Image, s.Trial.Image, slices.Contains(s.Can, "promote")}, "[canary api:1 api:2 true]")

	in := wire.Input{Target: "shop_api", Basis: began.Format(time.RFC3339Nano)}
	decode[wire.Error](t, f.post("viewer", "promote", in), http.StatusForbidden)
	decode[wire.Error](t, f.post("operator:bank", "promote", in), http.StatusNotFound)
	decode[wire.Outcome](t, f.post("operator:shop", "promote", in), http.StatusOK)

	f.beginTrial("shop_api", began.Add(time.Minute))
	decode[wire.Error](t, f.post("operator:shop", "promote", in), http.StatusConflict)
	wantText(t, len(*promoted), "1")
}

func TestPreviewsTellOfCanaries(t *testing.T) {
	f := newFixture(t)
	edit(f, cluster.SingletonID, func(s *cluster.Swarm) { s.Level = cluster.Level })
	edit(f, "node1id", func(n *cluster.Node) { n.Level = cluster.Level })
	id := f.service("shop_api").ID
	edit(f, id, func(s *cluster.Service) { s.Spec.Labels[cluster.LabelCanary] = "1" })
	edit(f, "shop_api-1", func(t *cluster.Task) { t.RunningAt = time.Now() })

	in := wire.Input{Target: "shop_api", Image: "api:2"}
	preview := f.preview("image", in)
	wantText(t, preview.Changes[0].Effect,
		"2 tasks replaced, 1 at a time, once canaries of the new version are promoted")

	in.Basis = preview.Basis
	decode[wire.Outcome](t, f.post("admin", "image", in), http.StatusOK)
	edit(f, id, func(s *cluster.Service) { s.Canary.StartedAt = time.Now() })
	canary := &cluster.Task{Canary: true}
	canary.ID, canary.ServiceID, canary.Slot = "canary", id, 3
	canary.Spec, canary.DesiredState = f.service("shop_api").Spec.TaskTemplate, swarm.TaskStateRunning
	f.write(store.Create(canary))
	wantText(t, f.preview("rollback", in).Changes[0].Effect, "the canaries are removed")
}
