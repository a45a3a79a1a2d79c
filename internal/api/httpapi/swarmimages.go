package httpapi

import (
	"compress/gzip"
	"context"
	"io"
	"net/http"

	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// SwarmImages manages the images that the swarm keeps. Errors are as for [Control].
type SwarmImages interface {
	// SwarmImages lists them all or, unless stack is "", those made for it.
	SwarmImages(ctx context.Context, stack string) ([]shoalapi.SwarmImage, error)
	// DescribePushed looks an image up in the records. It returns nil and no error if that is left to the engine.
	DescribePushed(ctx context.Context, ref string) (*registry.DistributionInspect, error)
	// AddImage returns NotFound if a node lacks its part.
	AddImage(ctx context.Context, req shoalapi.AddImage) (*shoalapi.SwarmImage, error)
	// Builders chooses the platforms and nodes for the build of a service with these constraints.
	Builders(ctx context.Context, stack string, constraints []string) (*shoalapi.Builders, error)
	// AllowBuilder checks that the caller may have the node build a service's image, and records it.
	AllowBuilder(ctx context.Context, nodeID, stack, service string) error
	// CheckBuild checks that the caller may ask for the build. It and CheckFiles work on any node.
	CheckBuild(ctx context.Context, stack string, b *shoalapi.Build) (isFenced bool, err error)
	// CheckFiles checks that the caller may send files for the stack.
	CheckFiles(ctx context.Context, stack string) error
}

func (a *api) swarmImageRoutes() []route {
	with := requireBackend(a.SwarmImages != nil, "the swarm's images")
	return []route{
		get(shoalapi.PathImages, with(a.listSwarmImages)).previewable().
			describe("listImages", "Lists the swarm's images, with their copies and users").
			query(textParam("stack", "Selects the images of one stack")).
			returns([]shoalapi.SwarmImage{}),
		post(shoalapi.PathImages, with(serveRequest(a.SwarmImages, SwarmImages.AddImage))).onLeader().previewable().
			describe("addImage", "Adds an image whose parts are on nodes to the swarm's images").
			takes(shoalapi.AddImage{}).returns(shoalapi.SwarmImage{}),

		get(shoalapi.PathBuilders, with(a.forThisRelease(a.listBuilders))).previewable().
			describe("listBuilders",
				"Returns the platforms that a service needs, and the nodes that may build its image").
			query(
				textParam("stack", "The service's stack"),
				listParam("constraint", "A placement constraint of the service"),
			).
			returns(shoalapi.Builders{}),
		post(shoalapi.PathBuilderUse, with(a.allowBuilder)).onLeader().
			describe("authorizeBuild", "Authorizes and audits a build on a node").
			query(
				textParam("stack", "The service's stack"),
				textParam("service", "The service to build"),
			).
			internal(),
		post(shoalapi.PathFiles, with(a.importFiles)).onThisNode().upload().
			describe("importFiles", "Turns a tar archive of up to 1 GiB into an image without a name or platform").
			query(
				textParam("stack", "The stack that will use the files"),
				textParam("base", "An image of earlier files, to which the archive adds a layer"),
			).
			takesMedia(mediaTypeTar).returns(shoalapi.AddImagePart{}).worksOnAnyNode(),
		get(shoalapi.PathFiles, with(a.listFiles)).
			describe("listFiles", "Lists the files that an import begins with if it has this base").
			query(textParam("stack", "The image's stack"), textParam("base", "The image's ID")).
			internal(),
	}
}

func (a *api) listSwarmImages(c *call) error {
	images, err := a.SwarmImages.SwarmImages(c.Context(), c.query.Get("stack"))
	if err != nil {
		return err
	}
	return c.writeJSONList(elements(images))
}

func (a *api) listBuilders(c *call) error {
	builders, err := a.SwarmImages.Builders(c.Context(), c.query.Get("stack"), c.query["constraint"])
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, builders)
}

func (a *api) allowBuilder(c *call) error {
	return a.SwarmImages.AllowBuilder(c.Context(), c.pathParam, c.query.Get("stack"), c.query.Get("service"))
}

func (a *api) importFiles(c *call) error {
	stack := c.query.Get("stack")
	if err := a.SwarmImages.CheckFiles(c.Context(), stack); err != nil {
		return err
	}

	archive, err := plainBody(c)
	if err != nil {
		return invalidArgument("invalid archive: %s", err)
	}

	limited := http.MaxBytesReader(nil, archive, shoalapi.MaxFilesSize)
	id, err := a.Images.ImportFiles(c.Context(), limited, stack, c.query.Get("base"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, shoalapi.AddImagePart{Digest: id})
}

func (a *api) listFiles(c *call) error {
	stack := c.query.Get("stack")
	if err := a.SwarmImages.CheckFiles(c.Context(), stack); err != nil {
		return err
	}

	entries, err := a.Images.ListFiles(c.Context(), c.query.Get("base"), stack)
	if err != nil {
		return err
	}
	return c.writeFileList(entries)
}

// plainBody returns a request's body without its Content-Encoding.
func plainBody(c *call) (io.ReadCloser, error) {
	if c.Header.Get("Content-Encoding") == "gzip" {
		return gzip.NewReader(c.Body)
	}
	return c.Body, nil
}
