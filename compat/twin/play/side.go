package play

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
	"shoal.dev/shoal/lab"
)

const commandTimeout = 3 * time.Minute

// side is a lab with one engine, and a user who works with it.
type side struct {
	// keptName is the stack's name that Shoal has advised for the first project, after a rename of its folder.
	keptName string
	lab      *lab.Lab
	isDocker bool
	hosts    int
	apis     map[int]*client.Client // by host
	witness  *witness
	log      io.Writer

	// home has the user's projects. Under Shoal it is on the laptop, which the nodes cannot see.
	home   string
	laptop *lab.Laptop
	env    []string

	state *history.State
	// last is what the step before has left, and events has what the current step's own action has seen.
	last   observation
	events judge.Facts
	// seen has the processes after all steps so far.
	seen []process
}

// open makes the lab for a history, whose end is in final. The lab's own namespaces remove it when the process ends.
func (s *side) open(ctx context.Context, final *history.State) (err error) {
	s.state, s.hosts = history.NewState(), final.Nodes
	if s.isDocker && !final.IsSwarm {
		s.hosts = 1
	}

	if !s.isDocker {
		s.laptop, err = lab.OpenLaptop(s.home)
		if err != nil {
			return err
		}
	}
	if err := s.bootHosts(ctx); err != nil {
		return err
	}
	if err := s.prepareUser(); err != nil {
		return err
	}

	if !s.isDocker || final.IsSwarm {
		if err := s.createSwarm(ctx, final.IsSwarm); err != nil {
			return err
		}
	}

	s.apis = map[int]*client.Client{}
	for n := 1; n <= s.hosts; n++ {
		s.apis[n], err = client.New(client.WithHost(s.findEndpoint(n)))
		if err != nil {
			return err
		}
	}

	s.witness, err = startWitness()
	if err != nil {
		return err
	}
	return pushImages(ctx, 1)
}

func (s *side) bootHosts(ctx context.Context) error {
	options := lab.Options{Nodes: s.hosts, Daemons: map[int]string{}, Variants: map[int]lab.Variant{}}
	for n := 1; n <= s.hosts; n++ {
		options.Variants[n] = lab.OwnFolders
		if s.isDocker {
			options.Daemons[n] = s.lab.Dockerd()
		}
	}
	return s.lab.Up(ctx, options)
}

// prepareUser gives the user Docker's client with its plugins, Shoal's client, and a name for Git.
func (s *side) prepareUser() error {
	dockerRoot := filepath.Dir(filepath.Dir(s.lab.DockerProgram()))
	config := filepath.Join(s.lab.Dir(), "client")
	plugins := filepath.Join(config, "cli-plugins")
	if err := os.MkdirAll(plugins, 0o755); err != nil {
		return err
	}

	for _, plugin := range []string{
		filepath.Join(s.lab.Root, composeProgram),
		filepath.Join(dockerRoot, "libexec", "docker", "cli-plugins", "docker-buildx"),
	} {
		if err := os.Symlink(plugin, filepath.Join(plugins, filepath.Base(plugin))); err != nil {
			return err
		}
	}

	// Shoal's side needs none of Docker's packages, so it has the client that the repository builds.
	clients := filepath.Join(s.lab.Root, "bin", "clients")
	if s.isDocker {
		clients = filepath.Join(dockerRoot, "bin")
	}

	s.env = []string{
		"PATH=" + strings.Join([]string{filepath.Join(s.lab.Root, "bin"), clients, os.Getenv("PATH")}, ":"),
		"HOME=" + s.home,
		"DOCKER_CONFIG=" + config,
		"DOCKER_HOST=" + s.findEndpoint(1),
		"IMAGE=" + image,
		"HOST_FOLDERS=" + s.lab.Folders(),
		"GIT_AUTHOR_NAME=User", "GIT_AUTHOR_EMAIL=user@example.com",
		"GIT_COMMITTER_NAME=User", "GIT_COMMITTER_EMAIL=user@example.com",
	}
	return nil
}

// createSwarm joins the hosts. In the mode swarm all are managers, so that a quorum can be lost.
func (s *side) createSwarm(ctx context.Context, asManagers bool) error {
	role, first := "worker", s.lab.Host(1).Addr
	if asManagers {
		role = "manager"
	}

	token := "$(docker swarm join-token --quiet " + role + ")"
	script := "docker swarm init --advertise-addr " + first
	for n := 2; n <= s.hosts; n++ {
		script += fmt.Sprintf(" && %s swarm join --token %s %s", s.dockerOn(n), token, first)
	}
	return s.mustRun(ctx, "", script)
}

// findEndpoint returns the address of a host's Engine API.
func (s *side) findEndpoint(n int) string {
	socket := s.lab.Host(n).Socket
	if target, err := os.Readlink(socket); err == nil {
		socket = target // the link's own path is too long for a socket
	}
	return "unix://" + socket
}

// dockerOn returns Docker's client as a user on a host calls it.
func (s *side) dockerOn(n int) string { return "DOCKER_HOST=" + s.findEndpoint(n) + " docker" }

func (s *side) listLiveHosts() (live []lab.Host) {
	for n := 1; n <= s.hosts; n++ {
		if !slices.Contains(s.state.Lost, n) {
			live = append(live, s.lab.Host(n))
		}
	}
	return live
}

// reach returns the path by which the test opens a file below the user's home.
func (s *side) reach(elements ...string) string {
	file := filepath.Join(s.home, filepath.Join(elements...))
	if s.laptop != nil {
		return s.laptop.Reach(file)
	}
	return file
}

// result is the end of a command.
type result struct {
	output    string
	hasFailed bool
}

// run runs a script of the user's in a folder below his home. An exit code other than 0 is no error.
func (s *side) run(ctx context.Context, folder, script string) (result, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()

	dir := filepath.Join(s.home, folder)
	cmd := exec.CommandContext(ctx, "unshare", "--net", "sh", "-c", script) // no client may reach the machine's network
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	if s.laptop != nil {
		cmd = s.laptop.Command(ctx, dir, cmd.Args...)
	}

	cmd.Env = s.env
	output, err := cmd.CombinedOutput()
	fmt.Fprintf(s.log, "$ %s\n%s", script, output)

	var exit *exec.ExitError
	if ctx.Err() == nil && errors.As(err, &exit) {
		fmt.Fprintln(s.log, "exit code", exit.ExitCode())
		return result{output: string(output), hasFailed: true}, nil
	}
	if err != nil {
		return result{}, fmt.Errorf("%s: %w", script, errors.Join(ctx.Err(), err))
	}
	return result{output: string(output)}, nil
}

// mustRun is run for a script whose failure would say nothing about the engine.
func (s *side) mustRun(ctx context.Context, folder, script string) error {
	r, err := s.run(ctx, folder, script)
	if r.hasFailed {
		return fmt.Errorf("%s: %s", script, r.output)
	}
	return err
}

func (s *side) close() {
	if s.witness != nil {
		_ = s.witness.close() // nothing depends on it any more
	}
	if s.laptop != nil {
		_ = s.laptop.Close()
	}
}
