package stack

import (
	"context"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
)

// readingOf returns the reading of a stack that has these services.
func readingOf(services map[string]swarm.Service) compose.Reading {
	for _, s := range services {
		if s.Spec.Labels[cluster.LabelReading] == string(compose.ReadingCompose) {
			return compose.ReadingCompose
		}
	}
	return compose.ReadingSwarm
}

// askedReading returns the value of --reading, or else fallback.
func askedReading(flags *pflag.FlagSet, fallback compose.Reading) (compose.Reading, error) {
	if name, _ := flags.GetString("reading"); name != "" {
		return compose.ParseReading(name)
	}
	return fallback, nil
}

// chooseReading sets the reading of d and opts: the flag's, else the stack's, else the command's.
func (d *deployment) chooseReading(stack string, opts *compose.Options) (err error) {
	usual := readingOf(d.current)
	if len(d.current) == 0 && d.isShort {
		usual = compose.ReadingCompose
	}

	d.reading, err = askedReading(d.flags, usual)
	d.changesReading = len(d.current) > 0 && d.reading != usual
	opts.Reading = d.reading
	if d.reading == compose.ReadingCompose {
		opts.SetProjectName(stack)
	} else if len(d.current) > 0 && !d.flags.Changed("build") && !hasBuiltImage(d.current) {
		opts.Build = false // the stack runs what its files name as `image`, and a build would replace its tasks
	}
	return err
}

func hasBuiltImage(services map[string]swarm.Service) bool {
	for _, s := range services {
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && cluster.IsSwarmImage(c.Image) && !cluster.IsSwarmTag(c.Image) {
			return true
		}
	}
	return false
}

// recordReading puts the reading into the labels of the stack's services.
func (d *deployment) recordReading(context.Context) error {
	for _, spec := range d.stack.Services {
		d.stack.Edit(strings.TrimPrefix(spec.Name, d.stack.Name+"_"), func(s *swarm.ServiceSpec) {
			delete(s.Labels, cluster.LabelReading)
			if d.reading == compose.ReadingCompose {
				s.Labels[cluster.LabelReading] = string(d.reading)
			}
		})
	}
	return nil
}

// unlabelLeftovers takes the reading "compose" from the services that a change to "swarm" has not reached. They would
// bring it back at the next deploy.
func (d *deployment) unlabelLeftovers(ctx context.Context) error {
	if !d.changesReading || d.reading != compose.ReadingSwarm {
		return nil
	}

	services, err := listServices(ctx, d.cli.Client(), d.stack.Name)
	if err != nil {
		return err
	}

	for name, s := range services {
		if s.Spec.Labels[cluster.LabelReading] == "" {
			continue
		}

		delete(s.Spec.Labels, cluster.LabelReading)
		update := client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec}
		if _, err := d.cli.Client().ServiceUpdate(ctx, s.ID, update); err != nil {
			return failedTo("update service", name, err)
		}
	}

	return nil
}
