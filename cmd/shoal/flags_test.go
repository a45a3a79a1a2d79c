package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/commands"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// flagEffects holds everything a service's flags can affect: the records and the container of the newest task.
type flagEffects struct {
	Container *container.InspectResponse
	Files     []string // target paths of secrets and configs
	Service   *cluster.Service
	Task      *cluster.Task
	Tasks     int // number of tasks that should be running
	Auth      map[string]string
}

// TestServiceFlags checks, with both clients, the effect of every flag of `service create` and `service update`. The
// tables are compared with docker/cli's flags, so a new flag fails the test until it has a row.
func TestServiceFlags(t *testing.T) {
	t.Run("tables", func(t *testing.T) {
		var create, update []string
		for _, rows := range createFlags {
			for _, r := range rows {
				create = append(create, r.args)
			}
		}

		for args := range createRefusals {
			create = append(create, args)
		}

		for _, rows := range updateFlags {
			for _, r := range rows {
				update = append(update, r.args)
			}
		}

		for args := range updateRefusals {
			update = append(update, args)
		}

		dc, err := command.NewDockerCli(command.WithCombinedStreams(io.Discard))
		if err != nil {
			t.Fatal(err)
		}

		root := &cobra.Command{}
		commands.AddCommands(root, dc)
		for name, args := range map[string][]string{"create": create, "update": update} {
			c, _, err := root.Find([]string{"service", name})
			if err != nil {
				t.Fatal(err)
			}

			have := map[string]bool{}
			for _, a := range strings.FieldsFunc(strings.Join(args, " "), func(r rune) bool { return r == ' ' || r == '=' }) {
				have[a] = true
			}

			c.Flags().VisitAll(func(f *pflag.Flag) {
				if !have["--"+f.Name] && f.Name != "help" {
					t.Errorf("service %s --%s has no row", name, f.Name)
				}
			})
		}
	})

	t.Run("shoal", func(t *testing.T) { newFlagTest(t, "shoal").run() })
	t.Run("docker", func(t *testing.T) {
		path, err := exec.LookPath("docker")
		if err != nil {
			t.Skip("there is no docker client on this machine")
		}

		newFlagTest(t, path).run()
	})
}

// flagTest runs one client binary against one swarm.
type flagTest struct {
	*testing.T
	*agentSwarm
	client, work, sock string
	help               map[string]string // --help output by subcommand
}

// networksWithHost adds the swarm-scoped "host" network to the fake networks.
type networksWithHost struct{ hostNetworks }

type hostNetworks = apitest.Networks

func (n networksWithHost) Network(ctx context.Context, ref, scope string, verbose bool) (*network.Inspect, error) {
	if ref != cluster.HostNetwork {
		return n.hostNetworks.Network(ctx, ref, scope, verbose)
	}
	i := &network.Inspect{}
	i.ID, i.Name, i.Driver, i.Scope = ref, ref, "host", "swarm"
	return i, nil
}

// serveAPI serves the swarm's API and returns the socket's path. t.TempDir would be too long for a socket.
func (as *agentSwarm) serveAPI(t *testing.T) string {
	dir, err := os.MkdirTemp("", "shoal")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { os.RemoveAll(dir) })
	sock := filepath.Join(dir, "s.sock")
	l, err := net.Listen("unix", sock)
	if err != nil {
		t.Fatal(err)
	}

	eng, sw := apitest.NewEngine(), apitest.NewSwarm(apitest.Outside)
	s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: httpapi.New(httpapi.Config{
		Containers: eng,
		Images:     eng,
		Events:     eng,
		Usage:      eng,
		Host:       apitest.Host{},
		Swarm:      sw,
		Control:    as.control,
		Networks:   networksWithHost{hostNetworks{Engine: eng}},
		Version:    "0.1.0",
	})}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Close()
		<-done
	})
	return sock
}

