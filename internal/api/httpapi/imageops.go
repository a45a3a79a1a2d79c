package httpapi

import (
	"net/http"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// joinRepoTag joins a repository and a tag. It returns "" if repo is empty.
func joinRepoTag(repo, tag string) (string, error) {
	ref, err := parseRepoTag(repo, tag)
	if ref == nil {
		return "", err
	}
	return reference.FamiliarString(ref), nil
}

func (a *api) importImage(c *call, platform *ocispec.Platform) error {
	src := c.query.Get("fromSrc")
	name, err := joinRepoTag(c.query.Get("repo"), c.query.Get("tag"))
	if err != nil {
		return err
	}

	message := c.query.Get("message")
	if message == "" {
		message = "Imported from " + src
	}

	archive, err := c.openImportSource(src)
	if err != nil {
		return err
	}
	defer archive.Close()

	id, err := a.Images.Import(c.Context(), archive, engine.ImportOptions{
		Name:     name,
		Message:  message,
		Platform: platform,
		Changes:  c.query["changes"],
	})
	if err != nil {
		return err
	}

	return jsonLineWriter{c}.write(jsonstream.Message{Status: id})
}

func (a *api) pushImage(c *call) error {
	tag := c.query.Get("tag")
	ref, err := normalizeImageRef(c.pathParam, tag)
	if err != nil {
		return err
	}

	platform, err := c.queryPlatform(46)
	if err != nil {
		return err
	}

	out := &progressWriter{out: jsonLineWriter{c}}
	err = a.Images.Push(c.Context(), ref, engine.PushOptions{
		Auth:     c.registryAuth(),
		Platform: platform,
		AllTags:  tag == "" && isNameOnly(c.pathParam),
	}, out.send)
	return out.finish(err)
}

func (a *api) tagImage(c *call) error {
	name, err := joinRepoTag(c.query.Get("repo"), c.query.Get("tag"))
	if err != nil {
		return err
	}
	if name == "" {
		return invalidArgument("invalid reference format")
	}
	if err := a.Images.TagImage(c.Context(), c.pathParam, name); err != nil {
		return err
	}

	c.w.WriteHeader(http.StatusCreated)
	return nil
}

func (a *api) imageHistory(c *call) error {
	platform, err := c.queryPlatform(48)
	if err != nil {
		return err
	}

	h, err := a.Images.ImageHistory(c.Context(), c.pathParam, platform)
	if err != nil {
		return err
	}

	return c.writeJSONList(elements(h))
}

func (a *api) saveImage(c *call) error {
	names := c.query["names"]
	if c.pathParam != "" {
		names = []string{c.pathParam}
	}

	var all []string
	for _, n := range names {
		all = append(all, strings.Split(n, ",")...) // some clients join them
	}

	if len(all) == 0 {
		return invalidArgument("image name cannot be blank")
	}

	want, err := c.queryPlatforms()
	if err != nil {
		return err
	}

	c.w.Header().Set("Content-Type", mediaTypeTar)
	return a.Images.Save(c.Context(), all, want, c.w)
}

func (a *api) pruneImages(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	r, err := a.Images.PruneImages(c.Context(), filters)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, r)
}

func (a *api) login(c *call) error {
	var auth registry.AuthConfig
	if err := c.readJSON(&auth); err != nil {
		return err
	}

	token, err := a.Images.Login(c.Context(), &auth)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, registry.AuthResponse{Status: "Login Succeeded", IdentityToken: token})
}
