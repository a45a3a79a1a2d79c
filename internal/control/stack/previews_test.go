package stack_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/edge/routes"
)

var previewRules = cluster.PreviewSpec{Domain: "preview.test", Max: 2, TTL: time.Hour}

// newPreviewSwarm has the preview shop--a.
func newPreviewSwarm(t *testing.T) *twoStacks {
	w := newPolicySwarm(t)
	w.want(w.SetPreviewRules(w.root, "shop", previewRules), "")
	w.want(w.openPreview(w.holding("previewer:shop"), "a"), "")
	return w
}

func (w *twoStacks) holding(g cluster.Grant) context.Context {
	return roles.WithPerson(w.t.Context(), roles.Person{Name: "kim", Grants: []cluster.Grant{g}, Records: w.Replica})
}

func (w *twoStacks) openPreview(ctx context.Context, name string) error {
	return errorOf(w.OpenPreview(ctx, shoalapi.PreviewRequest{Parent: "shop", Name: name}))
}

func usingSecret(name string) string {
	return onContainer(`"Secrets":[{"SecretID":"` + name + `","SecretName":"` + name + `","File":{"Name":"f"}}]`)
}

func TestAPreviewsFenceHoldsForAdmins(t *testing.T) {
	w := newPreviewSwarm(t)
	ownRule := router("r", "rule", "Host(`web-a.preview.test`)") + ","
	for _, c := range [][2]string{
		{withVolume("shop_data", ""), "does not start with shop--a_"},
		{withVolume("shop_data", `"Labels":{"shoal.shared":"true"}`), "shoal.shared"},
		{withVolume("shop--a_data", `"Labels":{"shoal.copies":"1"}`), "replicas or backups"},
		{onContainer(`"Mounts":[{"Type":"bind","Source":"/srv","Target":"/v"}]`), "bind mount"},
		{onTask(`"Networks":[{"Target":"shop_own"}]`), "--share shop_own"},
		{onTask(`"Networks":[{"Target":"common"}]`), "--share common"},
		{usingSecret("shop_own"), "--share shop_own"},
		{usingSecret("common"), "--share common"},
		{hostPort(9001), "its ports"},
		{scaledTo(4), "its further replicas"},
		{onTask(`"Resources":{"Reservations":{"NanoCPUs":1000000000}}`), "its reservations"},
		{label("shoal.http", "shop.test"), "not the preview's"},
		{label("shoal.http", "web-b.preview.test"), "not the preview's"},
		{ownRule + router("r", "service", "shop"), `the name "shop"`},
		{ownRule + label("traefik.http.middlewares.zip.compress", "true"), `the name "zip"`},
		{label("shoal.egress", "any"), `not within "public"`},
		{label("shoal.http", "web-a.preview.test"), ""},
	} {
		w.wantOutcome(c[1], func() error { return w.deploy(w.root, "shop--a_web", c[0]) })
	}

	rules := previewRules
	rules.Shared = []string{"common", "shop_own"}
	w.want(w.SetPreviewRules(w.root, "shop", rules), "")
	w.want(w.deploy(w.root, "shop--a_web", usingSecret("common")), "")
	w.want(w.deploy(w.root, "shop--a_web", usingSecret("shop_own")), "shoal.shared")

	scrubbing := cluster.ShallowCopy(w.Replica().Preview("shop--a"))
	scrubbing.State = cluster.PreviewScrubbing
	w.put(store.PutSpec(scrubbing))
	w.want(w.deploy(w.root, "shop--a_early"), "not ready")
}

func TestAPreviewsRightsComeFromItsRecord(t *testing.T) {
	w := newPreviewSwarm(t)
	ci, byName := w.holding("previewer:shop"), w.holding("operator:shop-*")

	w.want(w.deploy(ci, "shop--a_web"), "")
	w.want(w.deploy(w.holding("operator:shop"), "shop--a_db"), "")
	w.want(w.deploy(byName, "shop--a_x"), "may not")
	w.want(w.deploy(ci, "shop_web"), "may not")
	w.want(w.deploy(ci, "shop--b_web"), "may not")
	w.want(w.openPreview(w.holding("viewer:shop"), "b"), "previewer:shop")
	w.want(w.SetPreviewRules(ci, "shop", previewRules), "admin")
	w.wantOutcome("not found", func() error { return w.EndPreview(byName, "shop--a") })

	for ctx, want := range map[context.Context]string{ci: "stack:shop--a", byName: "-stack:shop--a stack:shop-*"} {
		if got, err := visible.To(ctx).NarrowLogQuery(nil); strings.Join(got, " ") != want {
			t.Errorf("got the search %q, %v, want %q", got, err, want)
		}
	}

	w.want(w.deploy(byName, "shop--b_web"), "")
	w.wantOutcome("is no preview", func() error { return w.openPreview(ci, "b") })
	w.wantOutcome("invalid name", func() error { return w.openPreview(ci, "a_web") })
}

