package stack

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
)

// This file has what a project's README asks for before its first `up`.

func (p *project) listDeployed(ctx context.Context) (map[string]swarm.Service, error) {
	if err := p.find(); err != nil {
		return nil, err
	}
	return deployed.Services(ctx, p.cli.Client(), p.name)
}

// refuseIfDeployed ends a command whose newer images the next `up` would not take. flag makes `up` take them.
func (p *project) refuseIfDeployed(ctx context.Context, flag string) error {
	services, err := p.listDeployed(ctx)
	if len(services) == 0 {
		return err
	}
	return errors.New("a deployed stack gets newer images and runs them in one step:\n  shoal compose up -d " + flag)
}

func (p *project) newBuildCommand(deployFlags *pflag.FlagSet) *cobra.Command {
	cmd := managerCommand(&cobra.Command{Use: "build [OPTIONS] [SERVICE...]", Short: "Build images for the next deploy"})
	for _, name := range []string{"no-cache", "pull", "quiet", "run-commands"} {
		cmd.Flags().AddFlag(deployFlags.Lookup(name))
	}

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		opts, err := readOptions(deployFlags, p.cli, deploy.Defaults(deploy.FromFolder))
		switch {
		case err != nil:
		case opts.NoCache:
			err = p.refuseIfDeployed(cmd.Context(), "--no-cache")
		case opts.Pull:
			err = p.refuseIfDeployed(cmd.Context(), "--pull always")
		}
		if err != nil {
			return err
		}

		opts.Services, opts.SkipsDependencies = names, true
		return deploy.New(p.cli, opts).Build(cmd.Context())
	}
	return cmd
}

func (p *project) newPullCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{Use: "pull [OPTIONS] [SERVICE...]", Short: "Explain how to update the " +
		"stack's images"})
	quiet := cmd.Flags().BoolP("quiet", "q", false, "Print only errors")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := p.refuseIfDeployed(cmd.Context(), "--pull always"); err != nil || *quiet {
			return err
		}

		fmt.Fprintln(p.cli.Out(), "Nothing to pull yet: at 'shoal compose up', each node pulls what it runs.")
		return nil
	}
	return cmd
}

// prepareRun deploys a service without replicas, after what it depends on, unless a deploy has given it some.
func (p *project) prepareRun(ctx context.Context, deployFlags *pflag.FlagSet, name string) error {
	services, err := p.listDeployed(ctx)
	if err != nil || len(p.files.Files) == 0 {
		return err
	}

	if s, exists := services[p.name+"_"+name]; exists {
		if !isStopped(s.Spec) {
			return nil
		}
		if replicas, err := p.findDeployedReplicas(ctx, s.Spec.Name); err != nil || replicas > 0 {
			return err
		}
	}

	opts, err := readOptions(deployFlags, p.cli, deploy.Defaults(deploy.FromFolder))
	if err != nil {
		return err
	}

	opts.Services, opts.SkipsDependencies = []string{name}, isSet(deployFlags, "no-deps")
	opts.Replicas = map[string]uint64{name: 0}
	opts.IsQuiet = !p.cli.Out().IsTerminal() // a pipe is for the command's output
	return deploy.New(p.cli, opts).Run(ctx)
}

// refusedRunFlags holds the flags of Compose's `run` that a one-off task cannot obey. %s is the service.
var refusedRunFlags = []struct {
	name, short string
	hasValue    bool
	wayOut      string
}{
	{"detach", "d", false, "the task ends with its client\nUse 'shoal compose exec -d %s COMMAND'"},
	{"publish", "p", true, "only a service has ports\nAdd it to the file, and use 'shoal compose up %s'"},
	{"service-ports", "P", false, "only a service has ports\nUse 'shoal compose up %s'"},
	{"volume", "v", true, "the task has its service's mounts\nAdd it to the volumes of %s, or pipe the file to the command"},
	{"build", "", false, "the task has its service's image\nRun 'shoal compose up -d %s' first"},
}

func addRefusedRunFlags(flags *pflag.FlagSet) {
	for _, f := range refusedRunFlags {
		if f.hasValue {
			flags.StringP(f.name, f.short, "", "Not supported")
		} else {
			flags.BoolP(f.name, f.short, false, "Not supported")
		}
		flags.Lookup(f.name).Hidden = true
	}
}

func refuseRunFlags(flags *pflag.FlagSet, service string) error {
	for _, f := range refusedRunFlags {
		if flags.Changed(f.name) {
			return fmt.Errorf("run takes no --%s: %s", f.name, fmt.Sprintf(f.wayOut, service))
		}
	}
	return nil
}
