package stack

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/operation"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// maxProjectSize bounds the bytes of a [cluster.Project], which every move of a rollout writes.
const maxProjectSize = 64 << 10

// AllowFolderUse checks that the person in ctx may read or change the files in a stack's volume on a node. It records
// each use that transfers or removes them.
func (c *Controller) AllowFolderUse(ctx context.Context, stack string, use shoalapi.FolderUse) error {
	if stack == shoalapi.NoStack {
		stack = ""
	}

	who, hasPerson := roles.PersonFrom(ctx)
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return err
	}

	// Set-aside data is NAME@EPOCH, and takes the same rights as its volume.
	name, _, isAside := strings.Cut(use.Volume, "@")
	action, nodeID := use.Action, use.NodeID
	isBrowsing := slices.Contains([]string{"list", "read", "write", "remove"}, action)

	return c.control.Write(ctx, func(tx *store.Tx) error {
		switch {
		case !isBrowsing && !cluster.IsNamedLikeFolder(stack, name):
			return apierr.Refusal("volume %q holds no ./ mount of stack %s", name, stack)
		case isAside && (!isBrowsing || action == "write"):
			return apierr.Refusal("the set-aside data %s is read-only", use.Volume)
		}
		if hasPerson {
			if err := who.CheckFolder(tx.Snapshot, stack, name); err != nil {
				return err
			}
		}

		// These two create a missing volume, which the stack's next deploy then adopts.
		isHome := func(v *cluster.Volume) bool { return v.Home == nodeID }
		mayCreate := (action == "upload" || action == "copies") &&
			!slices.ContainsFunc(slices.Collect(tx.VolumesByName(name)), isHome)
		n, exists := tx.Node(nodeID)
		switch {
		case mayCreate && tx.Preview(stack) != nil:
			return apierr.Refusal("a preview takes no large folder: mount less in compose.preview.yaml")
		case mayCreate && (!exists || !suitsStack(tx.Snapshot, stack, n, nil)):
			return apierr.Refusal("node %s cannot take a folder of stack %s", nodeID, stack)
		}

		if hasPerson && slices.Contains([]string{"pull", "push", "read", "write", "remove"}, action) {
			audit.Write(tx, who, cluster.Audit{
				Action: action,
				Object: cluster.KindVolume,
				Name:   use.Volume,
				Stack:  stack,
				Detail: describeFolderUse(use),
			})
		}
		return nil
	})
}

// describeFolderUse returns the detail of an audit entry. A pull and a push have their paths in their bodies.
func describeFolderUse(use shoalapi.FolderUse) string {
	switch {
	case use.Action != "read" && use.Action != "write":
		return ""
	case use.Action == "read" && use.Checkpoint != "":
		return fmt.Sprintf("%q in a checkpoint", use.Path)
	}
	return fmt.Sprintf("%q", use.Path)
}

// suitsStack reports whether a node is up, and meets these constraints and those of the stack's policy.
func suitsStack(snap *store.Snapshot, stack string, n *cluster.Node, constraints []string) bool {
	if p := policy.For(snap, stack); p != nil {
		constraints = slices.Concat(constraints, p.Constraints)
	}

	service := &cluster.Service{}
	service.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: constraints}
	return n.Status.State == swarm.NodeStateReady && homes.Suits(n, service)
}

