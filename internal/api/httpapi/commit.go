package httpapi

import (
	"net/http"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

func (a *api) commitRoutes() []route {
	return []route{post("/commit", a.withContainers(a.commitContainer)).onThisNode().noTimeout()}
}

func (a *api) commitContainer(c *call) error {
	o := engine.CommitOptions{
		Author:  c.query.Get("author"),
		Comment: c.query.Get("comment"),
		Changes: c.query["changes"],
		Pause:   !c.query.Has("pause") || c.queryBool("pause"),
	}
	if err := c.readJSON(&o.Config); err != nil {
		return err
	}

	var err error
	o.Ref, err = parseRepoTag(c.query.Get("repo"), c.query.Get("tag"))
	if err != nil {
		return err
	}

	id, err := a.Containers.Commit(c.Context(), c.query.Get("container"), o)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusCreated, container.CommitResponse{ID: id})
}

// parseRepoTag returns the reference for a new image, or nil if repo is empty.
func parseRepoTag(repo, tag string) (reference.NamedTagged, error) {
	if repo == "" {
		return nil, nil
	}

	ref, err := reference.ParseNormalizedNamed(repo)
	if err != nil {
		return nil, invalidArgument("%s", err)
	}
	if _, ok := ref.(reference.Digested); ok {
		return nil, invalidArgument("cannot import digest reference")
	}

	if tag != "" {
		named, err := reference.WithTag(ref, tag)
		if err != nil {
			return nil, invalidArgument("%s", err)
		}

		return named, nil
	}

	named, ok := reference.TagNameOnly(ref).(reference.NamedTagged)
	if !ok {
		return nil, invalidArgument("unexpected reference: %q", ref.String())
	}

	return named, nil
}
