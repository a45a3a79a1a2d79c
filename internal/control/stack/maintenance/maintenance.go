// Package maintenance turns a stack's maintenance mode on and off. In that mode, the edge answers the stack's visitors
// with a maintenance page, while the services go on running.
package maintenance

import (
	"context"
	"encoding/base64"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// maxPageBytes limits the maintenance pages of all stacks, which must fit into one message to an edge.
	maxPageBytes = 8 << 20
	// maxPersonPageBytes is the part of that for a person whose roles cover only some stacks.
	maxPersonPageBytes = maxPageBytes / 4

	// edgeTimeout is longer than it takes to notice that a node is down.
	edgeTimeout      = 25 * time.Second
	edgePollInterval = 20 * time.Millisecond
)

// Controller serves the requests about maintenance.
type Controller struct{ control *control.Control }

// New returns a Controller that works on the cluster state of c.
func New(c *control.Control) *Controller { return &Controller{c} }

// SetStackMaintenance begins or ends the maintenance of a stack, or changes its settings. It returns when every
// edge obeys, so that a script can go on with its migration.
func (c *Controller) SetStackMaintenance(
	ctx context.Context,
	name string,
	r shoalapi.StackMaintenanceRequest,
) (*shoalapi.StackMaintenance, error) {
	m, err := c.control.ManagerFor(ctx, roles.Operate, name)
	if err != nil {
		return nil, err
	}

	var page string
	if r.Page != nil {
		page = *r.Page
	}
	if err := checkPageEncoding(page); err != nil {
		return nil, err
	}

	err = m.Update(ctx, func(tx *store.Tx) error {
		if name == "" || (len(tx.StackServices(name)) == 0 && tx.Maintenance(name) == nil) {
			return apierr.NotFound("stack", name)
		}

		old := loadMaintenance(tx.Snapshot, name)
		next := applyMaintenanceRequest(ctx, old, r, m.Store.Now())
		if err := next.Spec.Validate(); err != nil {
			return err
		}
		if next.IsOn {
			if err := drift.CheckRoomForStack(ctx, tx.Snapshot, name); err != nil {
				return err
			}
		}
		if err := putMaintenance(tx, old, next); err != nil {
			return err
		}
		if len(next.Spec.Page) > len(old.Spec.Page) {
			return checkPageRoom(ctx, tx.Snapshot)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	// The result comes from the records, since a retried request skips the transaction.
	snap := m.Store.Snapshot()
	stored := loadMaintenance(snap, name)
	if err := awaitEdges(ctx, m, stored.Version.Index); err != nil {
		return nil, err
	}

	return describeMaintenance(snap, stored), nil
}

// awaitEdges waits until the edge on every ready node serves a version of the store.
func awaitEdges(ctx context.Context, m *control.Manager, version uint64) error {
	ctx, cancel := context.WithTimeout(ctx, edgeTimeout)
	defer cancel()

	for {
		lagging := listLaggingEdges(m, version)
		if len(lagging) == 0 {
			return nil
		}
		if wait.Sleep(ctx, edgePollInterval) != nil {
			return apierr.Refusal("the change is stored, but the edge on %s has not confirmed it: "+
				"check 'shoal edge ls', and run the command again", text.List(lagging))
		}
	}
}

func listLaggingEdges(m *control.Manager, version uint64) (hostnames []string) {
	snap := m.Store.Snapshot()
	if m.Applied == nil || snap.Edge() == nil {
		return nil
	}

	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State == swarm.NodeStateReady && snap.Edge().Spec.Selects(n) && m.Applied(n.ID) < version {
			hostnames = append(hostnames, n.Description.Hostname)
		}
	}
	slices.Sort(hostnames)
	return hostnames
}

// loadMaintenance returns a stack's record, or a new one with the defaults.
func loadMaintenance(snap *store.Snapshot, stack string) *cluster.Maintenance {
	if m, ok := store.Get[*cluster.Maintenance](snap, stack); ok {
		return m
	}
	return &cluster.Maintenance{ID: stack, Spec: cluster.MaintenanceSpec{RetryAfter: cluster.DefaultRetryAfter}}
}

func applyMaintenanceRequest(
	ctx context.Context,
	old *cluster.Maintenance,
	r shoalapi.StackMaintenanceRequest,
	now time.Time,
) *cluster.Maintenance {
	next := cluster.ShallowCopy(old)
	next.IsOn = r.IsOn
	switch who, _ := roles.PersonFrom(ctx); {
	case !r.IsOn:
		next.Since, next.By = time.Time{}, ""
	case !old.IsOn:
		next.Since, next.By = now, who.Name
	}

	if r.Page != nil {
		next.Spec.Page = *r.Page
	}
	if r.RetryAfter != nil {
		next.Spec.RetryAfter = *r.RetryAfter
	}
	if r.Allow != nil {
		next.Spec.Allow = nil
		for _, subnet := range *r.Allow {
			next.Spec.Allow = append(next.Spec.Allow, subnet.Masked())
		}
	}
	return next
}

// putMaintenance writes the record if it has changed. It refuses a maintenance that visitors would not get to see.
func putMaintenance(tx *store.Tx, old, next *cluster.Maintenance) error {
	if reflect.DeepEqual(old, next) {
		return nil
	}

	switch {
	case old.IsOn || !next.IsOn: // changing or ending it must work whatever has become of the edge
	case tx.Edge() == nil:
		return apierr.Refusal("only the edge can show a maintenance page, and it is off: run 'shoal edge enable'")
	case len(listRoutes(tx.Snapshot, next.ID)) == 0:
		return apierr.Refusal("stack %s has no route, and published ports cannot show a maintenance page:\n"+
			"give a service the label shoal.http, or run 'shoal compose -p %[1]s stop'", next.ID)
	}

	tx.Write(store.PutSpec(next))
	return nil
}

// checkPageRoom refuses maintenance pages that are too large together. snap includes the new one.
func checkPageRoom(ctx context.Context, snap *store.Snapshot) error {
	total, own := 0, 0
	for m := range store.List[*cluster.Maintenance](snap) {
		total += len(m.Spec.Page)
		if roles.Require(ctx, roles.Operate, m.ID) == nil {
			own += len(m.Spec.Page)
		}
	}

	const advice = "give a smaller page, or remove one with 'shoal stack maintenance --off --page none STACK'"
	switch isLimited := roles.Require(ctx, roles.Operate, "") != nil; {
	case total > maxPageBytes:
		return apierr.Refusal("the maintenance pages of all stacks can have %d MiB: %s", maxPageBytes>>20, advice)
	case isLimited && own > maxPersonPageBytes:
		return apierr.Refusal("the maintenance pages of your stacks can have %d MiB: %s", maxPersonPageBytes>>20,
			advice)
	}
	return nil
}

// listRoutes returns the routes that a stack's services define or serve.
func listRoutes(snap *store.Snapshot, stack string) routes.Table {
	isOwn := func(service string) bool {
		s, ok := snap.ServiceByName(service)
		return ok && s.Spec.Labels[cluster.LabelStack] == stack
	}

	var own routes.Table
	for _, s := range snap.StackServices(stack) {
		if !s.WantsEdge() {
			continue
		}

		for _, e := range routes.BuildAround(snap, s) {
			isServed := e.Route.Rule != "" && !e.IsClosed
			if isServed && (isOwn(e.Service) || slices.ContainsFunc(e.Route.Upstream.Services, isOwn)) {
				own = append(own, e)
			}
		}
	}
	return own
}

// Inspect describes a stack's maintenance, or returns nil if it has never had one.
func Inspect(snap *store.Snapshot, stack string) *shoalapi.StackMaintenance {
	if m, ok := store.Get[*cluster.Maintenance](snap, stack); ok {
		return describeMaintenance(snap, m)
	}
	return nil
}

func describeMaintenance(snap *store.Snapshot, m *cluster.Maintenance) *shoalapi.StackMaintenance {
	out := &shoalapi.StackMaintenance{
		IsOn:       m.IsOn,
		Since:      m.Since,
		By:         m.By,
		HasOwnPage: m.Spec.Page != "",
		Allow:      m.Spec.Allow,
		RetryAfter: m.Spec.RetryAfter,
	}
	if m.IsOn && snap.Console() != nil {
		out.SignInURL = findSignInURL(listRoutes(snap, m.ID))
	}
	return out
}

// findSignInURL returns where an operator signs in to the first host name that is served over HTTPS, or "". It prefers
// a route for the whole host.
func findSignInURL(table routes.Table) (url string) {
	for _, e := range table {
		if !e.Route.HTTPS || !e.Router.OnlyHosts || httproute.IsWildcard(e.Router.Hosts[0]) {
			continue
		}

		address := "https://" + e.Router.Hosts[0] + httproute.SignInPath
		if len(e.Router.Paths) == 0 {
			return address
		}
		if url == "" {
			path := base64.RawURLEncoding.EncodeToString([]byte(e.Router.Paths[0]))
			url = fmt.Sprintf("%s?%s=%s", address, httproute.ParamReturn, path)
		}
	}
	return url
}