func newFlagTest(t *testing.T, client string) *flagTest {
	as := newAgentSwarm(t)
	t.Cleanup(as.stop)
	f := &flagTest{
		T:          t,
		agentSwarm: as,
		client:     client,
		work:       t.TempDir(),
		sock:       as.serveAPI(t),
		help:       map[string]string{},
	}
	for name, text := range map[string]string{"env": "B=file\n", "config.json": `{"auths": {"https://index.docker.io/v1/": {"auth": "YWRhOmxvdmVsYWNl"}}}`} {
		if err := os.WriteFile(filepath.Join(f.work, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for _, name := range []string{"create", "update"} {
		f.help[name], _ = f.runClient("", "service", name, "--help")
	}

	f.mustRunClient("", "swarm", "init")
	for _, n := range []string{"1", "2"} {
		f.mustRunClient("bytes", "secret", "create", "s"+n, "-")
		f.mustRunClient("bytes", "config", "create", "c"+n, "-")
	}

	return f
}

// runClient runs the client and returns its combined output.
func (f *flagTest) runClient(stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(f.Context(), time.Minute)
	defer cancel()

	c := exec.CommandContext(ctx, f.client, args...)
	c.Env = append(os.Environ(), "DOCKER_HOST=unix://"+f.sock, "DOCKER_CONFIG="+f.work, "GORACE=atexit_sleep_ms=0")
	c.Stdin = strings.NewReader(stdin)
	out, err := c.CombinedOutput()
	return string(out), err
}

func (f *flagTest) mustRunClient(stdin string, args ...string) {
	f.Helper()
	if out, err := f.runClient(stdin, args...); err != nil {
		f.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// supportedRows drops the rows with flags the client lacks. The stock client may be older than our docker/cli.
func (f *flagTest) supportedRows(subcommand string, rows []flagRow) []flagRow {
	return slices.DeleteFunc(slices.Clone(rows), func(r flagRow) bool { return !f.supportsFlags(subcommand, r.args) })
}

func (f *flagTest) supportsFlags(subcommand, args string) bool {
	return !slices.ContainsFunc(strings.Fields(args), func(a string) bool {
		name, _, _ := strings.Cut(a, "=")
		return strings.HasPrefix(a, "--") && !strings.Contains(f.help[subcommand], " "+name+" ") &&
			!strings.Contains(f.help[subcommand], " "+name+"\n")
	})
}

func (f *flagTest) commandArgs(subcommand string, rows []flagRow) []string {
	args := []string{"service", subcommand}
	for _, r := range rows {
		args = append(args, strings.Fields(strings.ReplaceAll(r.args, "$WORK", f.work))...)
	}
	return args
}

func (f *flagTest) run() {
	for name, rows := range createFlags {
		rows = f.supportedRows("create", rows)
		f.mustRunClient("", append(f.commandArgs("create", rows), "hello:1", "one")...)
		f.waitForEffects(name, "create", rows)
	}

	for i, rows := range updateFlags {
		rows = f.supportedRows("update", rows)
		f.mustRunClient("", append(f.commandArgs("update", rows), "all")...)
		f.waitForEffects("all", fmt.Sprint("update ", i+1), rows)
	}

	refused := func(subcommand string, refusals map[string]string, last ...string) {
		for args, want := range refusals {
			if !f.supportsFlags(subcommand, args) {
				continue
			}

			out, err := f.runClient("",
				slices.Concat([]string{"service", subcommand, "--detach"}, strings.Fields(args), last)...)
			if err == nil || !strings.Contains(out, want) {
				f.Errorf("service %s %s: %v, %s", subcommand, args, err, out)
			}
		}
	}

	refused("create", createRefusals, "--name", "refused", "--no-resolve-image", "hello:1")
	refused("update", updateRefusals, "job")
	if _, ok := f.store.Snapshot().ServiceByName("refused"); ok {
		f.Error("a service was made of what was refused")
	}
}

// waitForEffects waits until the service shows the expected effect of every row.
func (f *flagTest) waitForEffects(service, what string, rows []flagRow) {
	f.Helper()
	deadline := time.Now().Add(time.Minute)
	for {
		var wrong []string
		effects := f.observe(service)
		for _, r := range rows {
			if r.template == "" {
				continue
			}

			if got := effects.render(r.template); got != r.want {
				wrong = append(wrong, fmt.Sprintf("service %s: %s: %s is %s, want %s",
					what, r.args, r.template, got, r.want))
			}
		}

		if len(wrong) == 0 {
			return
		}

		if time.Now().After(deadline) {
			f.Fatal(strings.Join(wrong, "\n"))
		}

		<-time.After(20 * time.Millisecond)
	}
}

// observe returns the service's current state, preferring the newest task that has a container.
func (f *flagTest) observe(service string) *flagEffects {
	snap := f.store.Snapshot()
	effects := &flagEffects{
		Container: &container.InspectResponse{
			Config:     &container.Config{},
			HostConfig: &container.HostConfig{},
		},
		Task: &cluster.Task{},
	}
	effects.Service, _ = snap.ServiceByName(service)
	if effects.Service == nil {
		f.Fatalf("there is no service %s", service)
	}

	found := false
	for t := range snap.TasksByService(effects.Service.ID) {
		if !t.WantsToRun() {
			continue
		}

		effects.Tasks++
		hasContainer := !cluster.StateBefore(t.Status.State, swarm.TaskStateReady)
		if t.MatchesService(effects.Service) && (hasContainer || !found) &&
			(hasContainer != found || t.CreatedAt.After(effects.Task.CreatedAt)) {
			effects.Task, found = t, hasContainer
		}
	}

	if auth, ok := store.Get[*cluster.Credentials](snap, effects.Service.ID); ok {
		effects.Auth = auth.Auth
	}

	eng := f.engines[effects.Task.NodeID]
	if eng == nil || !found {
		return effects
	}

	if c, err := eng.Inspect(f.Context(), effects.Task.Name()+"."+effects.Task.ID); err == nil {
		effects.Container = c
		for _, file := range eng.Files(c.ID) {
			effects.Files = append(effects.Files, file.Target)
		}
	}

	return effects
}

// render executes a template on e. If that fails, it returns the error's text.
func (e *flagEffects) render(text string) string {
	t, err := template.New("").Funcs(template.FuncMap{
		"has": func(list []string, s string) bool { return slices.Contains(list, s) },
		"json": func(v any) (string, error) {
			b, err := json.Marshal(v)
			return string(b), err
		},
	}).Parse(text)
	if err != nil {
		return err.Error()
	}

	var b bytes.Buffer
	if err := t.Execute(&b, e); err != nil {
		return err.Error()
	}

	return b.String()
}
