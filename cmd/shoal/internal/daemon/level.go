package daemon

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// CheckFeature returns an error if a manager is too old for a feature. Only the client can tell if it calls such a
// manager, which would store a service's new settings and ignore them.
func CheckFeature(ctx context.Context, cli command.Cli, f cluster.Feature) (check shoalapi.LevelCheck, err error) {
	path := fmt.Sprint(shoalapi.PathLevel, "?needs=", f.Level)
	_, err = DoJSON(ctx, cli, http.MethodGet, path, MaxShortResponse, &check)
	if err != nil {
		return check, ExplainOldManager(err, f.Name)
	}

	return check, cluster.CheckManagers(f.Name, check.OldManagers)
}

// CheckLevel4 is [CheckFeature] for a feature of [cluster.Level4].
func CheckLevel4(ctx context.Context, cli command.Cli, feature string) (shoalapi.LevelCheck, error) {
	return CheckFeature(ctx, cli, cluster.Feature{Name: feature, Level: cluster.Level4})
}

// ExplainOldManager returns the way out in place of the error of a manager that lacks the route for a feature, and any
// other error as it is.
func ExplainOldManager(err error, feature string) error {
	if LacksRoute(err) {
		return fmt.Errorf("%s needs a newer version of Shoal on every manager: run 'shoal upgrade'", feature)
	}
	return err
}

// ExplainOldRefusal is like [ExplainOldManager] for a request that asks for a feature by a value, which a manager that
// is too old calls invalid.
func ExplainOldRefusal(ctx context.Context, cli command.Cli, err error, feature string) error {
	if !errdefs.IsInvalidArgument(err) {
		return err
	}

	_, tooOld := CheckLevel4(ctx, cli, feature)
	return cmp.Or(tooOld, err)
}
