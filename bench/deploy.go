package bench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/lab"
)

// The application of the deploy measurements: a few files on a large base image.
const (
	baseLayers    = 5
	baseLayerSize = 20_000_000
	appBase       = lab.Registry + "/bench/base:1"
	appReplicas   = 3
	appService    = "app_web"
)

// pushLargeImage pushes the hello image with 100 MB of incompressible layers, which the seed determines.
func pushLargeImage(ctx context.Context, image string, seed int64) error {
	from, err := name.ParseReference(lab.Registry+"/"+helloImage, name.Insecure)
	if err != nil {
		return err
	}

	img, err := remote.Image(from, registryOptions(ctx)...)
	if err != nil {
		return err
	}

	manifest, err := img.Manifest()
	if err != nil {
		return err
	}

	source := random.WithSource(rand.NewSource(seed))
	for range baseLayers {
		layer, err := random.Layer(baseLayerSize, manifest.Layers[0].MediaType, source)
		if err != nil {
			return err
		}

		img, err = mutate.AppendLayers(img, layer)
		if err != nil {
			return err
		}
	}

	return pushImage(ctx, image, img)
}

// pushImage pushes an image to the lab's registry.
func pushImage(ctx context.Context, reference string, img v1.Image) error {
	to, err := name.ParseReference(reference, name.Insecure)
	if err != nil {
		return err
	}
	return remote.Write(to, img, registryOptions(ctx)...)
}

func registryOptions(ctx context.Context) []remote.Option {
	transport := lab.HTTPClient(lab.RegistryNamespace, time.Minute).Transport
	return []remote.Option{remote.WithContext(ctx), remote.WithTransport(transport)}
}

// prepareDeploy writes the application's folder and deploys it once, so that every node has the base image.
func prepareDeploy(ctx context.Context, tb *testbed, _ *Report) error {
	if err := pushLargeImage(ctx, appBase, 1); err != nil {
		return err
	}

	source := "build: ."
	tb.needsRegistry = !tb.buildsInSwarm(ctx)
	if tb.needsRegistry {
		source = "image: " + tb.appImage()
	}

	files := map[string]string{
		"Dockerfile":   "FROM " + appBase + "\nCOPY . /app\n",
		"compose.yaml": fmt.Sprintf("services:\n  web:\n    %s\n    deploy: {replicas: %d}\n", source, appReplicas),
		"version.txt":  "first",
	}
	for file, text := range files {
		if err := tb.writeAppFile(file, text); err != nil {
			return err
		}
	}

	if err := tb.deployApp(ctx); err != nil {
		return err
	}

	return tb.waitRunning(ctx, 1, appService, appReplicas, nil)
}

// measureChange measures the time from the first command after a file has changed until all new tasks run. It then
// measures the same commands without a change.
func measureChange(ctx context.Context, tb *testbed, r *Report, run int) error {
	old, err := tb.listRunning(ctx, appService)
	if err != nil {
		return err
	}
	if err := tb.writeAppFile("version.txt", strconv.Itoa(run)); err != nil {
		return err
	}

	// Docker's last command returns before its tasks run, and Shoal's after their monitor period.
	var first, rest cost
	group, measuring := errgroup.WithContext(ctx)
	group.Go(func() error { return tb.deployApp(ctx) })
	group.Go(func() (err error) {
		first, err = tb.measureCost(func() error { return tb.waitNewTasks(measuring, appService, old, 1) })
		if err != nil {
			return err
		}

		rest, err = tb.measureCost(func() error { return tb.waitNewTasks(measuring, appService, old, appReplicas) })
		return err
	})
	if err := group.Wait(); err != nil {
		return err
	}

	changed := first.plus(rest)
	r.record("one changed file, until the first new task runs", "s", first.wall.Seconds())
	r.record(fmt.Sprintf("one changed file, until %d new tasks run", appReplicas), "s", changed.wall.Seconds())
	r.recordCPU("deploy of a changed file", changed, 1)
	if err := tb.waitUpdated(ctx, appService); err != nil {
		return err
	}

	begin := time.Now()
	if err := tb.deployApp(ctx); err != nil {
		return err
	}

	r.record("deploy without a change", "s", time.Since(begin).Seconds())
	return nil
}

// buildsInSwarm reports whether the side has `shoal deploy`. The others need a registry for what they build.
func (tb *testbed) buildsInSwarm(ctx context.Context) bool {
	help, _ := exec.CommandContext(ctx, tb.ownClient(), "deploy", "--help").Output() // Docker has no such program
	return bytes.Contains(help, []byte("shoal deploy"))
}

// ownClient returns the path of the client that comes with the side's daemon.
func (tb *testbed) ownClient() string {
	return filepath.Join(filepath.Dir(cmp.Or(tb.side.Daemon, filepath.Join(tb.lab.Root, "bin", "shoald"))), "shoal")
}

func (tb *testbed) appImage() string {
	return fmt.Sprintf("%s/bench/app%d:latest", lab.Registry, tb.base)
}

