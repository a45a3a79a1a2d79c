package console

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/usage"
)

func (f *fixture) fireAlert(service, rule string) {
	s := f.service(service)
	a := &cluster.Alert{}
	a.ID, a.Rule, a.What = service+rule, rule, rule
	a.Level, a.FiredAt = cluster.AlertWarning, time.Now()
	a.Subject = cluster.AlertSubject{Kind: cluster.KindService, ID: s.ID, Name: service}
	a.Subject.Stack = s.Spec.Labels[cluster.LabelStack]
	f.write(store.Create(a))
}

func (f *fixture) openAlert(service, rule string) {
	f.fireAlert(service, rule)
	edit(f, service+rule, func(a *cluster.Alert) { a.FiredAt = time.Time{} })
}

// restartTask makes a task a restart that has failed, and adds its running successor.
func (f *fixture) restartTask(id string) {
	f.failTask(id)
	edit(f, id, func(t *cluster.Task) { t.Attempt, t.DesiredState = 1, swarm.TaskStateShutdown })

	last, _ := store.Get[*cluster.Task](f.store.Snapshot(), id)
	next := cluster.ShallowCopy(last)
	next.ID, next.Attempt, next.EndedAt = id+"-next", 2, time.Time{}
	next.DesiredState, next.Status = swarm.TaskStateRunning, swarm.TaskStatus{State: swarm.TaskStateRunning}
	f.write(store.Create(next))
}

func TestFullDiskIsAProblem(t *testing.T) {
	f := newFixture(t)
	edit(f, "node1id", func(n *cluster.Node) { n.DiskFull = 95 })

	overview := decode[wire.Overview](t, f.get("viewer", "views/overview"), http.StatusOK)
	status := decode[wire.Status](t, f.get("viewer", "views/status"), http.StatusOK)
	wantText(t, []any{overview.Problems[0].What, status.Problems}, "[node1 has a full disk and takes no new tasks 1]")
}

func TestStatesAndProblems(t *testing.T) {
	setStatus := func(state swarm.TaskState, err string) func(*fixture) {
		return func(f *fixture) {
			edit(f, "shop_api-1", func(t *cluster.Task) { t.Status = swarm.TaskStatus{State: state, Err: err} })
		}
	}

	for name, c := range map[string]struct {
		change func(*fixture)
		want   string
	}{
		"running":   {func(*fixture) {}, "up"},
		"starting":  {setStatus(swarm.TaskStatePreparing, ""), "starting"},
		"completed": {setStatus(swarm.TaskStateComplete, ""), "up"},
		"unplaced":  {setStatus(swarm.TaskStatePending, "no room"), "degraded; shop_api has 1 of 2 tasks: no room"},
		"failed": {
			setStatus(swarm.TaskStateFailed, "exit 3"),
			"degraded; shop_api has 1 of 2 tasks: shop_api.1 failed on node1: exit 3",
		},
		"node down": {func(f *fixture) {
			edit(f, "node1id", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
		}, "down; shop_api has 0 of 2 tasks: node node1 is down"},
		"a crash loop is one problem": {func(f *fixture) {
			f.failTask("shop_api-1")
			f.fireAlert("shop_api", "task-restarts")
		}, "degraded; shop_api has 1 of 2 tasks: shop_api.1 failed on node1: exit 3"},
		"between two crashes": {
			func(f *fixture) { f.restartTask("shop_api-1") },
			"restarting; shop_api keeps restarting: shop_api.1 failed on node1: exit 3",
		},
		"minutes after the crashes": {func(f *fixture) {
			f.restartTask("shop_api-1")
			f.ahead = 9 * time.Minute
		}, "restarting; shop_api keeps restarting: shop_api.1 failed on node1: exit 3"},
		"after the update that mends them": {func(f *fixture) {
			f.restartTask("shop_api-1")
			edit(f, "shop_api-1-next", func(t *cluster.Task) { t.Attempt = 0 })
		}, "up"},
		"long after the crashes": {func(f *fixture) {
			f.restartTask("shop_api-1")
			f.ahead = 11 * time.Minute
		}, "up"},
		"paused": {func(f *fixture) {
			edit(f, f.service("shop_api").ID, func(s *cluster.Service) {
				s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, Message: "a task failed"}
			})
		}, "update paused; shop_api has a paused update: a task failed"},
		"an alert": {func(f *fixture) { f.fireAlert("shop_api", "task-killed") }, "warning; task-killed: "},
		"a pending alert of a fact": {
			func(f *fixture) { f.openAlert("shop_api", "dns-lease") }, "warning; dns-lease: ",
		},
		"a pending alert of a figure": {func(f *fixture) { f.openAlert("shop_api", "task-memory") }, "up"},
		"a volume without its copy": {func(f *fixture) {
			v := &cluster.Volume{Name: "data", Home: "node1id", Epoch: 1}
			v.ID, v.Settings.Copies, v.Users = "v", 1, []cluster.VolumeUser{{Service: "shop_api", Slot: 1}}
			f.write(store.Create(v))
		}, "warning; volume data has 0 of 1 replicas: no other node can keep one: "},
		"a job that cannot start": {func(f *fixture) {
			edit(f, f.service("shop_api").ID, func(s *cluster.Service) { s.JobStatus = &swarm.JobStatus{} })
			edit(f, "shop_api-1", func(t *cluster.Task) {
				t.JobIteration, t.Status = &swarm.Version{}, swarm.TaskStatus{State: "pending", Err: "no room"}
			})
		}, "stuck; shop_api has a run that makes no progress: no room"},
		"an alert replaces its own problem only": {func(f *fixture) {
			f.failTask("shop_api-1")
			f.fireAlert("shop_api", "service-short")
			f.fireAlert("shop_api", "task-memory")
		}, "degraded; service-short: ; task-memory: "},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			c.change(f)

			s := decode[wire.Service](t, f.get("viewer", "views/service/shop_api"), http.StatusOK)
			got := s.State
			for _, p := range s.Problems {
				got += "; " + p.What + ": " + p.Why
			}
			wantText(t, got, c.want)
		})
	}
}

