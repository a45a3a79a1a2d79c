package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// The actions that run the client are tested with it, in cmd/shoal.
func TestActionsDoWhatTheyPreview(t *testing.T) {
	f := newFixture(t)
	job := newSpec("shop_job")
	job.Mode.ReplicatedJob = &swarm.ReplicatedJob{}
	must(f.control.CreateService(t.Context(), job, control.UpdateOptions{}))

	f.addService("lone", 2)
	edit(f, f.service("lone").ID, func(s *cluster.Service) { s.Spec.Labels = nil })

	for _, step := range []struct {
		action string
		in     wire.Input
		want   string // From shows that the step before has been applied
	}{
		{"scale", wire.Input{Target: "shop_api", Replicas: new(uint64(5))},
			"service update shop_api [{deploy.replicas 2 5}] 3 tasks started"},
		{"rollback", wire.Input{Target: "shop_api"},
			"service update shop_api [{deploy.replicas 5 2}] no task restarts"},
		{"image", wire.Input{Target: "shop_api", Image: " api:2\n"},
			"service update shop_api [{image api:1 api:2}] 2 tasks replaced, 1 at a time"},
		{"restart", wire.Input{Target: "lone"},
			"service update lone [{force_update 0 1}] 2 tasks replaced, 1 at a time"},
		{"run", wire.Input{Target: "shop_job"}, "service update shop_job [] the job runs"},
		{"drain", wire.Input{Target: "node1"}, // TestDrainPreviewNamesWhatGoesDown has its warnings
			"node update node1 [{Availability active drain}] 6 tasks stopped, and no other node is active"},
		{"activate", wire.Input{Target: "node1id"}, "node update node1 [{Availability drain active}] "},
		{"label", wire.Input{Target: "node1", Labels: map[string]string{"zone": "a"}},
			"node update node1 [{Labels[zone]  a}] "},
	} {
		index := f.store.Index()
		p := f.preview(step.action, step.in)
		wantText(t, p.Changes, "[{"+step.want+" []}]")
		decode[wire.Error](t, f.post("admin", step.action, step.in), http.StatusBadRequest)
		if f.store.Index() != index {
			t.Fatalf("%s wrote before it was confirmed", step.action)
		}

		step.in.Basis = p.Basis
		decode[wire.Outcome](t, f.post("admin", step.action, step.in), http.StatusOK)
		if again := f.post("admin", step.action, step.in); again.Code != http.StatusConflict {
			t.Errorf("%s: a second click got status %d, want a conflict", step.action, again.Code)
		}
	}
}

func TestChangeAfterPreviewIsShown(t *testing.T) {
	f := newFixture(t)
	in := wire.Input{Target: "shop_api", Image: "api:2"}
	in.Basis = f.preview("image", in).Basis
	edit(f, f.service("shop_api").ID, func(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Image = "api:3" })

	refusal := decode[wire.Error](t, f.post("admin", "image", in), http.StatusConflict)
	wantText(t, refusal.Preview.Changes[0].Fields, "[{image api:3 api:2}]")
	wantText(t, f.service("shop_api").Spec.TaskTemplate.ContainerSpec.Image, "api:3")

	// Tasks and other services do not matter.
	f.failTask("shop_api-1")
	f.addService("shop_web", 1)
	in.Basis = refusal.Preview.Basis
	decode[wire.Outcome](t, f.post("admin", "image", in), http.StatusOK)
}

func TestChangeDuringActionIsKept(t *testing.T) {
	f := newFixture(t)
	f.stubs.HandleFunc("GET /services/{id}", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(shoalapi.HeaderDryRun) == "" {
			edit(f, r.PathValue("id"), func(s *cluster.Service) { *s.Spec.Mode.Replicated.Replicas = 9 })
		}
		f.api.ServeHTTP(w, r)
	})

	in := wire.Input{Target: "shop_api", Replicas: new(uint64(1))}
	in.Basis = f.preview("scale", in).Basis
	decode[wire.Error](t, f.post("admin", "scale", in), http.StatusConflict)
	wantText(t, f.service("shop_api").Replicas(), "9")
}

