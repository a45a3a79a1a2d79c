package control

import (
	"context"
	"reflect"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/check"
	"shoal.dev/shoal/internal/control/losses"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/edge/routes"
)

// readFileMiddlewares returns the middlewares of the edge's Traefik config, also while the edge is disabled.
func readFileMiddlewares(snap *store.Snapshot) map[string]*httproute.Middleware {
	return routes.ReadTraefikConfig(snap, snap.EdgeSettings().TraefikConfig).Middlewares
}

// FindTraefikConfigLosses returns what the routes of before lose if the edge gets the Traefik config of after.
func FindTraefikConfigLosses(ctx context.Context, before, after *store.Snapshot) []losses.Loss {
	return compareFileMiddlewares(ctx, before, readFileMiddlewares(before), readFileMiddlewares(after))
}

func compareFileMiddlewares(
	ctx context.Context,
	snap *store.Snapshot,
	had, has map[string]*httproute.Middleware,
) []losses.Loss {
	if len(had) == 0 || reflect.DeepEqual(had, has) {
		return nil
	}

	var services []losses.Neighbor
	view := visible.To(ctx)
	for s := range store.List[*cluster.Service](snap) {
		services = append(services, describeNeighbor(view, snap, s))
	}
	return losses.CompareTraefikConfigs(services, had, has)
}

// checkFileMiddlewares refuses a request that widens a middleware of the edge's Traefik config for a protected stack,
// unless it allows that kind of loss. Otherwise it returns what opens. snap includes the request, and had holds the
// middlewares without it.
func checkFileMiddlewares(
	ctx context.Context,
	snap *store.Snapshot,
	had map[string]*httproute.Middleware,
	allow ...string,
) (warnings []string, err error) {
	if roles.Require(ctx, roles.Administer, "") != nil {
		return nil, nil // the fence refuses the request, and tells nothing of other stacks
	}

	caller := check.Caller{IsDockerCommand: true, Allow: allow}
	judged := losses.Judge(caller, compareFileMiddlewares(ctx, snap, had, readFileMiddlewares(snap)))
	for _, f := range judged {
		warnings = append(warnings, f.Text)
	}
	return warnings, caller.RefuseLosses("", judged, "") // the advice names the one request that has --allow
}
