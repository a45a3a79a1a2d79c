package bench

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/lab"
)

// workload is the size of what the everyday commands work on, as a multiple of the usual size.
type workload int

// The usual size.
const (
	usualServices     = 10 // in the stack, with one task each; also the number of images' tags and of volumes
	usualInProject    = 5  // services of the Compose project
	usualLogLines     = 10_000
	usualFiles        = 100 // in the folder that is copied and built
	usualFileBytes    = 50_000
	usualLayerBytes   = 2_000_000
	pulledLayers      = 5
	pulledImage       = lab.Registry + "/bench/pulled:1"
	loggingContainer  = "logger"
	quickCommandTimes = 9
	slowCommandTimes  = 3
)

// withoutWatch turns off the five seconds for which Shoal watches a new task. Compose does not watch it.
const withoutWatch = "{update_config: {monitor: 1ms}}"

func (w workload) times(usual int) int { return int(w) * usual }

// everydayCommand is a command line without its program, which both sides' clients accept.
type everydayCommand struct {
	line string
	// dockerLine is Docker's nearest command, if it lacks this one.
	dockerLine string
	// want is a part of the output, so that a command which did nothing is not timed.
	want string
	// times is how often the command is repeated in a run. The run's value is the median.
	times int
	// reset runs before each repetition, and is not timed.
	reset func(context.Context, *testbed) error
}

// listCommands returns the commands in the order in which they run. The Compose project exists from "up" to "down".
func (w workload) listCommands() []everydayCommand {
	quick := func(line, want string) everydayCommand {
		return everydayCommand{line: line, want: want, times: quickCommandTimes}
	}
	slow := func(line, want string, reset func(context.Context, *testbed) error) everydayCommand {
		return everydayCommand{
			line:  line,
			want:  want,
			times: slowCommandTimes,
			reset: reset,
		}
	}
	lastLine := fmt.Sprintf("line %d\n", w.times(usualLogLines))

	status := quick("status swarm", "swarm")
	status.dockerLine = "stack ps swarm"

	return []everydayCommand{
		quick("ps", "swarm_s1"),
		quick("images", "tagged"),
		quick("inspect "+loggingContainer, `"Running": true`),
		quick("volume ls", "data1"),
		quick("logs "+loggingContainer, lastLine),
		quick("exec "+loggingContainer+" echo hello", "hello"),
		slow("run --rm "+shellImage+" echo hello", "hello", nil),
		slow("cp files "+loggingContainer+":/", "", nil),
		slow("cp "+loggingContainer+":/files ../copied", "", removeCopiedFiles),
		slow("build --tag built .", "built", changeOneFile),
		slow("pull "+pulledImage, "Downloaded newer image", removePulledImage),

		quick("node ls", "Leader"),
		quick("service ls", "swarm_s1"),
		quick("service ps swarm_s1", "Running"),
		quick("service logs swarm_s1", "listens"),
		quick("stack ls", "swarm"),
		status,
		slow("stack deploy --detach -c stack.yaml swarm", "swarm", nil),

		{line: "compose up -d --wait", times: 1},
		slow("compose up -d", "", nil),
		quick("compose config", "s1:"),
		quick("compose ps", "s1"),
		quick("compose logs", "listens"),
		quick("compose exec -T s1 /hello -check", ""),
		{line: "compose restart s1", times: slowCommandTimes},
		{line: "compose down", times: 1},
	}
}

