package build

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/docker/cli/cli/streams"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestFromAnotherService(t *testing.T) {
	const file = `services:
  web: {build: {dockerfile: Web}, image: node}
  base: {build: ., image: base}
  tools: {build: .}
`
	for dockerfile, want := range map[string]string{
		"FROM base:latest":         "map[base:sha256:a]",
		"ARG B=base\nFROM $B AS x": "map[base:sha256:a]",
		"FROM shop-tools":          "map[shop-tools:sha256:a]",
		"FROM base:1":              "map[]",
		"FROM node":                "map[]",
		"FROM a AS base\nFROM base\nRUN <<E\nfrom shop-tools import x\nE": "map[]",
	} {
		s := newFakeSwarm(t, "a", map[string]string{"compose.yaml": file, "Web": dockerfile})
		s.wantBuilders(t, dockerfile, "a a")
		if got := fmt.Sprint(s.last.Contexts); got != want {
			t.Errorf("%q: got the contexts %s, want %s", dockerfile, got, want)
		}
	}
}

func TestAChangedContextBuilds(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{
		"compose.yaml": "services: {web: {build: {additional_contexts: [lib=./lib, i=docker-image://other.example/i]}}}",
		"lib/f":        "1",
	})
	s.wantBuilders(t, "at first", "a a")
	s.wantBuilders(t, "again", "")

	writeFiles(t, map[string]string{"lib/f": "2"})
	s.wantBuilders(t, "with a changed file", "a a")
	if _, ok := s.last.Logins["other.example"]; !ok {
		t.Errorf("got the logins %v, want that for the context's image", s.last.Logins)
	}
}

func TestRefusedContexts(t *testing.T) {
	for value, want := range map[string]string{
		"service:web": "the builds need each other: web -> web",
		"service:db":  "service db is not built",
		"./none":      "none is not a folder",
	} {
		file := "services: {db: {image: x}, web: {build: {additional_contexts: {a: '" + value + "'}}}}"
		s := newFakeSwarm(t, "a", map[string]string{"compose.yaml": file})
		if builders, printed := s.deploy(t); builders != "" || !strings.Contains(printed, want) {
			t.Errorf("%s: got builds on %q and %s, want %s", value, builders, printed, want)
		}
	}
}

func TestFilesFromWindows(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{
		"compose.yaml":  "services: {web: {build: {secrets: [v, f]}}}\nsecrets: {v: {file: k}, f: {file: k}}",
		"Dockerfile":    "FROM x\nCOPY k app /\nRUN --mount=type=secret,id=v,env=V --mount=type=secret,id=f true",
		".dockerignore": "\xff\xfek\x00\r\x00\n\x00",
		"k":             "pw\r\n",
	})
	s.wantBuilders(t, "at first", "a")

	const want = `1 map["f":"pw\r\n" "v":"pw"]`
	if got := fmt.Sprintf("%d %q", s.last.Files, s.last.Secrets); got != want {
		t.Errorf("got the number of files and the secrets %s, want %s", got, want)
	}
}

func TestABuildSecretFromACommand(t *testing.T) {
	s := newFakeSwarm(t, "a leader", map[string]string{"compose.yaml": `
services: {web: {build: {secrets: [token]}}}
secrets: {token: {x-command: pass show token}}
`})
	stack := loadStack(t)
	for _, command := range stack.SecretCommands() {
		stack.SetSecret(command.Secret, []byte("output"))
	}

	plan, err := Prepare(t.Context(), s, Options{Stack: stack, Secrets: stack.TakeBuildSecrets()})
	if err == nil {
		err = plan.Run(t.Context(), progress.New(streams.NewOut(io.Discard), io.Discard))
	}
	if got := s.last.Secrets["token"]; err != nil || string(got) != "output" || len(stack.Secrets) > 0 {
		t.Errorf("the node got %q and the swarm %+v, %v; want the output for the node alone", got, stack.Secrets, err)
	}
}

func TestFromTheSwarmNamesTheWayOut(t *testing.T) {
	s := newFakeSwarm(t, "a leader", map[string]string{"Dockerfile": "FROM swarm.alt/base:1"})
	s.events = []shoalapi.BuildEvent{{Failure: &shoalapi.BuildFailure{Message: "swarm.alt/base:1: not found", Line: 1}}}

	const want = "shoal --node a pull swarm.alt/base:1"
	if _, printed := s.deploy(t); !strings.Contains(printed, want) {
		t.Errorf("got %s, want %s", printed, want)
	}
}

func TestComposesNameFindsABuild(t *testing.T) {
	s := newFakeSwarm(t, "a", map[string]string{"compose.yaml": `
services:
  a: {image: shop-web}
  b: {image: "shop-web:latest"}
  c: {image: docker.io/library/shop-web}
  other-tag: {image: "shop-web:1"}
  other-name: {image: shop-named}
  named: {build: ., image: app}
  web: {build: .}
`})
	s.wantBuilders(t, "at first", "a")

	got := strings.ReplaceAll(strings.Join(s.images[0].Names, " "), "swarm.alt/shop/", "")
	if want := "named web a b c"; got != want {
		t.Errorf("got the image for %s, want %s", got, want)
	}
}
