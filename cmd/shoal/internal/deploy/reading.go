package deploy

import (
	"cmp"
	"context"
	"strings"

	"github.com/moby/moby/api/types/swarm"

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

// chooseReading settles the reading: the one asked for, else the stack's, else that for a new stack.
func (d *Deployment) chooseReading() {
	opts, usual := &d.opts.Compose, d.opts.FirstReading
	if len(d.current) > 0 {
		usual = readingOf(d.current)
	}

	opts.Reading = cmp.Or(opts.Reading, usual)
	if opts.Reading == compose.ReadingCompose {
		opts.SetProjectName(d.opts.Stack)
	} else if len(d.current) > 0 && !d.opts.InsistsOnBuild && !hasBuiltImage(d.current) {
		opts.Build = false // the stack runs what its files name as `image`, and a build would replace its tasks
	}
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
func (d *Deployment) recordReading(context.Context) error {
	for _, spec := range d.stack.Services {
		d.stack.Edit(strings.TrimPrefix(spec.Name, d.stack.Name+"_"), func(s *swarm.ServiceSpec) {
			delete(s.Labels, cluster.LabelReading)
			if d.opts.Compose.Reading == compose.ReadingCompose {
				s.Labels[cluster.LabelReading] = string(d.opts.Compose.Reading)
			}
		})
	}
	return nil
}
