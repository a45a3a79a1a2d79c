package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/edge/routes"
)

// EnableEdge enables the edge or replaces its settings. Failed orders are retried at once.
func (c *Control) EnableEdge(ctx context.Context, spec cluster.EdgeSpec) error {
	if err := spec.Validate(); err != nil {
		return err
	}

	return c.Write(ctx, func(tx *store.Tx) error {
		if !slices.ContainsFunc(slices.Collect(store.List[*cluster.Node](tx.Snapshot)), spec.Selects) {
			return invalidArgument("no node meets the constraints %q: label one with 'node update --label-add' first",
				spec.Constraints)
		}

		spec := spec // the transaction may be repeated
		settleAccessLog(tx.Snapshot, &spec)
		if err := skipServices(tx, &spec); err != nil { // first, since the edge need not understand their labels
			return err
		}
		if err := checkEdgeSettings(tx, &spec); err != nil {
			return err
		}
		if err := checkEdgeAccess(tx, &spec); err != nil {
			return err
		}

		if tx.Edge() == nil {
			for _, p := range cluster.EdgePorts() {
				id := cluster.ClaimPort(p.Protocol, p.Port)
				tx.Write(store.Create(&cluster.Claim{ID: id, Owner: cluster.EdgeOwner}))
			}
		}

		putEdge(tx, spec)
		if _, err := checkLocks(ctx, tx, false); err != nil {
			return err
		}

		for cert := range store.List[*cluster.Certificate](tx.Snapshot) {
			if !cert.RetryAt.IsZero() {
				cert = new(*cert)
				cert.RetryAt = time.Time{}
				tx.Write(store.PutSpec(cert))
			}
		}

		return nil
	})
}

func putEdge(tx *store.Tx, spec cluster.EdgeSpec) {
	e := cluster.Edge{ID: cluster.SingletonID, Token: cluster.NewID()}
	if old, ok := store.Get[*cluster.Edge](tx.Snapshot, cluster.SingletonID); ok {
		e = *old
	}

	e.Enabled = true
	e.Spec = spec
	tx.Write(store.PutSpec(&e))
}

// checkEdgeSettings returns an error that lists everything in the way of new settings. It passes those that change
// neither how labels are read nor where, so that a blocked route does not stand in the way of a certificate.
func checkEdgeSettings(tx *store.Tx, spec *cluster.EdgeSpec) error {
	old := tx.Edge()
	sameReading := old != nil && old.Spec.TraefikConfig == spec.TraefikConfig &&
		slices.Equal(old.Spec.EntryPoints.HTTP, spec.EntryPoints.HTTP) &&
		slices.Equal(old.Spec.EntryPoints.HTTPS, spec.EntryPoints.HTTPS)
	if sameReading && slices.Equal(old.Spec.Constraints, spec.Constraints) {
		return nil
	}

	var obstacles []string
	heading := "cannot change the edge:\n"
	if old == nil {
		obstacles = findPortObstacles(tx.Snapshot)
		heading = "cannot enable the edge:\n"
	}
	if !sameReading {
		obstacles = append(obstacles, findLabelErrors(tx.Snapshot, spec)...)
	}
	if len(obstacles) > 0 {
		return errdefs.ErrFailedPrecondition.WithMessage(heading + strings.Join(obstacles, "\n"))
	}
	return nil
}

// findPortObstacles describes what keeps the edge from listening, or from reaching tasks.
func findPortObstacles(snap *store.Snapshot) (obstacles []string) {
	if _, ok := snap.IngressNetwork(); !ok {
		obstacles = append(obstacles, "there is no ingress network: run 'network create --driver overlay --ingress'")
	}

	if c := snap.Console(); c != nil && slices.Contains(cluster.EdgePorts(), c.Spec.HostPort()) {
		obstacles = append(obstacles, "the console has one of its ports: run 'shoal console serve --port 8443'")
	}

	for s := range store.List[*cluster.Service](snap) {
		if port, ok := findEdgePort(s); ok {
			obstacles = append(obstacles, fmt.Sprintf(
				"service %s publishes port %d/%s: remove the service or the port",
				s.Spec.Name, port.Port, port.Protocol))
		}
	}

	return obstacles
}

// findEdgePort returns a port of the edge that s publishes, in either mode.
func findEdgePort(s *cluster.Service) (cluster.HostPort, bool) {
	for _, p := range endpointSpec(s.Spec).Ports {
		port := cluster.HostPort{Protocol: portProtocol(p), Port: p.PublishedPort}
		if slices.Contains(cluster.EdgePorts(), port) {
			return port, true
		}
	}
	return cluster.HostPort{}, false
}

