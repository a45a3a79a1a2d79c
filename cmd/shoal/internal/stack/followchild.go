package stack

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/git"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// checkoutDir is where the confined child has the commit's files.
	checkoutDir = "/repository"
	// childHeap makes the collector work before the leader's limit of 1 GiB ends the child.
	childHeap = 600 << 20
)

// errAlreadyApplied ends the steps of a followed deploy whose stack the swarm has.
var errAlreadyApplied = errors.New("the swarm has this stack")

// followChild is the process that the leader runs for stacks that follow Git. Package follow of the daemon describes
// their conversation.
type followChild struct {
	cli    *dryrun.Cli
	orders chan shoalapi.GitOrder
	commit cluster.Commit

	mu      sync.Mutex
	reports *json.Encoder
}

func newFollowChildCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	return &cobra.Command{
		Use:    shoalapi.GitChildCommand,
		Short:  "Do the leader's work for stacks that follow Git",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			input := json.NewDecoder(dockerCLI.In())
			var job shoalapi.GitJob
			if err := input.Decode(&job); err != nil {
				return fmt.Errorf("reading the job: %w", err)
			}

			debug.SetMemoryLimit(childHeap)
			if err := git.Confine(job.Remotes); err != nil {
				return fmt.Errorf("giving up root's rights: %w", err)
			}

			c := &followChild{cli: dockerCLI, orders: make(chan shoalapi.GitOrder, 1)}
			c.reports = json.NewEncoder(os.NewFile(shoalapi.GitChildReports, "reports"))
			go c.readOrders(input)
			c.run(cmd.Context(), job)
			return nil
		},
	}
}

// readOrders ends the process with its input, so that it does not outlive a daemon that is killed.
func (c *followChild) readOrders(input *json.Decoder) {
	var order shoalapi.GitOrder
	for input.Decode(&order) == nil {
		c.orders <- order
	}
	os.Exit(1)
}

func (c *followChild) report(r shoalapi.GitReport) {
	c.mu.Lock()
	defer c.mu.Unlock()

	_ = c.reports.Encode(r) // without a reader, the input ends too
}

func (c *followChild) run(ctx context.Context, job shoalapi.GitJob) {
	reportHead := func(head shoalapi.GitHead) { c.report(shoalapi.GitReport{Head: &head}) }
	if job.Deploy == nil {
		git.NewClient().Look(ctx, job.Remotes, reportHead)
		return
	}

	snapshot, head := git.NewClient().Fetch(ctx, job.Remotes[0], job.Deploy.Commit)
	if snapshot == nil {
		reportHead(head)
		return
	}

	err := c.checkOut(snapshot)
	c.report(shoalapi.GitReport{Fetched: &c.commit})
	if err == nil {
		debug.FreeOSMemory() // the pack
		err = c.deploy(ctx, job.Deploy)
	}
	if err != nil {
		message := strings.NewReplacer("Error response from daemon: ", "", checkoutDir+"/", "").Replace(err.Error())
		c.report(shoalapi.GitReport{Error: message, IsTransient: errdefs.IsUnavailable(err)})
		return
	}
	c.report(shoalapi.GitReport{Converged: true})
}

func (c *followChild) checkOut(snapshot *git.Snapshot) (err error) {
	c.cli.Client() // the first call takes the socket from the environment
	if err := git.DropResolver(); err != nil {
		return err
	}
	if err := os.Mkdir(checkoutDir, 0o755); err != nil {
		return err
	}

	c.commit, err = snapshot.CheckOut(checkoutDir)
	if err != nil {
		return err
	}
	return os.Chdir(checkoutDir)
}