// PlaceFolder chooses the node for a folder that is too large for an image, and so must be on its node before its first
// task. A node that has one of the services' volumes comes first, which also lets an interrupted upload continue.
func (c *Controller) PlaceFolder(
	ctx context.Context, stack string, p shoalapi.FolderPlacement,
) (*shoalapi.Builder, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err := cmp.Or(err, roles.Require(ctx, roles.Deploy, stack)); err != nil {
		return nil, err
	}

	isOther := func(v volume.Volume) bool {
		return !slices.Contains(p.Volumes, v.Name) || cmp.Or(v.Labels[cluster.LabelStack], stack) != stack
	}
	nodes := slices.DeleteFunc(askForVolumes(ctx, m, snap, externalSearchTimeout, isOther),
		func(n operation.NodeVolumes) bool {
			isActive := n.Spec.Availability == swarm.NodeAvailabilityActive
			return !n.HasAnswered || !isActive || !suitsStack(snap, stack, n.Node, p.Constraints)
		})
	if len(nodes) == 0 {
		return nil, apierr.Refusal("no active node meets the placement constraints %s", text.List(p.Constraints))
	}

	rank := func(n operation.NodeVolumes) int {
		isHome := func(v *cluster.Volume) bool { return v.Home == n.ID }
		hasData := func(name string) bool { return slices.ContainsFunc(slices.Collect(snap.VolumesByName(name)), isHome) }
		switch {
		case slices.ContainsFunc(p.Volumes, hasData):
			return 0
		case len(n.Volumes) > 0:
			return 1
		case n.ID == m.NodeID:
			return 2
		}
		return 3
	}
	chosen := slices.MinFunc(nodes, func(a, b operation.NodeVolumes) int { return cmp.Compare(rank(a), rank(b)) })
	return &shoalapi.Builder{ID: chosen.ID, Name: chosen.Description.Hostname}, nil
}

// IgnoreFiles changes [cluster.Project.Ignored].
func (c *Controller) IgnoreFiles(ctx context.Context, name string, r shoalapi.IgnoredFiles) error {
	if err := roles.Require(ctx, roles.Deploy, name); err != nil {
		return err
	}

	return c.control.Write(ctx, func(tx *store.Tx) error {
		stack := history.LoadStack(tx.Snapshot, name)
		if len(stack.Outcomes)+len(stack.Project.Folders)+len(tx.StackServices(name)) == 0 {
			return apierr.NotFound("stack", name)
		}

		// An ignored path would hold back an admin's change to the files of an admin-only service.
		who, hasPerson := roles.PersonFrom(ctx)
		for _, f := range stack.Project.Folders {
			if err := who.CheckFolder(tx.Snapshot, name, f.Volume); hasPerson && err != nil {
				return err
			}
		}

		action, project := "ignore", &stack.Project
		project.Ignored = slices.DeleteFunc(slices.Clone(project.Ignored), strlist.Among(r.Paths))
		if r.Undo {
			action = "unignore"
		} else {
			project.Ignored = strlist.AddSorted(project.Ignored, r.Paths...)
		}
		if err := checkProjectSize(*project); err != nil {
			return err
		}

		history.PutStack(tx, stack)
		audit.WriteForStack(ctx, tx, name, action, text.ListSome(r.Paths, 3))
		return nil
	})
}

func checkProjectSize(p cluster.Project) error {
	if encoded, _ := store.Marshal(p); len(encoded) > maxProjectSize {
		return apierr.Refusal("the stack's ./ mounts and ignored paths take more than %s: name fewer",
			text.Size(maxProjectSize))
	}
	return nil
}

// mergeProject returns a stack's project after a submission. It keeps the earlier folders that still have data.
func (s *submission) mergeProject(snap *store.Snapshot) cluster.Project {
	before := history.LoadStack(snap, s.stack).Project
	if s.Project == nil {
		return before
	}

	merged := *s.Project
	merged.Folders, merged.Ignored = slices.Clone(merged.Folders), before.Ignored
	for _, f := range before.Folders {
		if merged.FindFolder(f.Path).Volume == "" && history.IsTracked(snap, f.Volume) {
			merged.Folders = append(merged.Folders, f)
		}
	}

	slices.SortFunc(merged.Folders, func(a, b cluster.Folder) int { return strings.Compare(a.Path, b.Path) })
	return merged
}

// Under Compose, the data of a ./ mount belongs to its folder, and here it belongs to its stack. The two agree while
// each folder has one stack, and each stack one folder.

