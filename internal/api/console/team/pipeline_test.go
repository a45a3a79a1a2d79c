package team

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/lab/issuer"
)

// ciWorld is a world with an issuer, whose project 42 may deploy shop from its protected branches.
type ciWorld struct {
	*browser
	issuer *issuer.Issuer
}

func newCIWorld(t *testing.T) ciWorld {
	w := ciWorld{newWorld(t).newBrowser(), startIssuer(t)}
	w.must(w.grant("ci:shop", "operator:shop", "project_id=42", "ref_protected=true"))
	return w
}

func startIssuer(t *testing.T) *issuer.Issuer {
	i, err := issuer.Start(netip.MustParseAddr("127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(i.Close)
	return i
}

func (w ciWorld) grant(name, role string, wanted ...string) error {
	request := account(name, role)
	request.CI = &cluster.CITrust{Issuer: w.issuer.URL + "/", CACert: w.issuer.CACert, Claims: map[string]string{}}
	for _, claim := range wanted {
		name, value, _ := strings.Cut(claim, "=")
		request.CI.Claims[name] = value
	}
	return w.GrantRoles(w.t.Context(), request)
}

// run signs a job in, and returns its person or the refusal.
func (w ciWorld) run(job issuer.Claims) string {
	return w.runWith(w.issuer.Sign(job, w.spec.Origin()))
}

func (w ciWorld) runWith(jwt string) string {
	token, response := w.askForBearer("/auth/ci", claims{"JWT": jwt})
	if token == "" {
		return response
	}
	return w.personBehind(token)
}

// allowRefetch makes the cached keys as old as age, and lets the next JWT ask for them again.
func (w ciWorld) allowRefetch(age time.Duration) {
	k := w.server.issuers.get(issuerID{w.issuer.URL + "/", w.issuer.CACert})
	k.mu.Lock()
	defer k.mu.Unlock()

	k.fetchedAt = time.Now().Add(-age)
	k.askedAt = time.Time{}
}

func TestJobsAreCheckedClaimByClaim(t *testing.T) {
	w := newCIWorld(t)
	w.must(w.grant("ci:blog", "operator:blog", "repository_id=74", "ref=refs/heads/main"))
	w.must(w.grant("ci:wide", "viewer", "sub=wide", "runner_id=12345678901234567890", `groups=["a",1]`))
	w.must(w.grant("ci:wiki", "operator:wiki", "repositoryUuid={2e9e}", "branchName=main"))
	bitbucket := issuer.Claims{
		"sub": "{2e9e}:{8f2c}", "repositoryUuid": "{2e9e}", "pipelineUuid": "{2d4e}", "branchName": "main",
		"aud": []string{"ari:cloud:bitbucket::workspace/7bae", w.spec.Origin()}, "nbf": nil,
	}
	gitlab, github := issuer.GitLabJob(), issuer.GitHubJob()
	wide := issuer.Claims{"sub": "wide", "runner_id": uint64(12345678901234567890), "groups": []any{"a", 1}}
	const shop = "{ci:shop (acme/shop pipeline 574) CI [operator:shop]}"

	for _, c := range []struct {
		job  issuer.Claims
		want string
	}{
		{gitlab, shop},
		{bitbucket, "{ci:wiki (main pipeline {2d4e}) CI [operator:wiki]}"},
		{bitbucket.With(issuer.Claims{"branchName": "fix"}), "ci:wiki does not take branchName=fix"},
		{bitbucket.With(issuer.Claims{"repositoryUuid": "{0000}"}), "no grant fits"},
		{github, "{ci:blog (acme/shop run 1001) CI [operator:blog]}"},
		{gitlab.With(wide), "CI [operator:shop viewer]}"},
		{gitlab.With(issuer.Claims{"project_id": 42, "ref_protected": true}), shop},
		{gitlab.With(issuer.Claims{"aud": []string{"other", "HTTPS://127.0.0.1:8443/"}}), shop},

		{gitlab.With(issuer.Claims{"ref_protected": "false"}), "ci:shop does not take ref_protected=false"},
		{gitlab.With(issuer.Claims{"ref_protected": "True"}), "ci:shop does not take ref_protected=True"},
		{gitlab.With(issuer.Claims{"ref_protected": []string{"true"}}), "ci:shop does not take ref_protected=["},
		{gitlab.With(issuer.Claims{"ref_protected": nil}), "ci:shop needs the claim ref_protected"},
		{gitlab.With(issuer.Claims{"project_id": "420"}), "no grant fits"},
		{gitlab.With(issuer.Claims{"project_id": nil, "PROJECT_ID": "42"}), "no grant fits"},
		{gitlab.With(issuer.Claims{"exp": time.Now().Unix() - 1}), "has expired"},
		{gitlab.With(issuer.Claims{"exp": nil}), "has expired"},
		{gitlab.With(issuer.Claims{"nbf": time.Now().Unix() + 600}), "check the manager's clock"},
		{gitlab.With(issuer.Claims{"aud": "https://127.0.0.1"}), "also aud, to https://127.0.0.1:8443"},
		{github.With(issuer.Claims{"event_name": "pull_request_target"}), "strangers start them"},
	} {
		got := w.run(c.job)
		w.want(got, c.want)
		if !strings.HasSuffix(c.want, "}") {
			w.want(got, "401 ")
		}
	}

	w.want(w.issuer.Requests.Load(), "3") // its document under both spellings, and its keys
}

func TestStrangersLearnNothingAndCauseNoRequest(t *testing.T) {
	w := newCIWorld(t)
	other := startIssuer(t)
	job := issuer.GitLabJob()

	w.want(w.runWith(other.Sign(job, w.spec.Origin())), "no grant fits")
	stranger := w.run(job.With(issuer.Claims{"project_id": "43"}))
	w.want(stranger, "project_id=43")
	if n := other.Requests.Load() + w.issuer.Requests.Load(); n != 0 || strings.Contains(stranger, "ci:shop") {
		t.Errorf("strangers caused %d requests, and read %s", n, stranger)
	}

	other.Rotate()
	forged := other.Sign(job.With(issuer.Claims{"iss": w.issuer.URL, "ref_protected": "false"}), w.spec.Origin())
	for range 5 {
		w.want(w.runWith(forged), strings.Replace(stranger, "=43", "=42", 1))
	}
	w.want(w.issuer.Requests.Load(), "3")

	_, payload, _ := strings.Cut(w.issuer.Sign(job, w.spec.Origin()), ".")
	for _, algorithm := range []string{"none", "HS256"} {
		header := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"alg":%q}`, algorithm))
		w.want(w.runWith(header+"."+payload), "no signed JWT")
	}
}

func TestIssuersKeysAreRenewed(t *testing.T) {
	w := newCIWorld(t)
	job := issuer.GitLabJob()
	w.issuer.IsDown.Store(true)
	w.want(w.run(job), "503 ")
	w.want(w.server.Check(t.Context()), "of ci:shop: 503")

	w.issuer.IsDown.Store(false)
	w.allowRefetch(0)
	w.want(w.run(job), "[operator:shop]")

	withdrawn := w.issuer.Sign(job, w.spec.Origin())
	w.issuer.Rotate()
	w.allowRefetch(discoveryLifetime)
	w.want(w.runWith(withdrawn), "401 ")
	w.want(w.run(job), "[operator:shop]")

	w.issuer.IsDown.Store(true)
	w.allowRefetch(discoveryLifetime)
	w.want(w.run(job), "[operator:shop]")
	w.allowRefetch(staleKeysLifetime)
	w.want(w.run(job), "503 ")
}

func TestJobsSessionsAreBounded(t *testing.T) {
	w := newCIWorld(t)
	a, _ := store.Get[*cluster.Account](w.store.Snapshot(), "ci:shop")
	signIn := cluster.SignIn{Trusts: []cluster.CITrust{*a.CI}}
	for i := range 210 {
		signIn.Session = cluster.Session{ID: fmt.Sprint(i), Name: fmt.Sprint("run ", i/150), Accounts: []string{a.ID}}
		w.must(w.SignIn(t.Context(), signIn))
	}

	admin := roles.Person{Grants: []cluster.Grant{"admin"}}
	entries := audit.List(w.store.Snapshot(), admin, cluster.AuditQuery{})
	w.want(fmt.Sprint(w.store.Snapshot().Count(cluster.KindSession), " and ", len(entries), "."), "200 and 2.")

	token, _ := w.askForBearer("/auth/ci", claims{"JWT": w.issuer.Sign(issuer.GitLabJob(), w.spec.Origin())})
	w.must(w.GrantRoles(t.Context(), account("ci:shop", "viewer")))
	w.want(w.personBehind(token), "[viewer]")
	w.store.SetClock(func() time.Time { return time.Now().Add(61 * time.Minute) })
	w.want(w.personBehind(token), "expired")

	w.must(w.grant("ci:shop", "viewer", "project_id=43"))
	w.want(w.store.Snapshot().Count(cluster.KindSession) == 0, "true")
	w.want(w.SignIn(t.Context(), signIn), "changed meanwhile")
}

func TestMistakenGrantsOfPipelines(t *testing.T) {
	w := newCIWorld(t)
	before := w.store.Index()

	w.want(w.grant("ci:x", "viewer", "ref=main", "repository=acme/shop"), "must name your project")
	w.want(w.grant("ci:x", "viewer", "project_id="), "give NAME=VALUE")
	w.want(w.grant("ci:x", "viewer", "sub=repo:acme/*"), "match exactly")
	w.want(w.grant("ci:x", "viewer", "sub=a", "aud=b"), "leave it out")
	w.want(w.grant("ci:x", "viewer", "sub=a", "event_name=pull_request_target"), "always refused")
	w.want(w.grant("group:x", "viewer", "sub=a"), "is no pipeline")
	w.want(w.GrantRoles(t.Context(), account("ci:x", "viewer")), "add --issuer")
	w.want(w.CreateUser(t.Context(), account("ci:x", "viewer")), "names a pipeline")
	w.want((&cluster.CITrust{Issuer: "http://ci.test"}).Validate(), "https:// URL")

	if w.store.Index() != before {
		t.Error("something was written")
	}
}

func FuzzParseJob(f *testing.F) {
	seed, _ := json.Marshal(issuer.GitLabJob())
	f.Add(seed)
	f.Add([]byte(`{"aud":[1],"exp":1e99,"a":{"b": null}}`))
	f.Fuzz(func(t *testing.T, payload []byte) {
		encode := base64.RawURLEncoding.EncodeToString
		j, err := parseJob(encode([]byte(`{"alg":"RS256"}`)) + "." + encode(payload) + ".AAAA")
		if err == nil && j.belongsTo(&cluster.CITrust{Issuer: j.claims["iss"]}) {
			t.Errorf("%s (%s) belongs to a trust without a project", payload, j.pipeline())
		}
	})
}

// TestASignatureFitsOnlyItsOwnClaims changes a real JWT, so that the forgery names a key that the issuer has.
func TestASignatureFitsOnlyItsOwnClaims(t *testing.T) {
	w := newCIWorld(t)
	job := issuer.GitLabJob()
	wanted := strings.Split(w.issuer.Sign(job, w.spec.Origin()), ".")
	strangers := strings.Split(w.issuer.Sign(job.With(issuer.Claims{"project_id": "43"}), w.spec.Origin()), ".")

	w.want(w.runWith(strangers[0]+"."+wanted[1]+"."+strangers[2]), "is forged")
	w.want(w.runWith(wanted[0]+"."+wanted[1]+"."), "401 ")
	w.want(w.runWith(strings.Join(wanted, ".")), "[operator:shop]")
}
