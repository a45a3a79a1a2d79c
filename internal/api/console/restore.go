package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func rollBackWithData(ctx context.Context, c *call) (string, error) {
	// A page that was loaded before an upgrade still sends a revision.
	err := c.restoreStack(ctx, shoalapi.StackRestore{Name: c.input.RestorePoint, To: c.input.Revision})
	return "Rolling back " + c.target.name + " with its data", err
}

func restoreFromBackups(ctx context.Context, c *call) (string, error) {
	return "Restoring " + c.target.name, c.restoreStack(ctx, shoalapi.StackRestore{Backup: &c.input.Point})
}

// restoreStack plans a restore. Unless the call is a dry run, it then begins the restore, if the user has confirmed
// this very plan.
func (c *call) restoreStack(ctx context.Context, request shoalapi.StackRestore) error {
	path := shoalapi.PathStackRestore.For(c.target.name)
	request.Keep, request.Empty, request.OnlyPlans = c.input.Keep, c.input.Empty, true

	var plan shoalapi.StackRestorePlan
	err := c.api.do(ctx, http.MethodPost, path, request, &plan)
	if failure, ok := errors.AsType[*wire.Error](err); ok && failure.Status == http.StatusNotFound {
		return invalidArgument("%s", failure.Message) // the user has asked for a restore point that does not exist
	}
	if err != nil {
		return err
	}
	if plan.IsUnderWay {
		return invalidArgument("%s is already going back to revision %d", c.target.name, plan.Revision)
	}

	c.plan = describeRestore(c.target.name, request, &plan)
	if c.isDryRun {
		return nil
	}
	if c.plan.Basis != c.input.Basis {
		return c.refuseOutdated(c.plan)
	}

	request.OnlyPlans, request.Allow = false, c.input.Allow
	request.Point, request.PlannedOn = plan.Point, &plan.PlannedOn
	return c.api.do(ctx, http.MethodPost, path, request, nil)
}

// describeRestore leaves the volumes to the page, which knows the user's time zone.
func describeRestore(stack string, request shoalapi.StackRestore, plan *shoalapi.StackRestorePlan) *wire.Preview {
	change := wire.Change{
		Kind:   "stack",
		Action: "restore",
		Name:   stack,
		Effect: fmt.Sprintf("Goes back to revision %d. All its services stop while the data is swapped.", plan.Revision),
	}

	return &wire.Preview{
		Changes:  []wire.Change{change},
		Warnings: plan.Notes,
		Findings: plan.Findings,
		Basis:    fmt.Sprintf("%s %d %q %q", plan.Point, plan.PlannedOn, request.Keep, request.Empty),
		Restore:  &wire.RestorePreview{Volumes: plan.Volumes, Uncovered: plan.Uncovered, NextSteps: plan.NextSteps},
	}
}
