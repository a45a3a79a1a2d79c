package httpapi

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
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
	// AllowFolderUse checks that the caller may use a volume's files on a node, and records a transfer.
	AllowFolderUse(ctx context.Context, stack string, use shoalapi.FolderUse) error
	PlaceFolder(ctx context.Context, stack string, p shoalapi.FolderPlacement) (*shoalapi.Builder, error)
	IgnoreFiles(ctx context.Context, stack string, r shoalapi.IgnoredFiles) error
}

func (a *api) folderRoutes() []route {
	onNode := requireBackend(a.Folders != nil, "lasting folders")
	onLeader := requireBackend(a.Stacks != nil, "stacks")
	name := textParam("volume", "The folder's volume").required()
	bare := boolParam("bare", "Shows the volume from its top, as for a named volume")
	checkpoint := textParam("checkpoint",
		"The IDs of the volume and of a checkpoint to read, with a slash between them")
	file := textParam("path", "The path in the volume")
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

		post(shoalapi.PathFolderList, onNode(a.listFolder)).onThisNode().readOnly().
			describe("listFolder", "Describes a path in a volume, with a page of a folder's content").
			query(name, bare, checkpoint, file, textParam("filter", "A part of the names"),
				intParam("offset", "The number of entries to skip")).internal(),
		post(shoalapi.PathFolderRead, onNode(a.readFromFolder)).onThisNode().readOnly().noTimeout().
			describe("readFiles", "Returns a path in a volume as a tar archive").
			query(name, bare, checkpoint, file).internal(),
		post(shoalapi.PathFolderWrite, onNode(a.writeToFolder)).onThisNode().upload().
			describe("writeFile", "Saves a file in a volume").
			query(name, bare, file, textParam("replaces", "The hash of the file to replace, or `any`")).internal(),

		post(shoalapi.PathFolderUse, onLeader(a.allowFolderUse)).onLeader().
			describe("authorizeFolderUse", "Authorizes and audits a request about a volume's files").
			query(name, checkpoint, file, textParam("node", "The node's ID"),
				textParam("action", "The last part of the request's path")).internal(),
		post(shoalapi.PathFolderNode, onLeader(serveRequestFor(a.Stacks, Stacks.PlaceFolder))).onLeader().readOnly().
			describe("placeFolder", "Chooses the node for a new `./` mount's volume").internal(),
		post(shoalapi.PathIgnoredFiles, onLeader(serveChangeFor(a.Stacks, Stacks.IgnoreFiles))).
			onLeader().previewable().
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

// findBrowsed returns the volume or the checkpoint that a request of the console is about.
func (a *api) findBrowsed(c *call) (engine.Folder, error) {
	f := c.folder()
	f.IsBare = f.IsBare || c.queryBool("bare")
	if c.query.Get("checkpoint") == "" {
		return f, nil
	}

	volumeID, id, _ := strings.Cut(c.query.Get("checkpoint"), "/")
	if a.Keeper != nil {
		f.CheckpointDir = a.Keeper.FindCheckpoint(volumeID, id)
	}
	if f.CheckpointDir == "" {
		return f, errdefs.ErrNotFound.WithMessage(
			fmt.Sprintf("volume %s has no checkpoint %q on this node", f.Volume, id))
	}
	return f, nil
}

func (a *api) listFolder(c *call) error {
	f, err := a.findBrowsed(c)
	if err != nil {
		return err
	}

	q := filelist.PageQuery{Path: c.query.Get("path"), Filter: c.query.Get("filter")}
	q.Offset, err = strconv.Atoi(cmp.Or(c.query.Get("offset"), "0"))
	if err != nil {
		return invalidArgument("invalid offset %q: use a number", c.query.Get("offset"))
	}

	page, err := a.Folders.ListFolder(c.Context(), f, q)
	if err != nil {
		return err
	}
	return c.writeFileList(page)
}

func (a *api) readFromFolder(c *call) error {
	f, err := a.findBrowsed(c)
	if err != nil {
		return err
	}

	c.w.Header().Set("Content-Type", mediaTypeTar)
	return a.Folders.ReadFromFolder(c.Context(), f, c.query.Get("path"), c.w)
}

func (a *api) writeToFolder(c *call) error {
	f := c.folder()
	f.IsBare = f.IsBare || c.queryBool("bare")

	expected := filelist.Absent
	switch replaces := c.query.Get("replaces"); replaces {
	case "":
	case "any":
		expected = filelist.Other
	default:
		sum, _ := hex.DecodeString(replaces) // no file has an invalid one
		expected = filelist.File(sum)
	}
	return a.Folders.WriteToFolder(c.Context(), f, c.query.Get("path"), expected, c.Body)
}

func (a *api) allowFolderUse(c *call) error {
	return a.Stacks.AllowFolderUse(c.Context(), c.pathParam, shoalapi.FolderUse{
		Action:     c.query.Get("action"),
		NodeID:     c.query.Get("node"),
		Volume:     c.query.Get("volume"),
		Checkpoint: c.query.Get("checkpoint"),
		Path:       c.query.Get("path"),
	})
}
