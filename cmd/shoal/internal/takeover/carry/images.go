package carry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/jsonmessage"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// registryTimeout limits a question to a registry.
	registryTimeout = 20 * time.Second
	// loadedRepository holds the swarm's images that have come from Docker.
	loadedRepository = cluster.SwarmImageHost + "/docker"
)

// imageRoute is how an image gets to Shoal.
type imageRoute struct {
	// ids holds the image's ID in Docker, by node. If it is empty, the name stays as it is.
	ids map[string]string
	// tag is the name without a digest, or "" if it has no tag.
	tag string
	// isTagCurrent means that in Docker the tag still names what runs.
	isTagCurrent bool

	// pinned is the name with a digest under which a registry has what runs. If it is empty, the image is loaded.
	pinned string
	// hasDigest means that Docker has pulled or pushed the image, and isTagPublic that a registry knows the tag.
	hasDigest, isTagPublic bool
}

func (r imageRoute) nodes() []string { return slices.Sorted(maps.Keys(r.ids)) }

// isMixed reports whether the nodes run different images.
func (r imageRoute) isMixed() bool {
	return len(slices.Compact(slices.Sorted(maps.Values(r.ids)))) > 1
}

// keepsTag reports whether a service's loaded image goes on under its tag, so that the next deploy changes nothing.
// That is for an image which has never been near a registry, since a node prefers the registry's image of a tag.
func (r imageRoute) keepsTag() bool {
	return r.isMixed() || r.isTagCurrent && !r.hasDigest && !r.isTagPublic
}

func (c *carrier) findRoute(ctx context.Context, image Image, login string) (imageRoute, error) {
	r := imageRoute{ids: image.IDs}
	tag, digest := cluster.SplitDigest(image.Name)
	r.tag, r.isTagCurrent = tag, tag != "" && digest == ""
	if len(r.ids) == 0 {
		r.ids = c.findIdleImage(ctx, image.Name)
	}

	var digests []string // those that all nodes know
	for i, node := range r.nodes() {
		n, err := c.fleet.Node(node)
		if err != nil {
			return r, err
		}

		found, err := n.Docker.ImageInspect(ctx, r.ids[node])
		if err != nil {
			return r, fmt.Errorf("the image of %s on %s: %w", image.Owner, node, err)
		}

		own := pinNames(image.Name, found.RepoDigests)
		if i == 0 {
			digests = own
		}

		digests = slices.DeleteFunc(digests, func(d string) bool { return !slices.Contains(own, d) })
		r.hasDigest = r.hasDigest || isFromRegistry(found)
		r.isTagCurrent = r.isTagCurrent && slices.ContainsFunc(found.RepoTags, func(t string) bool {
			return cluster.ImageName(t) == tag
		})
	}

	for _, pinned := range digests {
		if c.isInRegistry(ctx, pinned, login) {
			r.pinned = pinned
			return r, nil
		}
	}

	r.isTagPublic = len(r.ids) > 0 && tag != "" && c.isInRegistry(ctx, tag, login)
	return r, context.Cause(ctx)
}

// isFromRegistry reports whether Docker is known to have pulled or pushed an image. Its containerd store gives every
// tag a digest, which is the image's ID.
func isFromRegistry(found client.ImageInspectResult) bool {
	return found.Identity != nil && len(found.Identity.Pull) > 0 ||
		slices.ContainsFunc(found.RepoDigests, func(d string) bool { return !strings.HasSuffix(d, "@"+found.ID) })
}

// findIdleImage returns the ID that a name has on the first node that knows it, for a service without a task.
func (c *carrier) findIdleImage(ctx context.Context, name string) map[string]string {
	for _, n := range c.fleet.Nodes {
		if found, err := n.Docker.ImageInspect(ctx, name); err == nil {
			return map[string]string{n.Name: found.ID}
		}
	}

	return nil
}