func TestPreviewsShareAQuota(t *testing.T) {
	w := newPreviewSwarm(t)
	w.want(w.openPreview(w.root, "b"), "")
	w.wantOutcome("may have 2 previews", func() error { return w.openPreview(w.root, "c") })
	w.wantOutcome("--scrub", func() error { // and not for lack of room
		return errorOf(w.OpenPreview(w.root, shoalapi.PreviewRequest{Parent: "shop", Name: "c", IsRehearsal: true}))
	})

	w.want(w.setPolicy(fivePIDs), "")
	w.want(w.deploy(w.root, "shop--a_web", usingPIDs(3)), "")
	w.wantOutcome("policy shop*", func() error { return w.deploy(w.root, "shop--b_web", usingPIDs(2)) })
	w.want(w.deploy(w.root, "shop_web", scaledTo(4)), "") // the preview's share does not count against production

	w.want(w.setPolicy(`"Stacks":"shop--*",`+fivePIDs), "")
	w.wantOutcome("policy shop--*", func() error { return w.deploy(w.root, "shop--b_web", usingPIDs(3)) })
	w.want(w.deploy(w.root, "shop--b_web", usingPIDs(2)), "")
}

func TestAPreviewGetsOnlyNamedSecrets(t *testing.T) {
	w := newPreviewSwarm(t)
	secret := keyOfStack("for tests")[0]
	secret.Name, secret.Labels = "test_key", nil
	w.want(errorOf(w.CreateSecret(w.root, secret)), "")

	rules := previewRules
	rules.Secrets = map[string]string{"key": "test_key"}
	w.want(w.SetPreviewRules(w.root, "shop", rules), "")

	sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop--a_web", usingSecret("shop--a_key"))},
		shoalapi.SubmittedService{Spec: w.specWith("shop--a_db", usingSecret("shop--a_password"))})
	w.want(errorOf(w.SubmitStack(w.holding("previewer:shop"), "shop--a", sub)), "")
	key, password := w.Replica().SecretText("shop--a_key"), w.Replica().SecretText("shop--a_password")
	if key != "for tests" || len(password) != 64 {
		t.Errorf("got %q and %q, want the named value and a random one", key, password)
	}

	secret.Name, secret.Labels = "shop--a_password", inStack("shop--a")
	sub.Secrets = append(sub.Secrets, secret)
	w.want(errorOf(w.SubmitStack(w.root, "shop--a", sub)), "no admin has named")
}

func TestBranchesAndTimeEndPreviews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPreviewSwarm(t)
		go w.RunPreviews(t.Context(), w.store, slog.New(slog.DiscardHandler))

		w.want(w.follow(w.root, "shop", cluster.FollowSpec{URL: "https://git.test/shop", Previews: "*"}), "")
		w.put(store.Create(&cluster.Certificate{ID: "web-a.preview.test"}))
		w.put(store.Create(&cluster.Certificate{ID: "shop.test"}))
		w.put(store.Create(&cluster.Image{ID: "1", Names: []string{cluster.StackImageName("shop--a", "web")}}))
		w.put(store.Create(&cluster.Image{ID: "2", Names: []string{cluster.StackImageName("shop--a", "x"), "other"}}))

		look := func(branches string, pause time.Duration, want ...string) {
			t.Helper()
			f, _ := store.Get[*cluster.Follow](w.Replica(), "shop")
			w.want(w.SyncBranches(t.Context(), f, strings.Fields(branches)), "")
			time.Sleep(pause)

			var got []string
			for _, p := range w.Replica().PreviewsOf("shop") {
				got = append(got, p.Name)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("with the branches %q: got the previews %q, want %q", branches, got, want)
			}
		}

		look("fix/B c", 30*time.Minute, "a", "fix-b")
		look("c", 29*time.Minute, "a", "c")
		look("c", 2*time.Minute, "c")
		look("c", 30*time.Minute)
		look("c", time.Minute)

		if snap := w.Replica(); snap.Count(cluster.KindCertificate) != 1 || snap.Count(cluster.KindImage) != 1 {
			t.Errorf("got %d certificates and %d images, want only the one of each that is another's too",
				snap.Count(cluster.KindCertificate), snap.Count(cluster.KindImage))
		}
	})
}