func TestRolesOfActions(t *testing.T) {
	f := newFixture(t)
	named := newSpec("shop_api").Annotations
	must(f.control.CreateSecret(t.Context(), swarm.SecretSpec{Annotations: named, Data: []byte("x")}))
	must(f.control.CreateConfig(t.Context(), swarm.ConfigSpec{Annotations: named, Data: []byte("x")}))
	f.write(store.Create(&cluster.Silence{ID: "shop", Spec: cluster.SilenceSpec{Stack: "shop"}}))
	f.write(store.Create(&cluster.Volume{ID: "node1", Name: "shop_db", Home: "node1id"}))
	f.write(store.Create(&cluster.Variables{Stack: "shop"}))

	// The actions of operators, with a target in their stack. All others, also new ones, must be for admins.
	targets := map[string]string{
		"scale": "shop_api", "restart": "shop_api", "run": "shop_api", "image": "shop_api", "rollback": "shop_api",
		"rotate-secret": "shop_api", "rotate-config": "shop_api",
		"deploy": "shop", "rollback-stack": "shop", "remove-stack": "shop", "silence": "shop", "unsilence": "shop",
		"start": "shop_api", "stop": "shop_api", "remove": "shop_api", "remove-secret": "shop_api",
		"start-stack": "shop", "stop-stack": "shop", "restart-stack": "shop",
		"remove-variables":  "shop",
		"begin-maintenance": "shop", "end-maintenance": "shop", "unlock": "shop", "undo-unlock": "shop",
		"sync-stack": "shop", "promote": "shop_api", "protect-stack": "shop", "change-variables": "shop",
		"create-from-git": "shop", "change-git-settings": "shop", "disconnect-git": "shop", "rollback-with-data": "shop",
	}
	operators := []string{"operator", "operator:shop", "operator:sh*"}
	others := []string{"admin", "viewer", "viewer:shop", "operator:bank", "viewer,operator:bank", ""}

	for name := range allActions() {
		in := wire.Input{Target: cmp.Or(targets[name], "node1")}
		in.Silence.Stack, in.Rule.Name, in.Receiver.Name = "shop", "busy", "ops"
		for _, grants := range slices.Concat(operators, others) {
			want := grants == "admin" || targets[name] != "" && slices.Contains(operators, grants)
			w := f.post(grants, name+"/preview", in)
			if refused := w.Code == http.StatusForbidden || w.Code == http.StatusNotFound; refused == want {
				t.Errorf("%s as %q: got %s, want allowed = %t", name, grants, w.Body, want)
			}
			if !want && f.post(grants, name, in).Code != w.Code {
				t.Errorf("%s as %q: only its preview is refused", name, grants)
			}
		}
	}
}

func TestBadInput(t *testing.T) {
	f := newFixture(t)
	for _, c := range []struct {
		action string
		in     any
		want   string
	}{
		{"fly", nil, `no action "fly"`},
		{"scale", map[string]int{"Replicas": -1}, "malformed"},
		{"scale", wire.Input{Target: "shop_api"}, "give the number of replicas"},
		{"scale", wire.Input{Target: "gone"}, "service gone not found"},
		{"image", wire.Input{Target: "shop_api", Image: "no image"}, "no image"},
		{"deploy", wire.Input{Target: "shop"}, "give a Compose file"},
		{"deploy", wire.Input{Target: "--help"}, "invalid name"},
		{"remove-rule", wire.Input{Target: "a/../b"}, "invalid name"},
		{"remove-stack", wire.Input{}, "invalid name"},
		{"rollback-stack", wire.Input{Target: "shop"}, "install shoal beside shoald"},
	} {
		w := f.post("admin", c.action+"/preview", c.in)
		if got := decode[wire.Error](t, w, w.Code).Message; !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.action, got, c.want)
		}
	}
}

func TestRefusedReceiverLeavesNoSecret(t *testing.T) {
	f := newFixture(t)
	f.stubs.HandleFunc("POST "+shoalapi.PathReceivers, func(w http.ResponseWriter, r *http.Request) {
		wantText(t, len(must(f.control.Secrets(r.Context(), nil))), "1")
		writeError(w, invalidArgument("no URL"))
	})

	in := wire.Input{Data: "chat", Receiver: cluster.ReceiverSpec{Name: "ops", Type: cluster.ReceiverSlack}}
	wantText(t, decode[wire.Error](t, f.post("admin", "add-receiver", in), http.StatusBadRequest).Message, "no URL")
	wantText(t, must(f.control.Secrets(t.Context(), nil)), "[]")
}

func TestOnePersonCannotTakeAllSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		started := make(chan string, 3*maxActions)
		finish := make(chan struct{})
		f.server.actions["wait"] = action{roles.See, findName, func(_ context.Context, c *call) (string, error) {
			started <- c.target.name
			<-finish
			return "", nil
		}, direct}

		for _, name := range []string{"anna", "kim", "lee"} {
			ctx := roles.WithPerson(t.Context(), roles.Admin(name, "socket"))
			for range maxActions {
				go f.request(ctx, http.MethodPost, "/api/actions/wait", wire.Input{Target: name})
			}
			synctest.Wait()
		}
		wantText(t, len(started), "4")
		wantText(t, []string{<-started, <-started, <-started, <-started}, "[anna anna kim kim]")

		close(finish)
		synctest.Wait()
		wantText(t, len(started), "8")
	})
}

func TestRotationReadsAsOneChange(t *testing.T) {
	f := newFixture(t)
	named := newSpec("shop_key").Annotations
	must(f.control.CreateSecret(t.Context(), swarm.SecretSpec{Annotations: named, Data: []byte("1")}))
	must(f.control.CreateConfig(t.Context(), swarm.ConfigSpec{Annotations: named, Data: []byte("1")}))

	for _, kind := range []string{"secret", "config"} {
		p := f.preview("rotate-"+kind, wire.Input{Target: "shop_key", Data: "2"})
		wantText(t, p.Changes, "[{"+kind+" rotate shop_key [{Version 1 2}] the old content becomes shop_key.v1 []}]")
	}
}

func TestRotationOfADatabasesPasswordAsks(t *testing.T) {
	f := newFixture(t)
	f.addDatabase()
	secret := swarm.SecretSpec{Annotations: newSpec("shop_key").Annotations, Data: []byte("1")}
	id := must(f.control.CreateSecret(t.Context(), secret))
	edit(f, f.service("shop_db").ID, func(s *cluster.Service) {
		file := &swarm.SecretReferenceFileTarget{Name: "key"}
		ref := &swarm.SecretReference{SecretID: id, SecretName: "shop_key", File: file}
		s.Spec.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{ref}
	})

	in := wire.Input{Target: "shop_key", Data: "2"}
	p := f.preview("rotate-secret", in)
	var got []string
	for _, finding := range p.Findings {
		got = append(got, fmt.Sprint(finding.Code, " ", finding.Severity))
	}
	wantText(t, got, "[rotated-value warning changed-secret question]")

	in.Basis = p.Basis
	decode[wire.Error](t, f.post("admin", "rotate-secret", in), http.StatusBadRequest)
	in.Allow = []string{shoalapi.AllowSecrets}
	decode[wire.Outcome](t, f.post("admin", "rotate-secret", in), http.StatusOK)
}

func TestRotationOfTheEdgesConfigSaysWhatItOpens(t *testing.T) {
	const file = "http: {middlewares: {staff: {basicAuth: {users: ['ann:{SHA}%s']}}}}"
	const first, second = "qUqP5cyxm6YcTAhz05Hph5gvu9M=", "W6ph5Mm5Pz8GgiULbPgzG37mj9g="

	f := newFixture(t)
	config := swarm.ConfigSpec{Annotations: newSpec("shop_edge").Annotations, Data: fmt.Appendf(nil, file, first)}
	must(f.control.CreateConfig(t.Context(), config))
	f.write(store.Create(&cluster.Edge{Enabled: true, Spec: cluster.EdgeSpec{TraefikConfig: "shop_edge"}}))
	edit(f, f.service("bank_api").ID, func(s *cluster.Service) {
		s.Spec.Labels["traefik.http.routers.r.rule"] = "Host(`bank.test`)"
		s.Spec.Labels["traefik.http.routers.r.middlewares"] = "staff@file"
	})

	in := wire.Input{Target: "shop_edge", Data: fmt.Sprintf(file, second)}
	if got := f.preview("rotate-config", in).Warnings; !strings.Contains(fmt.Sprint(got), "could reach bank.test") {
		t.Errorf("got the warnings %q, want one about bank.test", got)
	}

	f.write(store.Create(&cluster.Stack{ID: "bank", IsProtected: true}))
	refusal := f.post("admin", "rotate-config/preview", in)
	const want = "'shoal config rotate' and --allow restrictions"
	got := strings.Join(strings.Fields(strings.ReplaceAll(refusal.Body.String(), `\n`, " ")), " ")
	if refusal.Code == http.StatusOK || !strings.Contains(got, want) {
		t.Errorf("got status %d and %s, want a refusal with %s", refusal.Code, got, want)
	}
}
