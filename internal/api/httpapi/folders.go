package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/filelist"
)

// folderTimeout bounds a request that may hash all files of a folder.
const folderTimeout = time.Hour

// StackFolders has the leader's part in a stack's lasting folders. Errors are as for [Control].
type StackFolders interface {
	// AllowFolderUse checks that the caller may use a folder on a node, and records a pull or a push.
	AllowFolderUse(ctx context.Context, stack, name, nodeID, action string) error
	PlaceFolder(ctx context.Context, stack string, p shoalapi.FolderPlacement) (*shoalapi.Builder, error)
	IgnoreFiles(ctx context.Context, stack string, r shoalapi.IgnoredFiles) error
}

func (a *api) folderRoutes() []route {
	onNode := requireBackend(a.Folders != nil, "lasting folders")
	onLeader := requireBackend(a.Stacks != nil, "stacks")
	name := textParam("volume", "The folder's volume").required()
	return []route{
		post(shoalapi.PathFolderState, onNode(a.inspectFolder)).onThisNode().readOnly().withTimeout(folderTimeout).
			describe("inspectFolder", "Returns what a node has of the files in a `./` mount").query(name).internal(),
		post(shoalapi.PathFolderPull, onNode(a.pullFromFolder)).onThisNode().readOnly().noTimeout().
			describe("pullFiles", "Returns files of a `./` mount as a tar archive").query(name).internal(),
		post(shoalapi.PathFolderUpload, onNode(a.uploadToFolder)).onThisNode().upload().
			describe("uploadFiles", "Stores files for a later deploy or push to a `./` mount").query(name).internal(),
		post(shoalapi.PathFolderPush, onNode(a.pushToFolder)).onThisNode().withTimeout(folderTimeout).
			describe("pushFiles", "Replaces files in a `./` mount, and sets the old ones aside").query(name).internal(),
		post(shoalapi.PathFolderCopies, onNode(a.takeCopies)).onThisNode().withTimeout(folderTimeout).
			describe("takeCopies", "Brings tasks' writable copies into a `./` mount's volume").query(name).internal(),

		post(shoalapi.PathFolderUse, onLeader(a.allowFolderUse)).onLeader().
			describe("authorizeFolderUse", "Authorizes and audits a request about a `./` mount").
			query(name, textParam("node", "The node's ID"), textParam("action", "The last part of the request's path")).
			internal(),
		post(shoalapi.PathFolderNode, onLeader(a.placeFolder)).onLeader().readOnly().
			describe("placeFolder", "Chooses the node for a new `./` mount's volume").internal(),
		post(shoalapi.PathIgnoredFiles, onLeader(a.ignoreFiles)).onLeader().previewable().
			describe("ignoreFiles", "Makes deploys leave paths in a stack's `./` mounts as the node has them").
			takes(shoalapi.IgnoredFiles{}).returns(struct{}{}),
	}
}

func (c *call) folder() engine.Folder {
	name := c.query.Get("volume")
	return engine.Folder{Volume: name, IsBare: cluster.IsBareFolder(c.pathParam, name)}
}

func (c *call) readFileList(v any) error {
	if err := filelist.Decode(c.Body, v); err != nil {
		return invalidArgument("%s", err)
	}
	return nil
}

func (c *call) writeFileList(v any) error {
	c.w.Header().Set("Content-Type", filelist.MediaType)
	return filelist.Encode(c.w, v)
}

// createFolder creates the volume of a request, unless the node has it.
func (a *api) createFolder(c *call) error {
	f := cluster.Folder{Volume: c.folder().Volume, Subpath: "."}
	if !cluster.IsNamedLikeFolder(c.pathParam, f.Volume) {
		return invalidArgument("volume %q holds no ./ mount of stack %s", f.Volume, c.pathParam)
	}

	labels := f.Mount(c.pathParam, "", false, true).VolumeOptions.Labels
	labels[cluster.LabelImported] = "true"
	_, err := a.Volumes.CreateVolume(c.Context(), volume.CreateRequest{Name: f.Volume, Labels: labels})
	return err
}

func (a *api) inspectFolder(c *call) error {
	var q filelist.Query
	if err := c.readFileList(&q); err != nil {
		return err
	}

	state, err := a.Folders.InspectFolder(c.Context(), c.folder(), q)
	if err != nil {
		return err
	}
	return c.writeFileList(state)
}

func (a *api) pullFromFolder(c *call) error {
	var q filelist.Query
	if err := c.readFileList(&q); err != nil {
		return err
	}

	c.w.Header().Set("Content-Type", mediaTypeTar)
	return a.Folders.PullFromFolder(c.Context(), c.folder(), q, c.w)
}

func (a *api) uploadToFolder(c *call) error {
	archive, err := plainBody(c)
	if err != nil {
		return invalidArgument("invalid archive: %s", err)
	}
	if err := a.createFolder(c); err != nil {
		return err
	}
	return a.Folders.UploadToFolder(c.Context(), c.folder(), archive)
}

func (a *api) pushToFolder(c *call) error {
	var d filelist.Delivery
	if err := c.readFileList(&d); err != nil {
		return err
	}
	return a.Folders.PushToFolder(c.Context(), c.folder(), d)
}

func (a *api) takeCopies(c *call) error {
	var copies []filelist.Copy
	if err := c.readFileList(&copies); err != nil {
		return err
	}
	if err := a.createFolder(c); err != nil {
		return err
	}
	return a.Folders.TakeCopies(c.Context(), c.folder(), copies)
}

func (a *api) allowFolderUse(c *call) error {
	q := c.query
	return a.Stacks.AllowFolderUse(c.Context(), c.pathParam, q.Get("volume"), q.Get("node"), q.Get("action"))
}

func (a *api) placeFolder(c *call) error {
	var p shoalapi.FolderPlacement
	if err := c.readJSON(&p); err != nil {
		return err
	}

	node, err := a.Stacks.PlaceFolder(c.Context(), c.pathParam, p)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, node)
}

func (a *api) ignoreFiles(c *call) error {
	var r shoalapi.IgnoredFiles
	if err := c.readJSON(&r); err != nil {
		return err
	}
	if err := a.Stacks.IgnoreFiles(c.Context(), c.pathParam, r); err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, struct{}{})
}
