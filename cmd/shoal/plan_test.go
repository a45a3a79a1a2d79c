package main

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/flags"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

func TestPlanningTwiceLeavesTheProjectUnchanged(t *testing.T) {
	ctl, stop, err := startToySwarm()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()

	api, _ := newToyAPI(ctl)
	server := httptest.NewServer(api)
	defer server.Close()

	var out strings.Builder
	dockerCLI, err := command.NewDockerCli(command.WithOutputStream(&out), command.WithErrorStream(t.Output()))
	if err != nil {
		t.Fatal(err)
	}

	host := &flags.ClientOptions{Hosts: []string{"tcp://" + server.Listener.Addr().String()}, ConfigDir: t.TempDir()}
	if err := dockerCLI.Initialize(host); err != nil {
		t.Fatal(err)
	}

	// The plan gives the secret its value.
	t.Chdir(t.TempDir())
	const file = "name: shop\nsecrets: {key: {x-command: echo one}}\nservices:\n  db: {image: 'db:1', secrets: [key]}\n"
	if err := os.WriteFile("compose.yaml", []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}

	opts := deploy.Defaults(deploy.FromFolder)
	opts.Commands.AllowAll = true
	project, err := deploy.Load(t.Context(), dryrun.NewCli(dockerCLI), opts)
	if err != nil {
		t.Fatal(err)
	}

	var plans []string
	loaded, _ := json.Marshal(project.Stack())
	for range 2 {
		out.Reset()
		if _, err := deploy.Plan(t.Context(), project); err != nil {
			t.Fatal(err)
		}
		plans = append(plans, out.String())
	}

	if got, _ := json.Marshal(project.Stack()); string(got) != string(loaded) {
		t.Errorf("got the stack\n%s\nwant it unchanged:\n%s", got, loaded)
	}
	if !strings.Contains(plans[0], "+ service shop_db") || plans[0] != plans[1] {
		t.Errorf("got the plans\n%s\nand\n%s\nwant the same new service in both", plans[0], plans[1])
	}
}