func TestPreviewsShareAWildcard(t *testing.T) {
	w := newPreviewSwarm(t)
	w.put(store.Create(&cluster.DNSZone{ID: "preview.test", Spec: cluster.DNSZoneSpec{Name: "preview.test"}}))
	w.want(w.deploy(w.root, "shop--a_web", label("shoal.http", "web-a.preview.test")), "")

	if got := routes.Build(w.Replica()).CertificateHosts(); !got["*.preview.test"] || got["web-a.preview.test"] {
		t.Errorf("got certificates for %v, want the wildcard in place of the host", got)
	}
}

func TestAPreviewRunsOnlyPushedImagesOfItsParent(t *testing.T) {
	w := newPreviewSwarm(t)
	for digit, isPushed := range map[string]bool{"1": true, "2": false} {
		id := "sha256:" + strings.Repeat(digit, 64)
		w.put(store.Create(&cluster.Image{ID: id, Stack: "shop", Pushed: isPushed}))

		for _, ctx := range []context.Context{w.holding("previewer:shop"), w.root} {
			err := w.deploy(ctx, "shop--a_web", onContainer(`"Image":"swarm.alt/shop/web@`+id+`"`))
			if (err == nil) != isPushed {
				t.Errorf("pushed %v: got %v", isPushed, err)
			}
		}
	}
}

func TestNoUnscrubbedNamesakeIsCopied(t *testing.T) {
	w := newPreviewSwarm(t)
	for _, name := range []string{"shop_one", "shop_two"} {
		n := &cluster.Node{Level: cluster.Level}
		n.ID = name
		w.put(store.Create(n))
		w.want(w.deploy(w.root, name, withVolume("shop_data", "")), "")

		v := &cluster.Volume{ID: name, Name: "shop_data", Home: n.ID}
		v.Owners, v.Users = []string{"stack shop"}, []cluster.VolumeUser{{Service: name, Slot: 1}}
		w.put(store.Create(v))
	}

	rules := previewRules
	rules.Scrub = map[string]string{"one": "true"}
	w.want(w.SetPreviewRules(w.root, "shop", rules), "")
	w.want(errorOf(w.OpenPreview(w.root, shoalapi.PreviewRequest{Parent: "shop", Name: "b", IsRehearsal: true})), "")

	copies := slices.Collect(w.Replica().VolumesByName("shop--b_data"))
	if len(copies) != 1 || copies[0].Origin.Volume != "shop_one" {
		t.Errorf("got %d copies, want only the one that is scrubbed", len(copies))
	}
}

func TestAPreviewsPolicyAddsToItsParents(t *testing.T) {
	w := newPreviewSwarm(t)
	w.want(w.setPolicy(fivePIDs+`,"Constraints":["node.role==worker","node.hostname==w1"],"Egress":"10.0.0.5"`), "")

	for own, want := range map[string]string{
		``:                    "node.role==worker node.hostname==w1",
		`"node.role==worker"`: "node.hostname==w1 node.role==worker",
		`"node.hostname!=w2"`: "node.role==worker node.hostname==w1 node.hostname!=w2",
		`"node.hostname==w2"`: "node.role==worker node.hostname==w2",
		`"node.hostname!=w1"`: "node.role==worker node.hostname!=w1",
	} {
		w.want(w.setPolicy(`"Stacks":"shop--*","Default":{"MemoryBytes":9000000},"Constraints":[`+own+`]`), "")
		snap, limits := w.Replica(), cluster.Amounts{MemoryBytes: 9000000, Pids: 1}
		for _, p := range []*cluster.PolicySpec{policy.For(snap, "shop--a"), policy.ForBuilds(snap, "shop--a")} {
			if got := strings.Join(p.Constraints, " "); got != want {
				t.Errorf("with [%s]: got the constraints %q, want %q", own, got, want)
			}
			if p.Egress != "none" || p.Default != limits || p.Total.Pids != 5 {
				t.Errorf("got %+v, want no egress, its own memory and the parent's PIDs", p)
			}
		}
	}
}
