package stepwise

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// RollBack sends an earlier revision as [Submit] sends a new one. No pre_start step runs.
func RollBack(ctx context.Context, cli command.Cli, stack string, to shoalapi.Rollback) (shoalapi.Submitted, error) {
	x := &sender{cli: cli, stack: stack, isRollback: true}
	history, err := Inspect(ctx, cli, stack)
	if err != nil {
		return x.result, err
	}

	number := cmp.Or(to.To, history.RollbackTarget)
	if number == 0 && len(history.Revisions) > 0 {
		return x.result,
			fmt.Errorf("no earlier revision of stack %s went live: deploy again, or choose one with --to", stack)
	}

	r, err := deployed.Revision(ctx, cli.Client(), stack, number)
	if err != nil {
		return x.result, err
	}

	x.Prune, x.choose, x.result.RolledBackTo = true, x.chooseUnretired, number
	if to.IsExact {
		x.choose = x.chooseExisting
	}
	for _, spec := range r.Services {
		x.Services = append(x.Services, shoalapi.SubmittedService{Spec: spec})
	}

	err = x.send(ctx, r)
	return x.result, err
}

// saveRevision stores r with the stack's services as they are now, unless they equal the latest revision's. A dry run
// only checks its size.
func (x *sender) saveRevision(ctx context.Context, r cluster.Revision) error {
	api := x.cli.Client()
	all, err := deployed.Revisions(ctx, api, x.stack)
	if err != nil {
		return err
	}

	r.Services, err = x.readSpecs(ctx)
	if err != nil {
		return err
	}

	if len(all) > 0 {
		last := all[len(all)-1]
		x.result.Number, x.result.ID = cluster.RevisionNumber(&last.Spec), last.ID
		latest, err := cluster.ParseRevision(&last.Spec)
		if err != nil || equalSpecs(latest.Services, r.Services) {
			return err
		}
		if !x.isRollback {
			r.ParsedBySpec = append(r.ParsedBySpec, latest.ParsedBySpec...)
		}
	}

	x.result.Number++
	spec, warnings, err := r.Config(x.stack, x.result.Number)
	if err != nil || dryrun.IsActive(x.cli) {
		return err
	}

	x.warn(warnings...)
	created, err := api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
	if err != nil {
		return failedTo("save", spec.Name, err)
	}

	x.result.ID = created.ID
	for _, old := range all[:max(0, len(all)+1-cluster.MaxRevisions)] {
		if _, err := api.ConfigRemove(ctx, old.ID, client.ConfigRemoveOptions{}); err != nil {
			return failedTo("remove", old.Spec.Name, err)
		}
	}
	return nil
}

// readSpecs returns the specs of the stack's services. One whose failure_action has undone its update already has lost
// the spec that was sent.
func (x *sender) readSpecs(ctx context.Context) (map[string]swarm.ServiceSpec, error) {
	services, err := deployed.Services(ctx, x.cli.Client(), x.stack)
	if err != nil {
		return nil, err
	}

	for name, spec := range x.sent {
		if s := services[name]; s.PreviousSpec == nil && wasRolledBack(&s) {
			services[name] = swarm.Service{Spec: spec}
		}
	}
	return deployed.Specs(ctx, x.cli.Client(), services)
}

// equalSpecs compares specs by their JSON form, in which omitted and empty fields are equal.
func equalSpecs(a, b map[string]swarm.ServiceSpec) bool {
	return maps.EqualFunc(a, b, func(a, b swarm.ServiceSpec) bool {
		one, err1 := deployed.ComparableForm(a)
		other, err2 := deployed.ComparableForm(b)
		return err1 == nil && err2 == nil && reflect.DeepEqual(one, other)
	})
}
