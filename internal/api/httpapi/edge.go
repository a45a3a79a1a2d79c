package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Edge manages the swarm's HTTP proxy. Errors are as for [Control].
type Edge interface {
	// Edge describes the settings, routes and certificates. CheckEdge also asks the nodes that serve them.
	Edge(ctx context.Context) (*cluster.EdgeStatus, error)
	CheckEdge(ctx context.Context) (*cluster.EdgeStatus, error)
	// EnableEdge enables the edge or replaces its settings. It returns FailedPrecondition if a service is in the way.
	EnableEdge(ctx context.Context, spec cluster.EdgeSpec) error
	DisableEdge(ctx context.Context) error

	// These manage the admins' certificates, by the names of their secrets.
	EdgeCertificates(ctx context.Context) ([]shoalapi.EdgeCertificate, error)
	AddEdgeCertificate(ctx context.Context, secret string) (*shoalapi.EdgeCertificate, error)
	RemoveEdgeCertificate(ctx context.Context, secret string) error
}

func (a *api) edgeRoutes() []route {
	with := requireBackend(a.Edge != nil, "edge routes")
	return []route{
		get(shoalapi.PathEdge, with(a.inspectEdge)).previewable().
			describe("getEdge", "Returns the settings, routes and certificates of the edge, Shoal's reverse proxy").
			query(boolParam("check", "Also asks the nodes")).
			returns(cluster.EdgeStatus{}),
		post(shoalapi.PathEdgeEnable, with(serveChange(a.Edge, Edge.EnableEdge))).onLeader().previewable().
			describe("enableEdge", "Enables the edge, or replaces its settings").
			takes(cluster.EdgeSpec{}),
		post(shoalapi.PathEdgeDisable, with(serveAction(a.Edge, Edge.DisableEdge))).onLeader().previewable().
			describe("disableEdge", "Disables the edge"),
		get(shoalapi.PathEdgeCertificates, with(serveResult(a.Edge, Edge.EdgeCertificates))).previewable().
			describe("listCertificates", "Lists the custom certificates").
			returns([]shoalapi.EdgeCertificate{}),
		post(shoalapi.PathEdgeCertificate, with(serveResultFor(a.Edge, Edge.AddEdgeCertificate))).
			onLeader().previewable().
			describe("addCertificate", "Serves the certificate in the secret with this name").
			returns(shoalapi.EdgeCertificate{}),
		del(shoalapi.PathEdgeCertificate, with(serveActionFor(a.Edge, Edge.RemoveEdgeCertificate))).
			onLeader().previewable().
			describe("removeCertificate", "Stops serving a custom certificate"),
	}
}

func (a *api) inspectEdge(c *call) error {
	describe := a.Edge.Edge
	if c.queryBool("check") {
		describe = a.Edge.CheckEdge
	}

	status, err := describe(c.Context())
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, status)
}