func TestProblemIsAsOldAsItsPendingAlert(t *testing.T) {
	f := newFixture(t)
	f.failTask("shop_api-1")
	f.fireAlert("shop_api", "service-short")
	edit(f, "shop_apiservice-short", func(a *cluster.Alert) { a.Since, a.FiredAt = time.Unix(7, 0), time.Time{} })

	s := decode[wire.Service](t, f.get("viewer", "views/service/shop_api"), http.StatusOK)
	wantText(t, s.Problems[0].Since.Unix(), "7")
}

func TestFiguresComeFromLiveNodes(t *testing.T) {
	f := newFixture(t)
	report := &usage.Report{
		Node:     usage.Row{usage.Disk: 25},
		Services: map[string]usage.Row{f.service("shop_api").ID: {usage.Memory: 8}},
		Limits:   &usage.Limits{Disk: 0.25, NotAfter: time.Unix(7, 0)},
	}
	f.reports = map[string]*usage.Report{"node1id": report, "node2id": report, "removed": report}
	f.addNode("node2")
	edit(f, "node2id", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })

	up := decode[wire.Node](t, f.get("viewer", "views/node/node1"), http.StatusOK)
	down := decode[wire.Node](t, f.get("viewer", "views/node/node2"), http.StatusOK)
	wantText(t, []any{up.DiskSize, up.CertifiedUntil.Unix(), down.DiskSize, down.Disk}, "[100 7 0 <nil>]")
	wantText(t, *decode[wire.Service](t, f.get("viewer", "views/service/shop_api"), http.StatusOK).Memory, "8")
}

func TestTaskListIsBoundedAndKeepsTrouble(t *testing.T) {
	f := newFixture(t)
	f.addService("shop_big", 510)
	edit(f, "shop_big-510", func(t *cluster.Task) { t.Status.State = swarm.TaskStatePending })

	s := decode[wire.Service](t, f.get("viewer", "views/service/shop_big"), http.StatusOK)
	wantText(t, []any{len(s.Tasks), s.MoreTasks, s.Tasks["shop_big-510"].State}, "[500 10 pending]")
}