// findOtherProjects finds the stacks that have the data which a submission's new ./ mounts would show under Compose.
func (s *submission) findOtherProjects(ctx context.Context, snap *store.Snapshot) (found []destructive.Change) {
	if s.Project == nil || s.Project.BindsOn != "" || snap.Preview(s.stack) != nil {
		return nil
	}

	refuse := func(advice, format string, args ...any) {
		found = append(found, destructive.Change{
			Code:   check.OtherProject,
			Kind:   shoalapi.AllowNewPaths,
			Text:   fmt.Sprintf(format, args...),
			Advice: advice,
		})
	}

	own, before := *s.Project, keepFoldersWithData(snap, history.LoadStack(snap, s.stack).Project)
	isMounted := func(f cluster.Folder) bool { return own.FindFolder(f.Path).Volume != "" }
	isKnown := before.Host == "" || own.Dir == before.Dir || own.HasFolderOf(before) || own.HasRemoteOf(before)
	if i := slices.IndexFunc(before.Folders, isMounted); i >= 0 && s.IsNamedAfterFolder && !isKnown {
		refuse(fmt.Sprintf("if this is that project, add -p %s; otherwise give it its own `name:`", s.stack),
			"the stack %s was deployed from %s, and this folder would get its data in %s",
			s.stack, before.Dir, spellPath(before.Folders[i].Path))
	}

	isNew := len(snap.StackServices(s.stack)) == 0 && len(before.Folders) == 0
	startsEmpty := func(f cluster.Folder) bool {
		return isMounted(f) && !history.IsTracked(snap, own.FindFolder(f.Path).Volume)
	}

	for other := range store.List[*cluster.Stack](snap) {
		if other.ID == s.stack || snap.Preview(other.ID) != nil || !visible.To(ctx).SeesStack(other.ID) {
			continue
		}

		p := keepFoldersWithData(snap, other.Project)
		isClone := s.IsNamedAfterFolder && (p.Signature == own.Signature || p.HasRemoteOf(own))
		moved := slices.IndexFunc(p.Folders, func(theirs cluster.Folder) bool {
			return theirs.LocalID != "" && slices.ContainsFunc(own.Folders, func(f cluster.Folder) bool {
				return f.LocalID == theirs.LocalID && startsEmpty(f) && before.FindFolder(f.Path).Volume == ""
			})
		})

		if i := slices.IndexFunc(p.Folders, startsEmpty); i >= 0 && isNew && (p.HasFolderOf(own) || isClone) {
			refuse("if this is that project and no second site, add -p "+other.ID,
				"the stack %s has this project's data in %s, and the new stack %s would start without it",
				other.ID, spellPath(p.Folders[i].Path), s.stack)
		} else if shared := findSharedPath(own, before, p); shared != "" && p.Dir != own.Dir {
			refuse("to share them, give both a volume with the same `name`",
				"the stack %s mounts %s too, and two stacks do not see each other's files there",
				other.ID, spellPath(shared))
		} else if moved >= 0 {
			refuse("move the folder back, run 'shoal files pull' there, and move it again with its current files",
				"the stack %s has the data of %s on the server, and yours has only what was deployed or pulled",
				other.ID, path.Join(p.Dir, p.Folders[moved].Path))
		}
	}
	return found
}

