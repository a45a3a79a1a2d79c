package httpapi

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/registryauth"
)

func (a *api) imageRoutes() []route {
	with := requireBackend(a.Images != nil, "images")
	return []route{
		post("/images/create", with(a.createImage)).onThisNode().upload(),
		post("/images/{name*}/push", with(a.pushImage)).onThisNode().noTimeout().endsWithClient(),
		post("/images/{name*}/tag", with(a.tagImage)).onThisNode(),
		get("/images/{name*}/history", with(a.imageHistory)),
		get("/images/{name*}/get", with(a.saveImage)).noTimeout(),
		get("/images/get", with(a.saveImage)).noTimeout(),
		post("/images/prune", with(a.pruneImages)).onThisNode().noTimeout(),
		post("/auth", with(a.login)).onThisNode().endsWithClient(),
		post("/images/load", with(a.loadImage)).onThisNode().upload(),
		get("/images/json", with(a.listImages)),
		get("/images/{name*}/json", with(a.inspectImage)),
		del("/images/{name*}", with(a.removeImage)).onThisNode(),
		get("/distribution/{name*}/json", with(a.inspectDistribution)),
	}
}

// normalizeImageRef combines a name and an optional tag or digest into a familiar reference. The default tag is
// latest.
func normalizeImageRef(name, tag string) (string, error) {
	ref, err := reference.ParseNormalizedNamed(strings.TrimSuffix(name, ":"))
	if err != nil {
		return "", invalidArgument("%s", err)
	}

	if tag != "" {
		if d, derr := digest.Parse(tag); derr == nil {
			ref, err = reference.WithDigest(reference.TrimNamed(ref), d)
		} else {
			ref, err = reference.WithTag(ref, tag)
		}
		if err != nil {
			return "", invalidArgument("%s", err)
		}
	}

	if n := reference.FamiliarName(ref); n == "scratch" {
		return "", errdefs.ErrPermissionDenied.WithMessage("'scratch' is a reserved name")
	}

	return reference.FamiliarString(reference.TagNameOnly(ref)), nil
}

func (a *api) createImage(c *call) error {
	platform, err := parsePlatform(c.query.Get("platform"))
	if err != nil {
		return err
	}

	from := c.query.Get("fromImage")
	if from == "" {
		return a.importImage(c, platform)
	}

	ref, err := normalizeImageRef(from, c.query.Get("tag"))
	if err != nil {
		return err
	}

	out := &progressWriter{out: jsonLineWriter{c}}
	err = a.tryLogins(c, ref, func(auth *registry.AuthConfig) error {
		return a.Images.Pull(c.Context(), ref, engine.PullOptions{
			Auth:     auth,
			Platform: platform,
			AllTags:  c.query.Get("tag") == "" && isNameOnly(from),
		}, out.send)
	})
	return out.finish(err)
}

// isNameOnly reports whether an image name has neither tag nor digest.
func isNameOnly(name string) bool {
	ref, err := reference.ParseNormalizedNamed(strings.TrimSuffix(name, ":"))
	return err == nil && reference.IsNameOnly(ref)
}

func (a *api) loadImage(c *call) error {
	want, err := c.queryPlatforms()
	if err != nil {
		return err
	}

	names, err := a.Images.Load(c.Context(), c.Body)
	if err != nil {
		return err
	}

	for _, n := range names {
		for i := range want {
			if _, err := a.Images.InspectImage(c.Context(), n, &want[i]); errdefs.IsNotFound(err) {
				return errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
					"image %s was loaded, but doesn't provide the requested platform (%s)",
					n, platforms.FormatAll(want[i])))
			} else if err != nil {
				return err
			}
		}
	}

	out := jsonLineWriter{c}
	for _, n := range names {
		prefix := "Loaded image: "
		if strings.HasPrefix(n, "sha256:") {
			prefix = "Loaded image ID: "
		}

		if err := out.write(jsonstream.Message{Stream: prefix + n + "\n"}); err != nil {
			return nil // the client is gone
		}
	}

	if len(names) == 0 {
		return invalidArgument("the archive holds no image")
	}

	return nil
}

func (a *api) listImages(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	if v := c.query.Get("filter"); v != "" && !c.versionAtLeast(25) && len(filters["reference"]) == 0 {
		if filters == nil {
			filters = map[string][]string{}
		}

		filters["reference"] = []string{v}
	}

	if c.versionAtLeast(54) && c.queryBool("identity") && !c.queryBool("manifests") {
		return invalidArgument("conflicting options: identity requires manifests=1")
	}

	images, err := a.Images.Images(c.Context(), engine.ImageListOptions{
		All:        c.queryBool("all"),
		SharedSize: c.versionAtLeast(42) && c.queryBool("shared-size"),
		Identity:   c.versionAtLeast(54) && c.queryBool("identity"),
		Filters:    filters,
	})
	if err != nil {
		return err
	}

	for i := range images {
		img := &images[i]
		if !c.versionAtLeast(43) && len(img.RepoTags) == 0 && len(img.RepoDigests) == 0 {
			img.RepoTags = []string{"<none>:<none>"}
			img.RepoDigests = []string{"<none>@<none>"}
		}

		if !c.versionAtLeast(47) || !c.queryBool("manifests") {
			img.Manifests = nil
		}
	}

	return c.writeJSONList(elements(images))
}

func (a *api) inspectImage(c *call) error {
	platform, err := c.queryPlatform(49)
	if err != nil {
		return err
	}

	manifests := c.versionAtLeast(48) && c.queryBool("manifests")
	if manifests && platform != nil {
		return invalidArgument("conflicting options: manifests and platform options cannot both be set")
	}

	img, err := a.Images.InspectImage(c.Context(), c.pathParam, platform)
	if err != nil {
		return err
	}

	r := *img
	if !manifests {
		r.Manifests = nil
	}

	r.RepoTags = nonNil(r.RepoTags)
	r.RepoDigests = nonNil(r.RepoDigests)
	return c.writeJSON(http.StatusOK, &r)
}

func (a *api) removeImage(c *call) error {
	if strings.TrimSpace(c.pathParam) == "" {
		return invalidArgument("image name cannot be blank")
	}

	want, err := decodePlatforms(c.query["platforms"])
	if err != nil {
		return err
	}

	var removed []image.DeleteResponse
	switch force := c.queryBool("force"); {
	case len(want) == 0:
		removed, err = a.Images.RemoveImage(c.Context(), c.pathParam, force)
	case force:
		removed, err = a.Images.RemovePlatforms(c.Context(), c.pathParam, want)
	default:
		err = invalidArgument(
			"Content will be removed from all images referencing this variant. Use --force to force delete.")
	}
	if err != nil {
		return err
	}

	return c.writeJSONList(elements(removed))
}

func (a *api) inspectDistribution(c *call) error {
	ref, err := normalizeImageRef(c.pathParam, "")
	if err != nil {
		return err
	}

	var d *registry.DistributionInspect
	if a.SwarmImages != nil {
		d, err = a.SwarmImages.DescribePushed(c.Context(), ref)
	}
	if d == nil && err == nil {
		err = a.tryLogins(c, ref, func(auth *registry.AuthConfig) (err error) {
			d, err = a.Images.Distribution(c.Context(), ref, auth)
			return err
		})
	}

	// As in Docker, this route answers 401 where a pull answers 404. So 404 means that the registry lacks the image.
	if registryauth.IsRefusal(err) {
		return errdefs.ErrUnauthenticated.WithMessage(err.Error())
	}
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, d)
}