func TestReadsKeepToRoles(t *testing.T) {
	f := newFixture(t)
	f.failTask("bank_api-1")
	f.fireAlert("bank_api", "task-killed")
	revision := swarm.ConfigSpec{Annotations: newSpec("bank_1").Annotations}
	revision.Data = []byte(`{"Files": [{"Text": "hunter2"}], "Attachments": [{"Text": "included"}]}`)
	revision.Labels["shoal.stack.revision"] = "1"
	must(f.control.CreateConfig(f.as("admin"), revision))

	f.addData("shop")
	f.addData("bank")
	f.write(store.Create(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "offsite"}}))
	f.stub(shoalapi.PathVolumeProgress, `[{"ID": "shop-volume"}, {"ID": "bank-volume"}]`)
	f.stub("GET "+string(shoalapi.PathServiceCanary), `{"Running": 7}`)
	f.stub(shoalapi.PathRequests, `{"Seconds": 60}`)

	f.stubs.HandleFunc("/shoal/v1/metrics", func(w http.ResponseWriter, r *http.Request) {
		var res usage.Result
		if bank := (usage.Subject{Stack: "bank"}); visible.To(r.Context()).SeesUsage(bank) { // as a manager does
			res.Series = []usage.Series{{Subject: bank}}
		}
		_ = writeJSON(w, r, res)
	})
	f.stubLogs(func(logquery.Request) []logquery.Message {
		return []logquery.Message{{Line: &logquery.Line{Source: logquery.Source{Stack: "bank"}}}}
	})

	for _, c := range []struct{ path, text, shownTo, hiddenFrom string }{
		{"views/status", `"Alerts":1`, "viewer:bank", "operator:shop"},
		{"views/overview", "bank", "viewer:bank", "operator:shop"},
		{"views/overview", "node1", "viewer", "operator:shop"},
		{"views/stack/bank", "api:1", "viewer:b*", "operator:shop"},
		{"views/stack/bank", `"Who":"anna"`, "viewer:bank", "operator:shop"},
		{"views/service/bank_api", "api:1", "viewer:bank", "operator:shop"},
		{"views/service/bank_api", "hunter2", "operator:bank", "viewer"},
		{"views/service/bank_api", "restart", "operator:bank", "viewer"},
		{"views/source/bank", "included", "operator:bank", "viewer,operator:shop"},
		{"views/source/bank", "hunter2", "operator:bank", "viewer,operator:shop"},
		{"views/config/bank_1", "hunter2", "operator:bank", "viewer,operator:shop"},
		{"views/explain/bank_api", "exit 3", "viewer:bank", "operator:shop"},
		{"views/task/bank_api-1", "exit 3", "viewer:bank", "operator:shop"},
		{"views/node/node1", "bank", "viewer", "operator:shop"},
		{"views/join", "--token", "admin", "operator"},
		{"views/activity", "bank", "viewer:bank", "operator:shop"},
		{"views/activity/bank", "anna", "viewer:bank", "operator:shop"},
		{"views/alerts", "bank", "viewer:bank", "operator:shop"},
		{"views/sites", "bank", "viewer:bank", "operator:shop"},
		{"views/sites", "Host(", "operator:bank", "viewer"},
		{"views/sites", "node1", "admin", "operator"},
		{"views/volumes", "bank", "viewer:bank", "operator:shop"},
		{"views/volumes", "hunter2", "admin", "operator"},
		{"views/volumes", "offsite", "admin", "operator"},
		{"views/progress/sizes", "bank", "viewer:bank", "operator:shop"},
		{"views/progress/moves", "bank", "viewer:bank", "operator:shop"},
		{"views/images", "bank", "operator:bank", "viewer,operator:shop"},
		{"views/images", "Images", "operator:shop", "viewer"},
		{"views/images", "node1", "admin", "operator"},
		{"views/requests", "60", "viewer:bank", ""},
		{"views/requests/bank_api", "60", "viewer:bank", "operator:shop"},
		{"views/canary/bank_api", `"Running":7`, "viewer:bank", "operator:shop"},
		{"metrics", "bank", "viewer:bank", "operator:shop"},
		{"logs", "bank", "viewer:bank", "operator:shop"},
	} {
		for grants, want := range map[string]bool{c.shownTo: true, c.hiddenFrom: false, "": false} {
			if body := f.get(grants, c.path).Body.String(); strings.Contains(body, c.text) != want {
				t.Errorf("%s as %q: want %q shown = %t, got %s", c.path, grants, c.text, want, body)
			}
		}

		decode[wire.Error](t, f.request(t.Context(), http.MethodGet, "/api/"+c.path, nil), http.StatusUnauthorized)
	}
}

// stubSearch answers the API's searches in place of the nodes.
type stubSearch struct {
	httpapi.LogSearch
	search func(logquery.Request) []logquery.Message
}

func (s stubSearch) SearchLogs(_ context.Context, req logquery.Request, emit func([]logquery.Message) error) error {
	return emit(s.search(req))
}

func (f *fixture) stubLogs(search func(logquery.Request) []logquery.Message) {
	f.stubs.Handle("/shoal/v1/logs", httpapi.New(httpapi.Config{LogSearch: stubSearch{search: search}}))
}

func TestNodesSearchOnlyGrantedStacks(t *testing.T) {
	f := newFixture(t)
	f.stubLogs(func(req logquery.Request) []logquery.Message {
		q := must(logquery.Parse(req.Query...))
		if q.SelectsService("api", "bank") || q.SelectsService("api", "") || !q.SelectsService("api", "shop-eu") {
			t.Errorf("nodes got the query %q", req.Query)
		}
		return nil
	})

	for query, want := range map[string]int{
		"error":              http.StatusOK,
		"-stack:blog":        http.StatusOK,
		"Stack:shop-e*":      http.StatusOK,
		"stack:shop-eu,bank": http.StatusForbidden,
		"stack:*":            http.StatusForbidden,
		`"open`:              http.StatusBadRequest,
	} {
		if w := f.get("viewer:shop-*,viewer:blog", "logs?query="+url.QueryEscape(query)); w.Code != want {
			t.Errorf("%s: got status %d and %s, want %d", query, w.Code, w.Body, want)
		}
	}
}