// prepareCommands creates what the commands work on. It builds once, so that no run pays for the builder's start.
func (w workload) prepareCommands(ctx context.Context, tb *testbed, _ *Report) error {
	if err := w.writeProject(tb); err != nil {
		return err
	}

	image, err := random.Image(int64(w.times(usualLayerBytes)), pulledLayers, random.WithSource(rand.NewSource(1)))
	if err != nil {
		return err
	}
	if err := pushImage(ctx, pulledImage, image); err != nil {
		return err
	}

	c := tb.clients[0]
	for i := range w.times(usualServices) {
		tag := client.ImageTagOptions{Source: shellImage, Target: fmt.Sprint("tagged:", i)}
		if _, err := c.ImageTag(ctx, tag); err != nil {
			return err
		}
		if _, err := c.VolumeCreate(ctx, client.VolumeCreateOptions{Name: fmt.Sprint("data", i)}); err != nil {
			return err
		}
	}

	script := fmt.Sprintf("seq %d | sed 's/^/a request was served, says line /'; exec sleep 100000",
		w.times(usualLogLines))
	for _, args := range [][]string{
		{"run", "--detach", "--name", loggingContainer, shellImage, "sh", "-c", script},
		{"stack", "deploy", "--detach", "-c", "stack.yaml", "swarm"},
		{"pull", pulledImage},
		{"build", "--tag", "built", "."},
	} {
		if _, err := tb.runOwnClient(ctx, args...); err != nil {
			return err
		}
	}

	inStack := client.Filters{}.Add("label", "com.docker.stack.namespace=swarm")
	return tb.waitRunningFiltered(ctx, 1, inStack, w.times(usualServices), nil)
}

// writeProject writes the stack's file, the Compose file, a Dockerfile and the folder that it copies.
func (w workload) writeProject(tb *testbed) error {
	services := func(count int) string {
		var text strings.Builder
		text.WriteString("services:\n")
		for i := range count {
			fmt.Fprintf(&text, "  s%d: {image: %s/%s, deploy: %s}\n", i, lab.Registry, helloImage, withoutWatch)
		}
		return text.String()
	}

	files := map[string]string{
		"stack.yaml":   services(w.times(usualServices)),
		"compose.yaml": "name: project\n" + services(w.times(usualInProject)),
		"Dockerfile":   "FROM " + shellImage + "\nCOPY files /app\nRUN cp /app/0 /built\n",
	}
	content := make([]byte, usualFileBytes/2)
	source := rand.New(rand.NewSource(1))
	for i := range w.times(usualFiles) {
		source.Read(content)
		files[fmt.Sprint("files/", i)] = fmt.Sprintf("%x", content)
	}

	for name, text := range files {
		if err := tb.writeAppFile(name, text); err != nil {
			return err
		}
	}

	return nil
}

// measureCommands times each command as a user meets it, from the start of the side's own client until its exit.
func (w workload) measureCommands(ctx context.Context, tb *testbed, r *Report, _ int) error {
	for _, command := range w.listCommands() {
		var took Figure
		for range command.times {
			spent, err := command.run(ctx, tb)
			if err != nil {
				return err
			}

			took.Values = append(took.Values, ms(spent))
		}

		r.record(fmt.Sprintf("%d×, %s", w, command.line), "ms", took.median())
	}

	return nil
}

func (c everydayCommand) run(ctx context.Context, tb *testbed) (time.Duration, error) {
	if c.reset != nil {
		if err := c.reset(ctx, tb); err != nil {
			return 0, err
		}
	}

	line := c.line
	if tb.side.isDocker() && c.dockerLine != "" {
		line = c.dockerLine
	}

	begin := time.Now()
	out, err := tb.runOwnClient(ctx, strings.Fields(line)...)
	took := time.Since(begin)
	if err == nil && !strings.Contains(out, c.want) {
		err = fmt.Errorf("%s printed no %q: %.1000s", line, c.want, out)
	}

	return took, err
}

// runOwnClient runs the client that a user of the side has, in the application's folder, and returns its output.
// Compose runs without Docker's client in front of it, which favors Docker.
func (tb *testbed) runOwnClient(ctx context.Context, args ...string) (string, error) {
	program := tb.ownClient()
	if tb.side.isDocker() {
		program = tb.lab.DockerProgram()
		if args[0] == "compose" {
			program, args = tb.composeProgram(), args[1:]
		}
	}

	return tb.outputInApp(exec.CommandContext(ctx, program, args...))
}

func removeCopiedFiles(_ context.Context, tb *testbed) error {
	return os.RemoveAll(filepath.Join(tb.appDir(), "..", "copied"))
}

func changeOneFile(_ context.Context, tb *testbed) error {
	return tb.writeAppFile("files/0", time.Now().String())
}

func removePulledImage(ctx context.Context, tb *testbed) error {
	_, err := tb.clients[0].ImageRemove(ctx, pulledImage, client.ImageRemoveOptions{PruneChildren: true})
	return err
}
