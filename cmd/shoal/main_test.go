package main

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/brand"
	"shoal.dev/shoal/compat/transcript"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/monitor/doctor"
	simulation "shoal.dev/shoal/test/sim/swarm"
)

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) != "shoal" { // scripts run this program as the client
		simulation.EnterMountNamespace()
	}
	testscript.Main(m, map[string]func(){"shoal": main})
}

// TestShoal runs the scripts in testdata/shoal against the API of package apitest.
func TestShoal(t *testing.T) { runScripts(t, "testdata/shoal", "shoal") }

// TestBoth runs the scripts in testdata/both with shoal and with the stock docker client.
func TestBoth(t *testing.T) {
	t.Run("shoal", func(t *testing.T) { runScripts(t, "testdata/both", "shoal") })
	t.Run("docker", func(t *testing.T) {
		path, err := exec.LookPath("docker")
		if err != nil {
			t.Skip("there is no docker client on this machine")
		}
		runScripts(t, "testdata/both", path)
	})
}

// runScripts runs each script of a directory on a node of its own, whose tasks are simulated by [runToyNodes].
func runScripts(t *testing.T, dir, client string) {
	t.Helper()
	cmds := transcript.Commands()
	cmds["until"] = cmdUntil
	cmds["record-run"] = func(ts *testscript.TestScript, _ bool, args []string) {
		ts.Check(ts.Value("swarm").(*apitest.Swarm).RecordRun(args[0]))
	}

	testscript.Run(t, testscript.Params{Dir: dir, Cmds: cmds, Setup: func(e *testscript.Env) error {
		sw := apitest.NewSwarm(apitest.Outside)
		e.Values["swarm"] = sw
		e.Defer(runToySwarm(sw.Store, service.Planner{}, address.Planner{}, placement.Planner{}, reap.Planner{}))
		return setupScript(e, client, sw, sw.Control)
	}})
}

// setupScript starts an API server and points the script's environment at it. The node's membership is that of sw,
// and the records are those of ctl.
func setupScript(e *testscript.Env, client string, sw *apitest.Swarm, ctl *control.Control) error {
	config := apitest.Config(apitest.NewEngine(), sw)
	config.Control, config.Jobs, config.Stacks = ctl, ctl, stack.New(ctl)
	config.Volumes = nil // for the message about a missing backend
	config.Doctor = &apitest.Doctor{Report: doctor.Report{Findings: []doctor.Finding{
		{Check: "daemon", Level: doctor.OK, Found: "shoald 0.1.0 runs, in no swarm"},
		{
			Check:  "clock",
			Level:  doctor.Failure,
			Found:  "a minute off",
			Remedy: "timedatectl set-ntp true",
		},
	}}}

	sock, err := serveSocket(e, httpapi.New(config))
	if err != nil {
		return err
	}

	// By default the race detector sleeps for a second at exit, which adds up to a minute.
	e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "CLI="+client, "SOCK="+sock,
		"HOME="+filepath.Join(e.WorkDir, "home"), "DOCKER_HOST=unix://"+sock)
	return os.Mkdir(filepath.Join(e.WorkDir, "home"), 0o700)
}

// serveSocket serves an API until the script ends, and returns the socket's path. The script fails if its traffic
// differs from the routes' descriptions.
func serveSocket(e *testscript.Env, api http.Handler) (string, error) {
	dir, err := os.MkdirTemp("", "shoal")
	if err != nil {
		return "", err
	}

	sock := filepath.Join(dir, "s.sock")
	l, err := net.Listen("unix", sock)
	if err != nil {
		return "", err
	}

	var contract apitest.Contract
	s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: contract.Wrap(api)}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	e.Defer(func() {
		s.Close()
		<-done
		os.RemoveAll(dir)
		if err := contract.Err(); err != nil {
			e.T().Fatal(err)
		}
	})
	return sock, nil
}

// allowedDockerWords matches the legitimate mentions of Docker in help texts.
var allowedDockerWords = regexp.MustCompile(strings.Join([]string{
	`docker\.io`, `docs\.docker\.com`, `com\.docker\.[\w.]+`, `DOCKER_\w+`, // Docker's own identifiers
	`Docker Hub`,              // the registry
	`[Dd]ocker content trust`, // a retired Docker feature
	`Docker image manifest`,   // the format
	`Dockerfile`,
	`Docker API socket`, // run --use-api-socket binds /var/run/docker.sock
	`--as-docker`,
	`--docker\b`, `\b[Dd]ocker endpoint`, // the name of a flag and of a kind of endpoint in a context
	`(?:,|^ {6,}) *--docker`,
	`/var/run/docker\.sock`,
	`a Docker swarm`, // the source of `swarm import`
}, "|"))

var dockerWord = regexp.MustCompile(`(?i)docker`)