func describeLabelError(s *cluster.Service, err error) string {
	return fmt.Sprintf("service %s: %s\n(with the label %s=false, the edge ignores the service)",
		s.Spec.Name, err, labels.Edge)
}

// DisableEdge stops the edge and frees its ports. It keeps the settings and certificates.
func (c *Control) DisableEdge(ctx context.Context) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		if tx.Edge() == nil {
			return nil
		}

		e := *tx.Edge()
		e.Enabled = false
		tx.Write(store.PutSpec(&e))

		for claim := range store.ListPrefix[*cluster.Claim](tx.Snapshot, "port/") {
			if claim.Owner == cluster.EdgeOwner {
				tx.Write(store.Delete(claim))
			}
		}

		_, err := checkLocks(ctx, tx, false) // it stores the routes' locks, for when the edge is back
		return err
	})
}

// checkEdge rejects a service that takes a port of the enabled edge or has labels that it does not support.
func checkEdge(snap *store.Snapshot, s *cluster.Service) error {
	if snap.Edge() == nil {
		return nil
	}
	if port, ok := findEdgePort(s); ok {
		return invalidArgument("port '%d' is already in use by the edge: "+
			"give the service a host name instead (the label shoal.http, or --http), or run 'shoal edge disable'", port.Port)
	}
	if !s.WantsEdge() {
		return nil
	}

	settings := &snap.Edge().Spec
	if err := checkLabels(settings, routes.ReadTraefikConfig(snap, settings.TraefikConfig), s); err != nil {
		return invalidArgument("%s", describeLabelError(s, err))
	}
	return nil
}

// DescribeBlockedRoutes explains, by service, the routes of a stack that respond with 503 because of their labels
// or a lock.
func DescribeBlockedRoutes(view visible.View, snap *store.Snapshot, stack string) map[string][]string {
	if snap.Edge() == nil {
		return nil
	}

	blocked := map[string][]string{}
	for _, e := range routes.ListBlocked(snap, stack) {
		sentence := "a route responds with 503 because of its labels or a lock"
		if view.SeesValues(stack) { // the problem can quote a label
			sentence = fmt.Sprintf("route %q: %s", e.WrittenRule(), describeProblem(view, snap, e))
		}
		if !slices.Contains(blocked[e.Service], sentence) {
			blocked[e.Service] = append(blocked[e.Service], sentence)
		}
	}
	return blocked
}

// EdgeWarnings explains why routes of the stored service s do not serve. These are no errors, since the
// services of a stack are deployed one at a time.
func EdgeWarnings(view visible.View, snap *store.Snapshot, s *cluster.Service) (warnings []string) {
	if snap.Edge() == nil {
		// The deploy says so beside that address.
		hasAddress := cluster.IsComposeMode(s.Spec.Labels) && len(cluster.PortsOf(&s.Spec)) > 0
		if sites, ok := s.Spec.Labels[labels.HTTP]; ok && !hasAddress {
			return []string{fmt.Sprintf("%q is not served until you run 'shoal edge enable'", sites)}
		}
		return nil
	}
	if !s.WantsEdge() {
		if sites, ok := s.Spec.Labels[labels.HTTP]; ok && slices.Contains(snap.EdgeSettings().Skipped, s.Spec.Name) {
			return []string{fmt.Sprintf("%q is not served, since 'shoal edge enable' has skipped the service: "+
				"to serve it, give it the label %s=true", sites, labels.Edge)}
		}
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && hasTraefikRoutes(c.Labels) {
			return []string{"the edge reads no labels of containers: move them to deploy.labels, or use --label"}
		}
		return ignoredLabelWarnings(s)
	}

	warnings = ignoredLabelWarnings(s)
	table := routes.BuildAround(snap, s)
	trustsProxies := len(snap.Edge().Spec.TrustedProxies) > 0 || snap.Edge().Spec.TrustCloudflare
	if !trustsProxies {
		warnings = append(warnings, signInWarnings(table, s)...)
	}

	for _, e := range table {
		switch {
		case e.Service != s.Spec.Name, e.IsClosed: // the check of the locks names those
		case e.Problem != "":
			warnings = append(warnings, fmt.Sprintf("route %q: %s", e.Route.Rule, describeProblem(view, snap, e)))
		case !trustsProxies && slices.ContainsFunc(e.Route.Middlewares, needsTrustedProxy):
			warnings = append(warnings, fmt.Sprintf("route %q refuses everyone: its ipstrategy reads X-Forwarded-For, "+
				"which needs 'shoal edge enable --trusted-proxy'", e.Route.Rule))
		case table.MayHaveLostTLS(e):
			warnings = append(warnings, fmt.Sprintf("route %q serves only HTTP: "+
				"give its router tls=true, or entrypoints=web if that is intended", e.Route.Rule))
		}
	}

	return slices.Compact(warnings)
}
