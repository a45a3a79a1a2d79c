package build

import (
	"io"
	"strings"
	"testing"

	"github.com/docker/cli/cli/streams"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestFromAnotherServiceIsRefused(t *testing.T) {
	const file = `services:
  web: {build: {dockerfile: Web}, image: node}
  base: {build: ., image: base}
  tools: {build: .}
`
	for dockerfile, want := range map[string]string{
		"FROM base:latest": "compose.yaml:2: error: service web: " +
			"FROM base:latest names the image of service base",
		"ARG B=base\nFROM $B AS x": "FROM base names the image of service base",
		"FROM shop-tools":          "FROM shop-tools names the image of service tools",
		"FROM base:1":              "<nil>",
		"FROM node":                "<nil>",
		"FROM a AS base\nFROM base\nRUN <<E\nfrom shop-tools import x\nE": "<nil>",
	} {
		s := newFakeSwarm(t, "a leader", map[string]string{"compose.yaml": file, "Web": dockerfile})
		if builders, printed := s.deploy(t); !strings.Contains(printed, want) || (builders != "") != (want == "<nil>") {
			t.Errorf("%q: got builds on %q and %s, want %s", dockerfile, builders, printed, want)
		}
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