func (tb *testbed) appDir() string {
	return filepath.Join(tb.lab.Dir(), fmt.Sprintf("bench%d", tb.base), "app")
}

func (tb *testbed) writeAppFile(file, text string) error {
	path := filepath.Join(tb.appDir(), file)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0o644)
}

// deployApp runs what a user of the side types to deploy the application's folder.
func (tb *testbed) deployApp(ctx context.Context) error {
	commands := [][]string{{tb.ownClient(), "deploy"}}
	if tb.needsRegistry {
		docker := tb.lab.DockerProgram()
		commands = [][]string{
			{docker, "build", "--tag", tb.appImage(), "."},
			{docker, "push", tb.appImage()},
			{docker, "stack", "deploy", "--detach", "--compose-file", "compose.yaml", "app"},
		}
	}

	for _, args := range commands {
		if err := tb.runInApp(ctx, args...); err != nil {
			return err
		}
	}

	return nil
}

// runInApp runs a client of the first host in the application's folder.
func (tb *testbed) runInApp(ctx context.Context, args ...string) error {
	_, err := tb.outputInApp(exec.CommandContext(ctx, args[0], args[1:]...))
	return err
}

// outputInApp is like runInApp, and returns what the client printed.
func (tb *testbed) outputInApp(cmd *exec.Cmd) (string, error) {
	config := filepath.Dir(tb.appDir())
	if err := tb.lab.LinkDockerPlugins(config); err != nil {
		return "", err
	}

	cmd.Dir = tb.appDir()
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+tb.host(1).Socket, "DOCKER_CONFIG="+config)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, out)
	}

	return string(out), nil
}

// listRunning returns the IDs of a service's running tasks.
func (tb *testbed) listRunning(ctx context.Context, service string) ([]string, error) {
	res, err := tb.clients[0].TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", service)})
	var ids []string
	for _, t := range res.Items {
		if t.Status.State == swarm.TaskStateRunning {
			ids = append(ids, t.ID)
		}
	}

	return ids, err
}

// waitNewTasks waits until count tasks of a service run that are not among the old ones.
func (tb *testbed) waitNewTasks(ctx context.Context, service string, old []string, count int) error {
	return poll(ctx, 2*pollInterval(len(old)), func() error {
		ids, err := tb.listRunning(ctx, service)
		ids = slices.DeleteFunc(ids, func(id string) bool { return slices.Contains(old, id) })
		if err == nil && len(ids) < count {
			err = fmt.Errorf("%d of %d new tasks run", len(ids), count)
		}

		return err
	})
}

// waitUpdated waits until a service's update is complete.
func (tb *testbed) waitUpdated(ctx context.Context, service string) error {
	return poll(ctx, 100*time.Millisecond, func() error {
		s, err := tb.clients[0].ServiceInspect(ctx, service, client.ServiceInspectOptions{})
		if st := s.Service.UpdateStatus; err == nil && (st == nil || st.State != swarm.UpdateStateCompleted) {
			err = fmt.Errorf("the update is %+v", st)
		}

		return err
	})
}

// measureFanOut measures a global service of an image that no node has: the time until it runs everywhere, and what
// the registry has sent by then.
func measureFanOut(ctx context.Context, tb *testbed, r *Report, run int) error {
	image := fmt.Sprintf("%s/bench/fan:%d", lab.Registry, run)
	if err := pushLargeImage(ctx, image, int64(run)); err != nil {
		return err
	}

	before, err := readRegistrySent()
	if err != nil {
		return err
	}

	spec := replicatedSpec(fmt.Sprintf("fan-%d", run), 0)
	spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
	spec.TaskTemplate.ContainerSpec.Image = image
	nodes := len(tb.clients)
	spent, err := tb.measureCost(func() error {
		_, err := tb.clients[0].ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec, QueryRegistry: true})
		if err != nil {
			return err
		}

		return tb.waitRunning(ctx, 1, spec.Name, nodes, nil)
	})
	if err != nil {
		return err
	}

	after, err := readRegistrySent()
	if err != nil {
		return err
	}

	label := fmt.Sprintf("new image of 100 MB on %d nodes", nodes)
	r.record(label+", until it runs", "s", spent.wall.Seconds())
	r.record(label+", sent by the registry", "images", (after-before)/(baseLayers*baseLayerSize))
	return nil
}

// readRegistrySent returns how many bytes the registry's namespace has sent to the hosts.
func readRegistrySent() (float64, error) {
	var table []byte
	err := lab.Within("/run/netns/"+lab.RegistryNamespace, func() (err error) {
		table, err = os.ReadFile("/proc/thread-self/net/dev")
		return err
	})
	if err != nil {
		return 0, err
	}

	for line := range strings.Lines(string(table)) {
		device, counters, _ := strings.Cut(line, ":")
		if f := strings.Fields(counters); strings.TrimSpace(device) == "eth0" && len(f) > 8 {
			return strconv.ParseFloat(f[8], 64) // eight columns count what was received
		}
	}

	return 0, errors.New("the registry's namespace has no eth0")
}
