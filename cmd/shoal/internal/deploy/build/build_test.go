package build

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/config/types"
	"github.com/docker/cli/cli/context/docker"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// fakeSwarm is a manager that builds nothing, and the client of it.
type fakeSwarm struct {
	command.Cli // nil
	api         *client.Client
	nodes       map[string]string     // the IDs of the builders, the best first, by architecture
	events      []shoalapi.BuildEvent // the answer to a build, before its digest
	refusals    map[string]int        // the status of a node that does not build
	grant       string                // the caller's, or "" for an admin

	mu       sync.Mutex
	images   []shoalapi.SwarmImage
	builders []string
	last     shoalapi.Build
}

func newFakeSwarm(t *testing.T, amd64 string, files map[string]string) *fakeSwarm {
	t.Helper()
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{
		"compose.yaml": "services:\n  web:\n    build: .\n",
		"Dockerfile":   "FROM corp.example/base\nCOPY app /\n",
		"app":          "1",
	})
	writeFiles(t, files)

	s := &fakeSwarm{nodes: map[string]string{"amd64": amd64}}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)

	var err error
	s.api, err = client.New(client.WithHost("tcp://"+server.Listener.Addr().String()), client.WithAPIVersion("1.50"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *fakeSwarm) Client() client.APIClient      { return s.api }
func (*fakeSwarm) DockerEndpoint() docker.Endpoint { return docker.Endpoint{} }

func (*fakeSwarm) ConfigFile() *configfile.ConfigFile {
	logins := map[string]types.AuthConfig{"corp.example": {Password: "a"}, "other.example": {Password: "b"}}
	logins["ops.example:8443"] = types.AuthConfig{Password: cluster.NewToken([]string{"ops.example:8443"}, "").Text()}
	return &configfile.ConfigFile{AuthConfigs: logins}
}

func (s *fakeSwarm) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var answers []any
	switch node := r.Header.Get(shoalapi.HeaderNode); {
	case r.URL.Path == "/_ping" && s.grant != "":
		w.Header().Set(shoalapi.HeaderRoles, s.grant)
	case r.URL.Path == shoalapi.PathBuilders:
		answers = append(answers, s.listBuilders())
	case r.Method == http.MethodGet:
		answers = append(answers, s.images)
	case r.URL.Path == shoalapi.PathImages:
		answers = append(answers, s.addImage(r.Body))
	case s.refusals[node] != 0:
		w.WriteHeader(s.refusals[node])
	default:
		s.builders, s.last = append(s.builders, node), shoalapi.Build{}
		body, _ := gzip.NewReader(r.Body)
		_ = json.NewDecoder(body).Decode(&s.last)
		for _, e := range append(s.events, shoalapi.BuildEvent{Digest: "sha256:" + node}) {
			answers = append(answers, e)
		}
	}

	for _, answer := range answers {
		_ = json.NewEncoder(w).Encode(answer)
	}
}

func (s *fakeSwarm) listBuilders() shoalapi.Builders {
	all := shoalapi.Builders{Nodes: map[string][]shoalapi.Builder{}}
	for arch, ids := range s.nodes {
		var nodes []shoalapi.Builder
		for _, id := range strings.Fields(ids) {
			nodes = append(nodes, shoalapi.Builder{ID: id, Name: id})
		}
		all.Platforms, all.Nodes["linux/"+arch] = append(all.Platforms, "linux/"+arch), nodes
	}
	return all
}

func (s *fakeSwarm) addImage(body io.Reader) shoalapi.SwarmImage {
	var add shoalapi.AddImage
	_ = json.NewDecoder(body).Decode(&add)

	image := shoalapi.SwarmImage{Copies: 1}
	image.ID, image.Builder = fmt.Sprint(len(s.images)), add.Builder
	image.Names, image.Sources = add.Names, []string{add.Source}
	for _, part := range add.Parts {
		for arch, ids := range s.nodes {
			if strings.Contains(ids, part.Node) {
				image.Parts = append(image.Parts, cluster.ImagePart{Platform: swarm.Platform{Architecture: arch}})
			}
		}
	}

	s.images = slices.Insert(s.images, 0, image)
	return image
}

// deploy returns the nodes that were asked to build, and what was printed with the error.
func (s *fakeSwarm) deploy(t *testing.T) (builders, printed string) {
	t.Helper()
	s.builders = nil
	stack := loadStack(t)

	var out strings.Builder
	plan, err := Prepare(t.Context(), s, Options{Stack: stack, Secrets: stack.TakeBuildSecrets()})
	if err == nil {
		err = plan.Run(t.Context(), progress.New(streams.NewOut(&out), &out))
	}

	slices.Sort(s.builders)
	return strings.Join(s.builders, " "), strings.Join(strings.Fields(fmt.Sprint(&out, err)), " ")
}

