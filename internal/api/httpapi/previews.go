package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Previews manages the previews of stacks. Errors are as for [Control].
type Previews interface {
	PreviewRules(ctx context.Context, parent string) (*cluster.PreviewSpec, error)
	SetPreviewRules(ctx context.Context, parent string, spec cluster.PreviewSpec) error
	RemovePreviewRules(ctx context.Context, parent string) error

	Previews(ctx context.Context) ([]shoalapi.Preview, error)
	Preview(ctx context.Context, stack string) (*shoalapi.Preview, error)
	OpenPreview(ctx context.Context, r shoalapi.PreviewRequest) (*shoalapi.Preview, error)
	EndPreview(ctx context.Context, stack string) error
}

func (a *api) previewRoutes() []route {
	with := requireBackend(a.Stacks != nil, "previews")
	return []route{
		get(shoalapi.PathPreviewRules, with(serveResultFor(a.Stacks, Stacks.PreviewRules))).previewable().
			describe("getPreviewSettings", "Returns the settings for a stack's [previews](../guides/previews.md)").
			returns(cluster.PreviewSpec{}),
		post(shoalapi.PathPreviewRules, with(serveChangeFor(a.Stacks, Stacks.SetPreviewRules))).
			onLeader().previewable().
			describe("setPreviewSettings", "Replaces the settings for a stack's previews").
			takes(cluster.PreviewSpec{}).returns(struct{}{}),
		del(shoalapi.PathPreviewRules, with(serveActionFor(a.Stacks, Stacks.RemovePreviewRules))).
			onLeader().previewable().
			describe("removePreviewSettings", "Removes a stack's previews and their settings").
			returns(struct{}{}),
		get(shoalapi.PathPreviews, with(serveResult(a.Stacks, Stacks.Previews))).previewable().
			describe("listPreviews", "Lists the previews").
			returns([]shoalapi.Preview{}),
		post(shoalapi.PathPreviews, with(serveRequest(a.Stacks, Stacks.OpenPreview))).onLeader().previewable().
			describe("openPreview", "Creates or renews a preview").
			takes(shoalapi.PreviewRequest{}).returns(shoalapi.Preview{}),
		get(shoalapi.PathPreview, with(serveResultFor(a.Stacks, Stacks.Preview))).previewable().
			describe("getPreview", "Returns a preview by the name of its own stack").
			returns(shoalapi.Preview{}),
		del(shoalapi.PathPreview, with(serveActionFor(a.Stacks, Stacks.EndPreview))).onLeader().previewable().
			describe("removePreview", "Removes a preview").
			returns(struct{}{}),
	}
}