// pinNames returns the name with each of the digests that its repository has among repoDigests. Its own comes first.
func pinNames(name string, repoDigests []string) (pinned []string) {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return nil
	}

	unpinned, _, _ := strings.Cut(name, "@")
	for _, repoDigest := range repoDigests {
		other, err := reference.ParseNormalizedNamed(repoDigest)
		digested, ok := other.(reference.Digested)
		if err != nil || !ok || other.Name() != named.Name() {
			continue
		}

		if candidate := unpinned + "@" + digested.Digest().String(); candidate == name {
			pinned = slices.Insert(pinned, 0, candidate)
		} else {
			pinned = append(pinned, candidate)
		}
	}

	return pinned
}

func (c *carrier) isInRegistry(ctx context.Context, name, login string) bool {
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()

	options := client.DistributionInspectOptions{EncodedRegistryAuth: login}
	_, err := c.fleet.Shoal.DistributionInspect(ctx, name, options)
	return err == nil
}

func (c *carrier) PlanImage(ctx context.Context, image Image, login string) (remarks fleet.Remarks, _ error) {
	r, err := c.findRoute(ctx, image, login)
	switch nodes := text.List(r.nodes()); {
	case err != nil:
		return nil, err
	case len(r.ids) == 0, r.pinned != "":
	case r.isMixed() && r.tag == "":
		remarks.Add(fleet.Refusal, image.Owner, "runs different images on %s: update it to one", nodes)
	case r.isMixed() && r.isTagPublic:
		remarks.Add(fleet.Risk, image.Owner, "runs different images on %s, and would get the registry's %s: "+
			"update it to one", nodes, r.tag)
	case r.isMixed():
		remarks.Add(fleet.Note, image.Owner, "runs different images on %s; each node keeps its own", nodes)
	case r.hasDigest:
		remarks.Add(fleet.Note, image.Owner, "no registry gives out its image, so Docker's is copied")
	default:
		remarks.Add(fleet.Note, image.Owner, "its image is in no registry, so Docker's is copied")
	}

	return remarks, nil
}

func (c *carrier) CarryImage(ctx context.Context, image Image, login string) (string, error) {
	r, err := c.findRoute(ctx, image, login)
	if err != nil || len(r.ids) == 0 {
		return image.Name, err
	}

	isTagged := image.IsTask && r.pinned == "" && r.keepsTag()
	var first shoalapi.AddImagePart
	for _, node := range r.nodes() {
		part, err := c.giveImage(ctx, r, node, login, isTagged)
		if err != nil {
			return "", fmt.Errorf("on %s: %w", node, err)
		}

		first = cmp.Or(first, part)
	}

	switch {
	case r.pinned != "":
		return r.pinned, nil
	case !image.IsTask:
		return first.Digest, nil
	case r.isMixed():
		return r.tag, nil
	case isTagged:
		_, err := c.addImage(ctx, r.tag, first)
		return image.Name, err
	}

	repository := strings.TrimPrefix(cluster.SwarmImageRef(image.Name, ""), cluster.SwarmImageHost)
	return c.addImage(ctx, loadedRepository+strings.TrimSuffix(repository, "@"), first)
}

// giveImage makes a node's Shoal have the image that its Docker runs.
func (c *carrier) giveImage(
	ctx context.Context, r imageRoute, node, login string, isTagged bool,
) (part shoalapi.AddImagePart, err error) {
	n, err := c.fleet.Node(node)
	if err != nil {
		return part, err
	}

	part.Node = n.ID
	if r.pinned != "" {
		err = pullImage(ctx, n.Shoal, r.pinned, login)
	} else {
		part.Digest, err = opLoadImage.Call(ctx, n, r.ids[node])
	}

	if err == nil && isTagged {
		_, err = n.Shoal.ImageTag(ctx, client.ImageTagOptions{Source: part.Digest, Target: r.tag})
	}

	return part, err
}

// addImage makes a node's image the swarm's, and returns its reference.
func (c *carrier) addImage(ctx context.Context, name string, part shoalapi.AddImagePart) (string, error) {
	var added shoalapi.SwarmImage
	req := shoalapi.AddImage{Names: []string{name}, Parts: []shoalapi.AddImagePart{part}}
	err := daemon.SendJSON(ctx, c.fleet.CLI, http.MethodPost, shoalapi.PathImages, req, &added)
	return added.Reference, err
}