func (s *fakeSwarm) wantBuilders(t *testing.T, when, want string) {
	t.Helper()
	if got, printed := s.deploy(t); got != want || !strings.HasSuffix(printed, "<nil>") {
		t.Errorf("%s: got builds on %q, want %q; printed: %s", when, got, want, printed)
	}
}

func TestOnlyAChangeBuilds(t *testing.T) {
	s := newFakeSwarm(t, "b a", nil)
	s.wantBuilders(t, "at first", "b")
	s.wantBuilders(t, "again", "")

	writeFiles(t, map[string]string{"notes": "", "compose.yaml": "services: {web: {build: ., ports: [80]}}"})
	s.wantBuilders(t, "with files that the Dockerfile does not use", "")

	writeFiles(t, map[string]string{"app": "2"})
	s.wantBuilders(t, "with a changed file", "b")
	writeFiles(t, map[string]string{"app": "1"})
	s.wantBuilders(t, "with the former file", "")

	s.images[1].Copies = 0
	s.wantBuilders(t, "when every copy is lost", "b")

	s.nodes["arm64"] = "c"
	s.wantBuilders(t, "with another platform", "b c")
	delete(s.nodes, "arm64")
	s.wantBuilders(t, "without it again", "")

	for _, key := range []string{"args: [A=1]", "target: x", "no_cache: true", "pull: true", "labels: [a]"} {
		writeFiles(t, map[string]string{"compose.yaml": "services: {web: {build: {" + key + "}}}"})
		s.wantBuilders(t, "with "+key, "b")
	}
}

func TestARemoteAddBuildsEachTime(t *testing.T) {
	commit := strings.Repeat("a1", 20)
	for instructions, want := range map[string]string{
		"ADD https://files.example/v.json /v":                         "a",
		`ADD ["http://files.example/v.json", "/v"]`:                   "a",
		"ADD git@git.example:app.git#main /s":                         "a",
		"ARG URL=https://files.example\nADD \"$URL/v\" /v":            "a",
		"ARG H=https://files.example\nENV URL ${H}/v\nADD ${URL} /v":  "a",
		"ADD ${URL:-https://files.example/v} /v":                      "a",
		"ADD --checksum=sha256:00 https://files.example/v.json /v":    "",
		"ADD https://git.example/app.git#" + commit + ":sub /s":       "",
		"ARG FILE=app\nADD $FILE /\nRUN curl https://files.example/v": "",
	} {
		t.Run(instructions, func(t *testing.T) {
			s := newFakeSwarm(t, "a", map[string]string{"Dockerfile": "FROM base\n" + instructions})
			s.wantBuilders(t, "at first", "a")
			s.wantBuilders(t, "again", want)
			s.grant = "operator:shop"
			s.wantBuilders(t, "for an operator", "")
		})
	}
}

func TestServicesShareABuild(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{"compose.yaml": `
services:
  cron: {image: "app:latest", platform: linux/arm64}
  db: {image: postgres}
  web: {build: ., image: app, platform: linux/amd64}
  worker: {build: {context: ./, dockerfile: Dockerfile}, platform: linux/amd64}
`})
	s.nodes["arm64"] = "b"
	s.wantBuilders(t, "at first", "a b")

	want := []string{"swarm.alt/shop/web", "swarm.alt/shop/cron", "swarm.alt/shop/worker"}
	if len(s.images) != 1 || !slices.Equal(s.images[0].Names, want) {
		t.Errorf("got %+v, want one image named %q", s.images, want)
	}
}

func TestANodeGetsOnlyTheSecretsAndLoginsOfItsBuild(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{"compose.yaml": `
services: {web: {build: {secrets: [{source: token, target: npm}]}, secrets: [db]}}
secrets: {token: {environment: TOKEN}, db: {environment: TOKEN}}
`})
	s.wantBuilders(t, "at first", "a")

	if b := s.last; len(b.Secrets) != 1 || string(b.Secrets["npm"]) != "hunter2" ||
		len(b.Logins) != 1 || b.Logins["corp.example"].Password != "a" {
		t.Errorf("got %+v, want the secret npm and the login for corp.example", b)
	}

	stack := loadStack(t)
	stack.TakeBuildSecrets()
	if len(stack.Secrets) != 1 || stack.Secrets[0].Name != "shop_db" {
		t.Errorf("the swarm would store %+v, want shop_db alone", stack.Secrets)
	}
}