// TestHelp checks that no command's help mentions Docker.
func TestHelp(t *testing.T) {
	prepareEnvironment()
	var out bytes.Buffer
	dc, err := command.NewDockerCli(command.WithCombinedStreams(&out))
	if err != nil {
		t.Fatal(err)
	}

	root, _, _ := newRoot(dc)
	n := 0
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		if c.Name() == "takeover" { // it is about the real Docker
			return
		}

		n++
		out.Reset()
		if err := c.Help(); err != nil {
			t.Errorf("%s: %v", c.CommandPath(), err)
		}

		for line := range strings.Lines(out.String()) {
			if dockerWord.MatchString(allowedDockerWords.ReplaceAllString(line, "")) {
				t.Errorf("%s --help says: %s", c.CommandPath(), line)
			}
		}

		for _, child := range c.Commands() {
			visit(child)
		}
	}
	visit(root)
	if n < 150 {
		t.Errorf("only %d commands", n)
	}
}

// TestTexts does the same for texts that the help omits, such as deprecation notices and examples.
func TestTexts(t *testing.T) {
	prepareEnvironment()
	dc, err := command.NewDockerCli(command.WithCombinedStreams(&bytes.Buffer{}))
	if err != nil {
		t.Fatal(err)
	}

	root, _, rewriter := newRoot(dc)
	rewriter().RewriteTree(root)
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		if c.Name() == "takeover" {
			return
		}

		all := []string{c.Use, c.Short, c.Long, c.Example, c.Deprecated,
			c.Annotations["aliases"], c.Annotations["additionalHelp"]}
		all = append(all, strings.Split(c.Flags().FlagUsages(), "\n")...)
		for _, s := range all {
			if dockerWord.MatchString(allowedDockerWords.ReplaceAllString(s, "")) {
				t.Errorf("%s says: %s", c.CommandPath(), s)
			}
		}

		for _, child := range c.Commands() {
			visit(child)
		}
	}
	visit(root)
}

// TestWrapped fails if an upgrade of docker/cli moves a command whose output is rewritten.
func TestWrapped(t *testing.T) {
	dc, err := command.NewDockerCli(command.WithCombinedStreams(&bytes.Buffer{}))
	if err != nil {
		t.Fatal(err)
	}
	root, _, rewriter := newRoot(dc)
	if missing := brand.NewCli(dc, rewriter).Wrap(root); len(missing) > 0 {
		t.Errorf("commands %q no longer exist", missing)
	}
}

func TestText(t *testing.T) {
	dc, err := command.NewDockerCli(command.WithCombinedStreams(&bytes.Buffer{}))
	if err != nil {
		t.Fatal(err)
	}

	_, _, rewriter := newRoot(dc)
	tests := []struct{ in, want string }{
		{"docker image ls, docker image list, docker images", "shoal image ls, shoal image list, shoal images"},
		{control.NotInSwarm, strings.ReplaceAll(control.NotInSwarm, "docker", "shoal")},
		{"Use `docker service ps x` to check", "Use `shoal service ps x` to check"},
		{"docker: no such image\n\nRun 'docker run --help'", "shoal: no such image\n\nRun 'shoal run --help'"},
		{"run docker --debug swarm init", "run shoal --debug swarm init"},
		{"image docker.io/library/docker", "image docker.io/library/docker"},
		{"com.docker.swarm.task docker-compose", "com.docker.swarm.task docker-compose"},
		{"/usr/bin/docker run", "/usr/bin/docker run"},
		{"Docker Hub", "Docker Hub"},
		{
			"Cannot connect to the Docker daemon at unix:///run/shoal.sock. Is the docker daemon running?",
			"Cannot connect to the Shoal daemon at unix:///run/shoal.sock. Is shoald running?",
		},
		// Messages of docker/cli that no script triggers.
		{
			"To login with a different account, run 'docker logout' followed by 'docker login'",
			"To login with a different account, run 'shoal logout' followed by 'shoal login'",
		},
		{"run the `docker swarm unlock`\ncommand and provide", "run the `shoal swarm unlock`\ncommand and provide"},
		{"No images found matching \"ls\": did you mean \"docker image ls\"?\n",
			"No images found matching \"ls\": did you mean \"shoal image ls\"?\n"},
		{
			`this node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm`,
			`this node is not a swarm manager. Use "shoal swarm init" or "shoal swarm join" to connect this node to swarm`,
		},
	}
	for _, tt := range tests {
		if got := rewriter().RewriteError(errors.New(tt.in)).Error(); got != tt.want {
			t.Errorf("%q becomes %q, want %q", tt.in, got, tt.want)
		}
	}

	status := cli.StatusError{StatusCode: 125, Status: "docker: x"}
	renamed := rewriter().RewriteError(status)
	var got cli.StatusError
	if renamed.Error() != "shoal: x" || !errors.As(renamed, &got) || got.StatusCode != 125 {
		t.Errorf("the error becomes %v with code %d", renamed, got.StatusCode)
	}
}

func TestExitCode(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		want int
	}{
		"none":     {nil, 0},
		"an error": {errors.New("exit code test: this line is expected"), 1},
		"a status": {cli.StatusError{StatusCode: 126}, 126},
		"SIGINT":   {signalError{2}, 130},
		"SIGTERM":  {signalError{15}, 143},
		"canceled": {context.Canceled, 1},
	} {
		if got := exitCode(c.err); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
