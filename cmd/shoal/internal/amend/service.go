package amend

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

// These are parts of the notice that Docker prints when the wait for a service is interrupted.
const (
	noticeStart = "Operation continuing in background."
	noticeEnd   = "to check progress."
)

// wrapServiceChange runs a command with a [serviceClient], and makes it succeed if Ctrl-C interrupts only its wait.
// docker/cli intends that too, but its signal handler races with the cancellation of the context.
func (c *Cli) wrapServiceChange(change *cobra.Command) {
	run := change.RunE
	change.RunE = func(cmd *cobra.Command, args []string) error {
		api := &serviceClient{APIClient: c.Cli.Client(), cli: c.Cli, flags: cmd.Flags()}
		api.requested, api.earlier = 1, EarlierTasks{}
		if cmd.Name() == "scale" {
			api.requested = len(args)
		}

		out := c.Cli.Out()
		c.api = api
		c.out = streams.NewOut(noticeFilter{out})
		c.out.SetIsTerminal(out.IsTerminal())

		interrupts := make(chan os.Signal, 1)
		signal.Notify(interrupts, os.Interrupt)
		err := run(cmd, args)
		converged := api.changed
		if api.ownsWait {
			var waitErr error
			converged, waitErr = c.awaitChanges(cmd.Context(), cmd.Flags(), api)
			err = errors.Join(err, waitErr)
		}
		signal.Stop(interrupts) // waits for a signal that is being delivered

		if err == nil && len(interrupts) == 0 {
			c.warnOfOutcome(cmd, converged)
		}

		if len(interrupts) == 0 || len(api.changed) < api.requested {
			return err
		}

		if quiet, _ := cmd.Flags().GetBool("quiet"); quiet {
			out = c.Err()
		}

		fmt.Fprintf(out, "%s\nUse `shoal service ps %s` %s\n", noticeStart, strings.Join(api.changed, " "), noticeEnd)
		return nil
	}
}

// noticeFilter drops docker/cli's own notice, which appears only if its signal handler wins the race.
type noticeFilter struct{ dst io.Writer }

func (f noticeFilter) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(noticeStart)) || bytes.Contains(b, []byte(noticeEnd)) {
		return len(b), nil
	}
	return f.dst.Write(b)
}

// serviceClient gives new services the configured proxies, and records which changes the daemon has accepted.
type serviceClient struct {
	client.APIClient
	cli      command.Cli
	flags    *pflag.FlagSet
	changed  []string // service IDs
	activity string   // of the service that was inspected last, if it is held

	requested int // the number of changes that the command makes before it waits
	earlier   EarlierTasks

	withCanaries []string // of changed
	withoutRun   []string // of changed; see skipWait
	ownsWait     bool     // see takeOverWait
}

func (c *serviceClient) ServiceCreate(
	ctx context.Context,
	o client.ServiceCreateOptions,
) (client.ServiceCreateResult, error) {
	daemon.AddProxies(c.cli, o.Spec.TaskTemplate.ContainerSpec)
	created, err := c.APIClient.ServiceCreate(ctx, o)
	if err == nil {
		c.changed = append(c.changed, created.ID)
	}
	if err == nil && cluster.Scheduled(&o.Spec) {
		c.skipWait(created.ID)
	}
	return created, err
}

func (c *serviceClient) ServiceUpdate(
	ctx context.Context,
	id string,
	o client.ServiceUpdateOptions,
) (client.ServiceUpdateResult, error) {
	if detach, _ := c.flags.GetBool("detach"); !detach || c.ownsWait {
		c.earlier.Add(ctx, c.APIClient, make(client.Filters).Add("service", id))
	}

	before := c.fetchJobStatus(ctx, id, &o.Spec)
	updated, err := c.APIClient.ServiceUpdate(ctx, id, o)
	if err == nil {
		c.changed = append(c.changed, id)
	}
	if err == nil && before != nil {
		if after := c.fetchJobStatus(ctx, id, &o.Spec); after != nil && after.JobIteration == before.JobIteration {
			c.skipWait(id)
		}
	}
	if err == nil && cluster.WantsCanaries(&o.Spec) && o.Rollback != "previous" {
		c.withCanaries = append(c.withCanaries, id)
		c.takeOverWait()
	}
	return updated, err
}

// fetchJobStatus returns the status of a job. It returns nil for another service, or if the daemon does not answer.
func (c *serviceClient) fetchJobStatus(ctx context.Context, id string, spec *swarm.ServiceSpec) *swarm.JobStatus {
	if !cluster.IsJob(spec) {
		return nil
	}

	found, err := c.APIClient.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil {
		return nil
	}
	return found.Service.JobStatus
}

// skipWait makes --detach the default for a job whose change has started no run, because it has a schedule. docker/cli
// would wait for a run that does not come.
func (c *serviceClient) skipWait(id string) {
	if !c.flags.Changed("detach") {
		c.withoutRun = append(c.withoutRun, id)
		c.takeOverWait()
	}
}

// checkRemovals makes --secret-rm and --config-rm accept IDs and reject what the service does not use. docker/cli
// compares only names, and ignores unknown ones.
func (c *Cli) checkRemovals(update *cobra.Command) {
	run := update.RunE
	update.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("secret-rm") && !cmd.Flags().Changed("config-rm") {
			return run(cmd, args)
		}

		found, err := c.Client().ServiceInspect(cmd.Context(), args[0], client.ServiceInspectOptions{})
		if err != nil {
			return err
		}

		secrets, configs := map[string]string{}, map[string]string{}
		if spec := found.Service.Spec.TaskTemplate.ContainerSpec; spec != nil {
			for _, r := range spec.Secrets {
				secrets[r.SecretID] = r.SecretName
			}
			for _, r := range spec.Configs {
				configs[r.ConfigID] = r.ConfigName
			}
		}

		err = cmp.Or(resolveRemovals(cmd, "secret", secrets), resolveRemovals(cmd, "config", configs))
		if err != nil {
			return fmt.Errorf("service %s: %w", args[0], err)
		}

		return run(cmd, args)
	}
}

// minIDPrefix is the shortest abbreviation of an ID. A shorter word is more likely a mistyped name.
const minIDPrefix = 4

// resolveRemovals adds to the flag --KIND-rm the name for each ID in it. used holds the service's names by ID.
func resolveRemovals(cmd *cobra.Command, kind string, used map[string]string) error {
	names := slices.Sorted(maps.Values(used))
	flag := cmd.Flags().Lookup(kind + "-rm").Value.(*opts.ListOpts)
	for _, ref := range flag.GetSlice() {
		if slices.Contains(names, ref) {
			continue
		}

		var matches []string
		for id, name := range used {
			if len(ref) >= minIDPrefix && strings.HasPrefix(id, ref) {
				matches = append(matches, name)
			}
		}

		if len(matches) != 1 {
			return fmt.Errorf("%s %q not found: --%[1]s-rm takes the name or ID of one that the service uses (%[3]s)",
				kind, ref, cmp.Or(strings.Join(names, ", "), "it uses none"))
		}
		if err := flag.Set(matches[0]); err != nil {
			return err
		}
	}

	return nil
}