func TestAHiddenBaseGetsAllLoginsButTokens(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{"Dockerfile": "ARG BASE\nFROM $BASE\n"})
	s.wantBuilders(t, "at first", "a")

	if _, hasToken := s.last.Logins["ops.example:8443"]; hasToken || len(s.last.Logins) != 2 {
		t.Errorf("got %d logins and the token %t, want two and no token", len(s.last.Logins), hasToken)
	}
}

func TestNoBuilderGetsATokenForItsBase(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{"Dockerfile": "FROM ops.example:8443/shop/base:1\n"})
	if _, printed := s.deploy(t); len(s.last.Logins) > 0 || !strings.Contains(printed, "token") {
		t.Errorf("got %d logins and %q, want none and a warning", len(s.last.Logins), printed)
	}
}

func TestTheNextNodeBuildsAfterARefusal(t *testing.T) {
	s := newFakeSwarm(t, "b a", nil)
	s.refusals = map[string]int{"a": http.StatusTooManyRequests, "b": http.StatusTooManyRequests}
	const want = "compose.yaml:3: error: service web: cannot build on a: "
	if got, printed := s.deploy(t); got != "" || !strings.Contains(printed, want) {
		t.Errorf("got builds on %q and %s, want none and %s", got, printed, want)
	}

	delete(s.refusals, "a")
	s.wantBuilders(t, "when the follower refuses", "a")
}

func TestABaseImageThatReadsTheContextGetsAllOfIt(t *testing.T) {
	s := newFakeSwarm(t, "a", nil)
	s.events = []shoalapi.BuildEvent{{Step: "[2/3] ONBUILD COPY . /src"}}
	s.wantBuilders(t, "at first", "a a")
	s.wantBuilders(t, "again", "a")

	writeFiles(t, map[string]string{"notes": ""})
	s.wantBuilders(t, "with another file", "a a")
	if len(s.images) != 2 {
		t.Errorf("got %d images, want 2", len(s.images))
	}
}

func TestBadInputChangesNothingAndNamesItsLine(t *testing.T) {
	const section = "services:\n  api:\n    build: .\n  web:\n    build:\n      target: x\n      "
	failure := &shoalapi.BuildFailure{
		Message: "exit code 2",
		Line:    2,
		Step:    "[2/2] RUN make",
		Output:  strings.Repeat("early\n", 30) + "no rule\x1b\n",
	}
	for key, want := range map[string]string{
		"context: nowhere":           "compose.yaml:7: error: service web: the context nowhere is not a folder",
		"dockerfile: Other":          "compose.yaml:7: error: service web: Other does not exist",
		"dockerfile: utf16":          "utf16 is not text in UTF-8",
		"context: bad":               `bad/.dockerignore: "[": syntax error in pattern`,
		"context: big":               "compose.yaml:7: error: service web: the context has 2GB, more than",
		"platforms: [linux/riscv64]": "compose.yaml:7: error: service web: no node can build for linux/riscv64",
		"network: none":              "Dockerfile:2: error: service api: the build failed on a: exit code 2 [2/2] RUN",
		"network: host":              "| early | no rule",
	} {
		s := newFakeSwarm(t, "a", map[string]string{
			"compose.yaml":      section + key,
			"utf16":             "F\x00",
			"bad/Dockerfile":    "FROM a",
			"bad/.dockerignore": "[",
			"big/Dockerfile":    "COPY . .",
			"big/data/db":       "",
		})
		if err := os.Truncate("big/data/db", 2e9); err != nil {
			t.Fatal(err)
		}

		s.events = []shoalapi.BuildEvent{{Failure: failure}}
		builders, printed := s.deploy(t)
		failsOnTheNode := strings.HasPrefix(key, "network")
		if !strings.Contains(printed, want) || len(s.images) > 0 || builders != "" != failsOnTheNode {
			t.Errorf("%s: got builds on %q, %d images and %s; want %s", key, builders, len(s.images), printed, want)
		}
	}
}

func TestWarningsAboutFiles(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{
		"compose.yaml": "services: {web: {build: .}}\nsecrets: {db: {file: keys/db}}",
		"Dockerfile":   "FROM a\nCOPY . .",
		".env":         "A=1",
		"keys/db":      "hunter2",
	})

	_, printed := s.deploy(t)
	if want := "can copy .env, keys/db into the image"; !strings.Contains(printed, want) {
		t.Errorf("got %s, want %s", printed, want)
	}
}

func TestNoBuilderIsUp(t *testing.T) {
	const want = "no node that may build for linux/amd64 is up"
	if _, printed := newFakeSwarm(t, "", nil).deploy(t); !strings.Contains(printed, want) {
		t.Errorf("got %s, want %s", printed, want)
	}
}