// findStaleBinds finds the new pairs of a host folder and another stack's lasting folder that are one path on a node.
// The host folder never gets what containers write, so a backup of it would hold the first day's data.
func (s *submission) findStaleBinds(
	ctx context.Context, snap *store.Snapshot, deployed, specs rollout.Specs,
) (found []destructive.Change) {
	if snap.Preview(s.stack) != nil {
		return nil
	}

	refuse := func(reader, bind, writer string) {
		found = append(found, destructive.Change{
			Code: check.OtherProject,
			Kind: shoalapi.AllowNewPaths,
			Text: fmt.Sprintf("the stack %s mounts %s, but the stack %s keeps what it writes there in a volume",
				reader, bind, writer),
			Advice: fmt.Sprintf("mount that volume instead, or deploy %s with --mounts bind", writer),
		})
	}

	before, had, has := history.LoadStack(snap, s.stack).Project, listBinds(deployed), listBinds(specs)
	added := *cmp.Or(s.Project, &cluster.Project{})
	added.Folders = slices.DeleteFunc(slices.Clone(added.Folders), func(f cluster.Folder) bool {
		return before.FindFolder(f.Path).Volume != ""
	})

	for other := range store.List[*cluster.Stack](snap) {
		if other.ID == s.stack || snap.Preview(other.ID) != nil || !visible.To(ctx).SeesStack(other.ID) {
			continue
		}

		theirs := keepFoldersWithData(snap, other.Project)
		if bind := findBindOf(snap, theirs, slices.DeleteFunc(slices.Clone(has), strlist.Among(had))); bind != "" {
			refuse(s.stack, bind, other.ID)
		}
		if len(added.Folders) == 0 {
			continue
		}
		if bind := findBindOf(snap, added, listBinds(listSpecsInForce(snap, other.ID))); bind != "" {
			refuse(other.ID, bind, s.stack)
		}
	}
	return found
}

// listBinds returns the paths of the host folders that specs mount.
func listBinds(specs rollout.Specs) (binds []string) {
	for _, spec := range specs {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			if source := cluster.HostFolderOf(m); source != "" {
				binds = strlist.AddSorted(binds, source)
			}
		}
	}
	return binds
}

// findBindOf returns a host folder that lies in a project's lasting folder on a node, or in the project and around that
// folder, or "". A mount of more than the project, such as /, is not meant for its data.
func findBindOf(snap *store.Snapshot, p cluster.Project, binds []string) string {
	if len(binds) == 0 || len(p.Folders) == 0 || p.BindsOn != "" || p.Host == "" {
		return ""
	}

	isHost := func(n *cluster.Node) bool { return n.Description.Hostname == p.Host }
	if !slices.ContainsFunc(slices.Collect(store.List[*cluster.Node](snap)), isHost) {
		return ""
	}

	for _, bind := range binds {
		for _, f := range p.Folders {
			_, isBelow := filelist.Below(path.Join(p.Dir, f.Path), bind)
			_, isAbove := filelist.Below(bind, path.Join(p.Dir, f.Path))
			if _, isInProject := filelist.Below(p.Dir, bind); isBelow || (isAbove && isInProject) {
				return bind
			}
		}
	}
	return ""
}

// keepFoldersWithData returns a project without the folders whose volumes do not exist.
func keepFoldersWithData(snap *store.Snapshot, p cluster.Project) cluster.Project {
	p.Folders = slices.DeleteFunc(slices.Clone(p.Folders), func(f cluster.Folder) bool {
		return !history.IsTracked(snap, f.Volume)
	})
	return p
}

// findSharedPath returns a path that a project begins to mount, and that is the same folder on the client as a path of
// another project. One of the two must last, and one must leave its project's folder.
func findSharedPath(own, before, other cluster.Project) string {
	for _, ours := range own.Mounted {
		for _, theirs := range other.Mounted {
			a, b := path.Join(own.Dir, ours), path.Join(other.Dir, theirs)
			_, isBelow := filelist.Below(a, b)
			_, isAbove := filelist.Below(b, a)

			leaves := !filelist.IsValidPath(ours) || !filelist.IsValidPath(theirs)
			lasts := own.FindFolder(ours).Volume != "" || other.FindFolder(theirs).Volume != ""
			if own.Host == other.Host && (isBelow || isAbove) && leaves && lasts && !slices.Contains(before.Mounted, ours) {
				return ours
			}
		}
	}
	return ""
}

func spellPath(relative string) string {
	if relative == "." || !filelist.IsValidPath(relative) {
		return relative
	}
	return "./" + relative
}