func pullImage(ctx context.Context, api client.APIClient, name, login string) error {
	messages, err := api.ImagePull(ctx, name, client.ImagePullOptions{RegistryAuth: login})
	if err != nil {
		return err
	}
	defer messages.Close()

	return jsonmessage.DisplayStream(messages, io.Discard)
}

// transferImage saves an image from one engine and loads it into another, where it has the returned ID.
func transferImage(ctx context.Context, from, to client.APIClient, id string) (string, error) {
	archive, err := from.ImageSave(ctx, []string{id})
	if err != nil {
		return "", err
	}
	defer archive.Close()

	messages, err := to.ImageLoad(ctx, archive, client.ImageLoadWithQuiet(true))
	if err != nil {
		return "", err
	}
	defer messages.Close()

	for decoder := json.NewDecoder(messages); ; {
		var m jsonstream.Message
		switch err := decoder.Decode(&m); {
		case errors.Is(err, io.EOF):
			return "", errors.New("loading it has named no image")
		case err != nil:
			return "", err
		case m.Error != nil:
			return "", m.Error
		}

		if loaded, ok := strings.CutPrefix(m.Stream, "Loaded image ID: "); ok {
			return strings.TrimSpace(loaded), nil
		}
	}
}

func (c *carrier) RestoreImage(ctx context.Context, image Image, carried string) error {
	for _, node := range slices.Sorted(maps.Keys(image.IDs)) {
		n, err := c.fleet.Node(node)
		if err == nil {
			err = c.restoreOn(ctx, n, image, carried)
		}
		if err != nil {
			return fmt.Errorf("putting it back on %s: %w", node, err)
		}
	}

	return nil
}

// restoreOn makes a node's Docker know the image, by its ID and its name. A tag that names another image stays.
func (c *carrier) restoreOn(ctx context.Context, n *fleet.Node, image Image, carried string) error {
	tag, digest := cluster.SplitDigest(image.Name)
	if digest != "" && image.IsTask { // only a pull gives Docker a digest
		if _, err := n.Docker.ImageInspect(ctx, image.Name); !errdefs.IsNotFound(err) {
			return err
		}

		return pullImage(ctx, n.Docker, image.Name, c.findLogin(ctx, image.Owner))
	}

	id := image.IDs[n.Name]
	_, err := n.Docker.ImageInspect(ctx, id)
	if errdefs.IsNotFound(err) {
		id, err = c.loadFromShoal(ctx, n, carried)
	}
	if err != nil || tag == "" || digest != "" {
		return err
	}

	_, err = n.Docker.ImageInspect(ctx, tag)
	if errdefs.IsNotFound(err) {
		_, err = n.Docker.ImageTag(ctx, client.ImageTagOptions{Source: id, Target: tag})
	}

	return err
}

// findLogin returns the login of one of Docker's services, or "".
func (c *carrier) findLogin(ctx context.Context, service string) string {
	found, err := c.fleet.API(fleet.Docker).ServiceInspect(ctx, service, client.ServiceInspectOptions{})
	if err != nil {
		return ""
	}

	login, _ := c.ReadLogin(ctx, found.Service.ID) // the pull names what it lacks
	return login
}

// loadFromShoal gives a node's Docker an image of its own Shoal, or else of another node's, and returns its ID.
func (c *carrier) loadFromShoal(ctx context.Context, n *fleet.Node, name string) (string, error) {
	refs := []string{name}
	if id := cluster.SwarmImageID(name); id != "" {
		refs = append(refs, id) // it has no name on a node that has only loaded it
	}

	for _, holder := range append([]*fleet.Node{n}, c.fleet.Nodes...) {
		for _, ref := range refs {
			if found, err := holder.Shoal.ImageInspect(ctx, ref); err == nil {
				return transferImage(ctx, holder.Shoal, n.Docker, found.ID)
			}
		}
	}

	return "", fmt.Errorf("no node has %s any more: pull it with shoal, or load it into Docker", name)
}
