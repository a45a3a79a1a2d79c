package control

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// anyHost stands for the hosts that a rule matches without naming them.
	anyHost = "*"
	// patternMark precedes the pattern of a HostRegexp.
	patternMark = "~"
)

// Edge describes the edge as far as the records show it.
func (c *Control) Edge(ctx context.Context) (*cluster.EdgeStatus, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	return DescribeEdge(visible.To(ctx), snap, m.Store.Now()), nil
}

// DescribeEdge returns what a person gets of the edge's settings, nodes and routes.
func DescribeEdge(view visible.View, snap *store.Snapshot, now time.Time) *cluster.EdgeStatus {
	out := &cluster.EdgeStatus{Nodes: []cluster.EdgeNode{}, Routes: []cluster.EdgeRoute{}}
	if e, ok := store.Get[*cluster.Edge](snap, cluster.SingletonID); ok {
		out.Enabled = e.Enabled
		out.Spec = e.Spec
	}
	if !out.Enabled {
		return visible.Public(view, out)
	}

	for n := range store.List[*cluster.Node](snap) {
		if out.Spec.Selects(n) {
			out.Nodes = append(out.Nodes, describeEdgeNode(n))
		}
	}

	out.Warnings = routes.ReadTraefikConfig(snap, out.Spec.TraefikConfig).Warnings()
	out = visible.Public(view, out)

	for _, e := range routes.Build(snap) {
		var stack string // the console's route has none
		if s, ok := snap.ServiceByName(e.Service); ok {
			_, stack = s.Subject()
		}
		if !view.SeesStack(stack) {
			continue
		}

		e.Problem = describeProblem(view, snap, e)
		for _, row := range describeRoute(snap, e, now) {
			out.Routes = append(out.Routes, view.EdgeRoute(snap, stack, row))
		}
	}

	slices.SortFunc(out.Nodes, func(a, b cluster.EdgeNode) int { return cmp.Compare(a.Hostname, b.Hostname) })
	slices.SortStableFunc(out.Routes, func(a, b cluster.EdgeRoute) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Path, b.Path))
	})
	return out
}

// describeProblem returns why a route does not serve, or "". It names no service that the person does not see.
func describeProblem(view visible.View, snap *store.Snapshot, e *routes.Entry) string {
	if slices.Contains(view.ServiceNames(snap, e.Rivals), visible.Hidden) {
		return "it conflicts with the labels of another stack's service: ask an admin"
	}
	return e.Problem
}

func describeEdgeNode(n *cluster.Node) cluster.EdgeNode {
	out := cluster.EdgeNode{ID: n.ID, Hostname: n.Description.Hostname}
	if n.Status.State == swarm.NodeStateDown {
		out.Problem = "the node is down"
	}
	return out
}

// describeRoute returns one row for each host of a route.
func describeRoute(snap *store.Snapshot, e *routes.Entry, now time.Time) (rows []cluster.EdgeRoute) {
	base := cluster.EdgeRoute{
		Name:        e.Route.Name,
		Rule:        e.WrittenRule(),
		Path:        cmp.Or(strings.Join(e.Router.Paths, ","), "/"),
		Service:     cmp.Or(strings.Join(e.Route.Upstream.Services, ","), e.Service),
		Port:        e.Route.Upstream.Port,
		Certificate: cluster.CertificateNone,

		RequiresSignIn: e.Route.Access.SignIn,
		HasOpenPaths:   e.Route.Access.Open != "",
		InMaintenance:  e.Route.Access.Maintenance != "",
	}
	for _, name := range e.Route.Upstream.Services {
		if svc, ok := snap.ServiceByName(name); ok {
			for _, t := range reachableTasks(snap, svc) {
				base.Running++
				base.Port = e.Route.Upstream.PortFor(t.ExposedPort)
			}
			base.Desired += status.CountTasks(snap, svc).DesiredTasks
		}
	}

	for _, host := range listHosts(e) {
		row := base
		row.Host = host
		if e.Problem != "" {
			row.Problems = []string{e.Problem}
		}
		switch own := e.OwnCertificateOf(host); {
		case !e.Route.HTTPS || e.NeedsNoCertificate:
		case own != nil && !strings.HasPrefix(host, patternMark):
			describeOwnCertificateOf(&row, own, now)
		default:
			describeCertificate(snap, &row, e.CertificateName(host), now)
		}

		rows = append(rows, row)
	}

	return rows
}

// listHosts returns the route's host names, after what it matches without naming it.
func listHosts(e *routes.Entry) (hosts []string) {
	rule, _ := httproute.ParseRule(e.Route.Rule) // an entry without a rule stands for any host
	if !rule.LimitsHosts {
		hosts = append(hosts, anyHost)
	}
	if !rule.OnlyHosts {
		for _, pattern := range rule.HostPatterns {
			hosts = append(hosts, patternMark+pattern)
		}
	}
	return append(hosts, e.Router.Hosts...)
}

// reachableTasks leaves out the tasks from before the service's first route, which have no mesh address.
func reachableTasks(snap *store.Snapshot, svc *cluster.Service) (tasks []*cluster.Task) {
	mesh, ok := snap.IngressNetwork()
	for t := range snap.TasksByService(svc.ID) {
		if ok && t.Status.State == swarm.TaskStateRunning && t.WantsToRun() && t.Address(mesh.ID).IsValid() {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// describeOwnCertificateOf names the secret only in a field of its own, since operators see the problems.
func describeOwnCertificateOf(row *cluster.EdgeRoute, cert *cluster.OwnCertificate, now time.Time) {
	row.CertificateSource = cluster.CertificateOwn
	row.CertificateSecret = cert.Secret
	row.Issuer = cert.Issuer
	row.NotAfter = cert.NotAfter

	row.Certificate = cluster.CertificateValid
	if now.After(cert.NotAfter) {
		row.Certificate = cluster.CertificateExpired
	}
	if cert.EndsSoon(now) {
		row.CertificateProblem = describeEnd(cert, now) + ": an admin must replace it; see 'shoal edge cert ls'"
		row.Problems = append(row.Problems, row.CertificateProblem)
	}
}

func describeCertificate(snap *store.Snapshot, row *cluster.EdgeRoute, name string, now time.Time) {
	unnamed := row.Host == anyHost || strings.HasPrefix(row.Host, patternMark)
	if _, err := netip.ParseAddr(row.Host); err == nil || unnamed {
		row.Certificate = cluster.CertificateSelfSigned
		row.CertificateProblem = "only host names in Host() or tls.domains get a certificate"
		row.Problems = append(row.Problems, row.CertificateProblem)
		return
	}

	row.Certificate = cluster.CertificateWaiting
	row.CertificateSource = cluster.CertificateOrdered
	cert, ok := store.Get[*cluster.Certificate](snap, name)
	if !ok {
		return
	}

	problem := cert.Problem
	if cert.Issued() {
		problem = "cannot renew: " + problem
		row.NotAfter = cert.NotAfter
		row.Certificate = cluster.CertificateValid
		if now.After(cert.NotAfter) {
			row.Certificate = cluster.CertificateExpired
		}
	}

	if cert.Problem != "" {
		row.CertificateProblem = problem
	}
	if cert.RenewAt.After(now) {
		row.NextOrder = cert.RenewAt
	}
	if wait := cert.RetryAt.Sub(now); wait > 0 {
		row.NextOrder = cert.RetryAt
		problem += "; next order in " + wait.Round(time.Second).String() + ", or now with 'shoal edge enable'"
	}
	if cert.Problem != "" {
		row.Problems = append(row.Problems, problem)
	}
}
