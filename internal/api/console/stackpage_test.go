package console

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestGitTokens(t *testing.T) {
	f := newFixture(t)
	var spec cluster.FollowSpec
	status := http.StatusConflict
	f.stubs.HandleFunc("POST "+string(shoalapi.PathFollow), func(w http.ResponseWriter, r *http.Request) {
		spec = cluster.FollowSpec{}
		_ = json.NewDecoder(r.Body).Decode(&spec)
		if f.store.Snapshot().Count(cluster.KindFollow) > 0 {
			edit(f, "blog", func(record *cluster.Follow) { record.Spec = spec })
		}
		w.WriteHeader(status)
	})
	create := func(stack, url string) int {
		in := wire.Input{Target: stack, Git: cluster.FollowSpec{URL: url}, GitToken: "sesame"}
		return f.post("operator", "create-from-git", in).Code
	}

	// Neither a name that is taken, nor a bad URL, nor the API's refusal leaves a secret behind.
	const url = "https://git.example/acme/blog"
	wantText(t, []int{create("shop", url), create("blog", "ftp://a"), create("blog", url)}, "[409 400 409]")
	wantText(t, f.store.Snapshot().Count(cluster.KindSecret), "0")

	status = http.StatusOK
	wantText(t, create("blog", url), "200")
	wantText(t, []any{f.store.Snapshot().SecretText(spec.Secret), spec.RequireVariables}, "[sesame true]")
	f.write(store.Create(&cluster.Follow{ID: "blog", Spec: spec}))

	in := wire.Input{Target: "blog", Git: spec}
	in.Git.Ref = "stable"
	decode[wire.Outcome](t, f.post("operator", "change-git-settings", in), http.StatusOK)
	wantText(t, f.store.Snapshot().SecretText(spec.Secret), "sesame")

	in.Git.URL = "https://other.example/acme/blog"
	decode[wire.Outcome](t, f.post("operator", "change-git-settings", in), http.StatusOK)
	if spec.Secret != "" {
		t.Errorf("got the secret %s for another server, want none", spec.Secret)
	}
	wantText(t, f.store.Snapshot().Count(cluster.KindSecret), "0")
}

func TestViewersSeeNoValuesOrLogs(t *testing.T) {
	f := newFixture(t)
	change := cluster.VariableChange{Set: map[string]string{"CARD_KEY": "hunter2"}}
	set := must(cluster.VariableSet{}.Apply(change, "anna", f.store.Now()))
	f.write(store.Create(&cluster.Variables{Stack: "shop", VariableSet: set}))
	failed := cluster.FollowResult{Error: "hunter2", Details: "hunter2", Warnings: "hunter2"}
	f.write(store.Create(&cluster.Follow{ID: "shop", Attempts: []cluster.FollowAttempt{{Result: failed}}}))

	for _, number := range []string{"1", "2", "3"} {
		spec := newSpec("shop_api")
		spec.TaskTemplate.ContainerSpec.Env = []string{"CARD_KEY=hunter" + number}
		revision := cluster.Revision{Services: map[string]swarm.ServiceSpec{"shop_api": spec}}
		config := swarm.ConfigSpec{Data: must(json.Marshal(revision))}
		config.Name = "shop.revision." + number
		config.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelRevision: number}
		must(f.control.CreateConfig(t.Context(), config))
	}

	for name, want := range map[string]string{"stack/shop": "CARD_KEY", "changes/shop/2": "shop_api"} {
		got := f.get("viewer:shop", "views/"+name).Body.String()
		if !strings.Contains(got, want) || strings.Contains(got, "hunter") {
			t.Errorf("%s: a viewer got %s, want %s and no value", name, got, want)
		}
		decode[wire.Error](t, f.get("operator:bank", "views/"+name), http.StatusNotFound)
	}
	for _, name := range []string{"values/shop", "deploy-key/shop", "build-log/shop/a/0"} {
		decode[wire.Error](t, f.get("viewer,operator:bank", "views/"+name), http.StatusForbidden)
	}

	changes := decode[wire.RevisionChanges](t, f.get("operator:shop", "views/changes/shop/2"), http.StatusOK)
	wantText(t, changes.Changes[0].Fields, "[{environment[CARD_KEY] hunter1 hunter2}]")

	// A revision that was rolled back is not what the next one has changed.
	f.write(store.Create(&cluster.Stack{ID: "shop", Outcomes: []cluster.Outcome{{Number: 2, WentBack: true}}}))
	changes = decode[wire.RevisionChanges](t, f.get("operator:shop", "views/changes/shop/3"), http.StatusOK)
	wantText(t, changes.Changes[0].Fields, "[{environment[CARD_KEY] hunter1 hunter3}]")
}

func TestVolumeBackups(t *testing.T) {
	f := newFixture(t)
	v := &cluster.Volume{ID: "v", Name: "shop_db", Home: "node1id"}
	v.Settings.Backup.Place = "offsite"
	f.write(store.Create(v))
	f.stub("GET "+string(shoalapi.PathPlaceBackups), `[{"ID":"old","VolumeID":"v"}, {"ID":"new","VolumeID":"v"},
		{"ID":"partial","VolumeID":"v","Incomplete":true}, {"ID":"namesake","VolumeID":"w"}]`)

	got := decode[wire.VolumeBackups](t, f.get("admin", "backups/v"), http.StatusOK).Backups
	wantText(t, []any{len(got), got[0].ID}, "[2 new]")
	decode[wire.Error](t, f.get("operator", "backups/v"), http.StatusForbidden)
}

func TestPublishedPortsHaveAddresses(t *testing.T) {
	f := newFixture(t)
	edit(f, f.service("shop_api").ID, func(s *cluster.Service) {
		s.Endpoint.Ports = []swarm.PortConfig{
			{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080},
			{Protocol: "tcp", TargetPort: 5432, PublishedPort: 5432},
		}
	})
	want := func(grants, addresses string) {
		t.Helper()
		stack := decode[wire.Stack](t, f.get(grants, "views/stack/shop"), http.StatusOK)
		wantText(t, stack.Addresses["shop_api"], addresses)
	}

	want("viewer", "[192.0.2.1:5432 http://192.0.2.1:8080]")
	want("viewer:shop", "[5432:5432/tcp 8080:80/tcp]") // who sees no node gets no node's address

	f.write(store.Create(&cluster.Console{Enabled: true, Spec: cluster.ConsoleSpec{Host: "ops.example.org"}}))
	want("viewer:shop", "[http://ops.example.org:8080 ops.example.org:5432]")
}
