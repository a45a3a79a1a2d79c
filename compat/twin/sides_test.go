package twin

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/tools/txtar"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

const (
	shoalNodes = 3
	dockerHost = shoalNodes + 1

	image     = lab.Registry + "/twin"
	imageUser = 1234

	commandTimeout = 5 * time.Minute
)

// twinLab is a lab, with a place for the projects that Shoal's nodes must not see.
type twinLab struct {
	*lab.Lab
	laptop *lab.Laptop
}

// startLab returns a lab with a swarm of Shoal, a swarm of one dockerd, and the cases' images.
func startLab(t *testing.T) *twinLab {
	need.Root(t)
	root, err := lab.FindRoot()
	check(t, err)
	l, err := lab.Open(root)
	check(t, err)
	if err := l.CheckBuilt(); err != nil {
		need.Missing(t, "%v", err)
	}
	if _, err := l.DockerVersion(t.Context()); err != nil {
		need.Missing(t, "%v", err)
	}
	if _, err := os.Stat(filepath.Join(root, "bin", "clients", "compose")); err != nil {
		need.Missing(t, "%v (make clients builds it)", err)
	}

	// Debian's dockerd leaves its init to another package.
	programs := t.TempDir()
	check(t, os.Symlink(filepath.Join(root, "bin", "shoal-init"), filepath.Join(programs, "docker-init")))
	check(t, os.Setenv("PATH", programs+":"+os.Getenv("PATH"))) // t.Setenv forbids parallel cases

	laptop, err := lab.OpenLaptop(t.TempDir())
	check(t, err)
	t.Cleanup(func() { check(t, laptop.Close()) })

	t.Cleanup(func() { check(t, l.Down(context.Background())) })
	check(t, l.Up(t.Context(), lab.Options{Nodes: dockerHost}))
	check(t, l.StopDaemon(t.Context(), dockerHost))
	check(t, l.StartDocker(t.Context(), dockerHost))

	ctx := t.Context()
	must := func(out string, err error) string {
		t.Helper()
		check(t, err)
		return out
	}
	must(l.Shoal(ctx, 1, "swarm", "init", "--advertise-addr", l.Host(1).Addr))
	must(l.Shoal(ctx, 1, "swarm", "update", "--allow-privileged"))
	token := must(l.Shoal(ctx, 1, "swarm", "join-token", "-q", "worker"))
	for n := 2; n <= shoalNodes; n++ {
		must(l.Shoal(ctx, n, "swarm", "join", "--token", token, l.Host(1).Addr))
	}
	must(l.Docker(ctx, dockerHost, "swarm", "init", "--advertise-addr", l.Host(dockerHost).Addr))

	source := filepath.Join(root, "compat", "twin", "testdata", "image")
	for _, target := range []string{"plain", "store"} {
		must(l.Docker(ctx, dockerHost, "build", "--target", target, "--tag", image+":"+target, source))
		must(l.Docker(ctx, dockerHost, "push", image+":"+target))
	}
	return &twinLab{Lab: l, laptop: laptop}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// side is one of the two copies of a project, with the commands that a user of that side types.
type side struct {
	name, dir string
	env       []string
	laptop    *lab.Laptop // where dir is, or nil if the hosts see dir
	// up and down are scripts of a shell. enter is one that runs the command $2 in a container of the service $1.
	up, down, enter string
}

// newSides returns the copies of a project for `docker compose` or, with asStack, for `docker stack deploy`.
func newSides(t *testing.T, l *twinLab, p *project, asStack bool) (docker, shoal *side) {
	docker = newSide(t, l, p, "Docker", l.Host(dockerHost).DockerSocket(), nil)
	docker.env = append(docker.env, "COMPOSE=compose")
	docker.up, docker.down = "compose up --detach --build", "compose down"
	docker.enter = "compose exec -T $1 $2"

	laptop := l.laptop
	if asStack {
		laptop = nil // `docker stack deploy` uploads nothing
	}

	shoal = newSide(t, l, p, "Shoal", l.Host(1).Socket, laptop)
	shoal.env = append(shoal.env, "COMPOSE=shoal compose")
	shoal.up, shoal.down = "shoal deploy", "shoal compose down --yes"
	shoal.enter = "shoal " + docker.enter
	if !asStack {
		return docker, shoal
	}

	stack := p.name + "-stack"
	for _, s := range []*side{docker, shoal} {
		s.up = "docker stack deploy --detach=false --compose-file compose.yaml " + stack
		s.down = "docker stack rm " + stack // with --detach=false, the client can miscount ended tasks and never return
	}
	shoal.down = "docker stack rm --detach=false " + stack // Shoal does not show it those
	docker.enter = "docker exec $(docker ps --quiet --filter name=^" + stack + "_$1.1) $2"
	shoal.enter = "docker exec " + stack + "_$1.1 $2"
	return docker, shoal
}

// newSide writes a checkout of the project that belongs to the images' user, as a developer's does.
func newSide(t *testing.T, l *twinLab, p *project, name, socket string, laptop *lab.Laptop) *side {
	home, bin := t.TempDir(), filepath.Join(l.Root, "bin")
	s := &side{name: name, dir: filepath.Join(home, p.name), env: []string{
		"PATH=" + bin + ":" + filepath.Join(bin, "clients") + ":" + os.Getenv("PATH"),
		"HOME=" + home,
		"MACHINE=" + home,
		"IMAGE=" + image,
		"REV=1",
		"DOCKER_HOST=unix://" + socket,
		"DOCKER_BUILDKIT=0", // the default of this dockerd
	}}

	folder := s.dir
	if laptop != nil {
		s.laptop, s.dir = laptop, filepath.Join(laptop.Dir, p.name)
		folder = laptop.Reach(s.dir)
	}

	files, err := txtar.FS(p.archive)
	check(t, err)
	check(t, os.CopyFS(folder, files))
	_, err = s.run(t.Context(), "git init --quiet && git add . && git config --global safe.directory '*'")
	check(t, err)
	check(t, filepath.WalkDir(folder, func(path string, _ fs.DirEntry, _ error) error {
		return os.Chown(path, imageUser, imageUser)
	}))
	return s
}

// run runs a script in the project's folder, and returns its standard output.
func (s *side) run(ctx context.Context, script string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "sh", slices.Concat([]string{"-c", script, "sh"}, args)...)
	cmd.Dir, cmd.WaitDelay = s.dir, time.Second
	if s.laptop != nil {
		cmd = s.laptop.Command(ctx, s.dir, cmd.Args...)
	}

	var messages bytes.Buffer
	cmd.Env, cmd.Stderr = s.env, &messages
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %s %s: %w\n%s%s", s.name, script, args, err, out, &messages)
	}
	return string(out), nil
}

// remove takes the project down, and waits for the end of its networks.
func (s *side) remove(ctx context.Context) error {
	if _, err := s.run(ctx, s.down); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return lab.WaitPatiently(ctx, "the networks are gone", func(ctx context.Context) error {
		_, err := s.run(ctx, "! docker network ls --format '{{.Name}}' | grep ^$1", filepath.Base(s.dir))
		return err
	})
}

// facts holds the output of probes, by "SERVICE NAME".
type facts map[string]string

// add adds the lines that a service's probe has printed.
func (f facts) add(service, output string) {
	for line := range strings.Lines(output) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		f[service+" "+name] = value
	}
}

func (s *side) probe(ctx context.Context, services []string) (facts, error) {
	var group errgroup.Group
	outputs := make([]string, len(services))
	for i, service := range services {
		group.Go(func() (err error) {
			outputs[i], err = s.run(ctx, s.enter, service, "probe")
			return err
		})
	}
	err := group.Wait()

	all := facts{}
	for i, out := range outputs {
		all.add(services[i], out)
	}
	return all, err
}