// deploy runs `shoal deploy --prune` in the checkout.
func (c *followChild) deploy(ctx context.Context, job *shoalapi.GitDeploy) error {
	args, err := enterProject(job)
	if err != nil {
		return err
	}

	cmd := newDeployCommand(c.cli)
	cmd.SetContext(ctx)
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}

	d := newDeployment(cmd, nil, c.cli)
	d.follower = c
	if err := d.release(ctx); err != nil && !errors.Is(err, errAlreadyApplied) {
		return err
	}
	c.report(shoalapi.GitReport{Applied: true})

	// Nobody is there to give a slow update a longer --timeout.
	for {
		start := time.Now()
		err := d.wait(ctx)
		if err == nil || time.Since(start) < defaultTimeout {
			return err
		}

		services, _ := listServices(ctx, c.cli.Client(), job.Stack) // without them, err stands
		goesOn := func(s swarm.Service) bool { return isUpdating(&s) }
		if !slices.ContainsFunc(slices.Collect(maps.Values(services)), goesOn) {
			return err
		}
	}
}

// enterProject changes into the job's folder, if it names one, and returns the flags of its deploy.
func enterProject(job *shoalapi.GitDeploy) (args []string, err error) {
	files, dir := job.Files, "."
	if len(files) == 1 {
		if info, err := os.Stat(files[0]); err == nil && info.IsDir() {
			files, dir = nil, files[0]
		}
	}
	if err := os.Chdir(dir); err != nil {
		return nil, err
	}

	// A deploy by hand goes on to the folders above, whose file would be that of another stack.
	if len(files) == 0 && !compose.HasProject(".") {
		where := "at its top"
		if dir != "." {
			where = "in " + dir
		}
		return nil, fmt.Errorf("the commit has no compose.yaml %s: add one, or name it with -f", where)
	}

	args = []string{"--prune", "--project-name=" + job.Stack}
	for _, name := range files {
		args = append(args, "--file="+name)
	}
	for _, name := range job.EnvFiles {
		args = append(args, "--env-file="+checkoutDir+"/"+name)
	}
	for _, name := range job.Profiles {
		args = append(args, "--profile="+name)
	}
	return args, nil
}

// askLeader lets a followed deploy go on only if the commit has changed the stack.
func (d *deployment) askLeader(ctx context.Context) error {
	if d.follower == nil {
		return nil
	}
	if len(d.stack.Services) == 0 {
		return errors.New("the Compose file has no services: to remove them all, run 'shoal stack rm'")
	}
	if len(d.stack.SecretCommands()) > 0 {
		return errors.New("a manager runs no x-command: create that secret by hand, and mark it as external")
	}

	digest, err := d.digestStack(ctx)
	if err != nil {
		return err
	}

	d.follower.report(shoalapi.GitReport{Digest: digest})
	if order := <-d.follower.orders; order.Apply {
		return nil
	}

	all, err := listRevisions(ctx, d.cli.Client(), d.stack.Name)
	if len(all) > 0 {
		d.revision = all[len(all)-1].number
	}
	if err != nil {
		return err
	}
	return errAlreadyApplied
}

// digestStack returns a hash of all that the files give the stack. Builds count by their sources, so it needs none to
// run, and does not depend on the images that the swarm has at the time.
func (d *deployment) digestStack(ctx context.Context) (string, error) {
	s := d.stack
	parts := []any{s.Services, s.Networks, slices.Sorted(slices.Values(s.ExternalNetworks)), s.Secrets, s.Configs}
	for _, c := range d.binds {
		parts = append(parts, c.Bind.Service, c.Bind.Target, c.Hash)
	}

	if slices.ContainsFunc(s.Builds(), func(b *compose.Build) bool { return !b.IsIgnored }) {
		plan, err := build.Prepare(ctx, d.cli, build.Options{Stack: s, Deployed: d.current})
		if err != nil {
			return "", err
		}
		for _, job := range plan.Jobs {
			parts = append(parts, job.Services, job.Source)
		}
	}

	hash := sha256.New()
	err := json.NewEncoder(hash).Encode(parts)
	return fmt.Sprintf("sha256:%x", hash.Sum(nil)), err
}
