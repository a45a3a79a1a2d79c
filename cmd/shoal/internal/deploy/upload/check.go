package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

// delivery is the set of local files that a deploy brings into a lasting folder on a node.
type delivery struct {
	filelist.Delivery
	// uploads has what a large folder's node lacks. The content of other folders travels in their image.
	uploads []fileUpload
	to      remote
	free    int64
	// hasEdits means that it brings a node more than what the node has, or what was pulled from there.
	hasEdits bool
}

func (s *Sender) newDelivery(f *Folder) *delivery {
	d := &delivery{Entries: f.files.listEntries(), Ignored: s.Stack.listKept(f), Pulled: pulledFiles{}}
	d.Kept, d.Owner = slices.Concat(f.nested, d.Ignored), s.Stack.Permissions.findAuthor()
	d.HasPredecessor = s.Stack.findDelivery("", f).Source != ""
	return d
}

// Conflict is a file that a deploy cannot send without overwriting or deleting what a container has written.
type Conflict struct {
	// Path is relative to the Compose file. Reason continues a sentence that begins with the path.
	Path, Reason string
	// Folder is the mounted path that has it, and Unit what a pull, a push or an ignore should name.
	Folder, Unit string
}

// Check compares the changed folders of the choices with their nodes, and returns the conflicts. It changes nothing
// that a container sees.
func (s *Sender) Check(ctx context.Context, choices []Choice) (conflicts []Conflict, _ error) {
	var folders []*Folder
	for _, c := range choices {
		for _, f := range c.Folders {
			if !slices.Contains(folders, f) {
				folders = append(folders, f)
			}
		}
	}

	// The copies come first, since a folder's node is that of its volume's copies.
	for _, f := range folders {
		if err := s.takeCopies(ctx, f); err != nil {
			return nil, err
		}
	}

	for _, f := range folders {
		if f.files == nil || s.findDeployedVersion(f) != "" {
			continue
		}

		remotes, err := s.findRemotes(ctx, f, choices)
		if err != nil {
			return nil, err
		}

		s.deliveries[f] = s.newDelivery(f)
		for _, r := range remotes {
			found, err := s.checkOn(ctx, r, f, s.deliveries[f])
			if err != nil {
				return nil, fmt.Errorf("cannot compare %s with its files on %s: %w", f.name(), r.node.Name, err)
			}
			conflicts = append(conflicts, found...)
		}
	}

	slices.SortFunc(conflicts, func(a, b Conflict) int { return strings.Compare(a.Path, b.Path) })
	return slices.Compact(conflicts), nil
}

// HasUploads reports whether [Sender.Complete] is going to send a large folder.
func (s *Sender) HasUploads() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.deliveries)), func(d *delivery) bool {
		return len(d.uploads) > 0
	})
}

// listPrimaries returns a folder's volume on each node that has it and is up.
func (s *Sender) listPrimaries(f *Folder) (homes []remote) {
	for _, v := range s.Stack.Volumes {
		if v.Name == f.Volume && !v.Lost {
			r := s.newRemote(f, shoalapi.Builder{ID: v.HomeID, Name: v.Home})
			r.id = v.ID
			homes = append(homes, r)
		}
	}
	if len(homes) == 0 {
		return s.imported[f.Volume]
	}
	return homes
}

func (s *Sender) newRemote(f *Folder, node shoalapi.Builder) remote {
	return remote{
		cli:    s.Cli,
		stack:  s.Stack.Name,
		volume: f.Volume,
		node:   node,
	}
}

// findRemotes returns the volumes to compare a folder with.
func (s *Sender) findRemotes(ctx context.Context, f *Folder, choices []Choice) ([]remote, error) {
	known := s.listPrimaries(f)
	if !f.files.isLarge() {
		return known, nil
	}

	placement, isOnEachNode := s.describePlacement(f, choices)
	switch {
	case isOnEachNode || len(known) > 1:
		return nil, fmt.Errorf("%s has %s, and a folder that is on several nodes may have up to %s: mount less of it",
			f.name(), text.Size(f.files.tree.Size), text.Size(maxSize))
	case len(known) == 0 && s.Stack.hasVolume(f.Volume):
		return nil, fmt.Errorf("%s cannot get your files while its volume is lost: see 'shoal volume status %s'",
			f.name(), f.Volume)
	case len(known) == 1:
		return known, nil
	}

	var node shoalapi.Builder
	err := daemon.SendJSON(ctx, s.Cli, http.MethodPost, shoalapi.PathFolderNode.For(s.Stack.Name), placement, &node)
	if err != nil {
		return nil, fmt.Errorf("cannot choose a node for %s: %w", f.name(), daemon.WithoutPreamble(err))
	}

	// The other folders of these services must come to the same node.
	for _, volume := range placement.Volumes {
		s.imported[volume] = []remote{{
			cli:    s.Cli,
			stack:  s.Stack.Name,
			volume: volume,
			node:   node,
		}}
	}
	return s.imported[f.Volume], nil
}

// describePlacement returns the placement rules of the services that mount a folder's volume, or share a volume with
// those.
func (s *Sender) describePlacement(f *Folder, choices []Choice) (p shoalapi.FolderPlacement, isOnEachNode bool) {
	volumes := map[string][]string{} // by service
	for service := range s.Stack.Specs {
		for _, m := range s.Stack.listMounts(service) {
			if m.Type == mount.TypeVolume && m.Source != "" {
				volumes[service] = append(volumes[service], m.Source)
			}
		}
	}
	for _, c := range choices {
		for _, shown := range c.Folders {
			volumes[c.Bind.Service] = append(volumes[c.Bind.Service], shown.Volume)
		}
	}

	p.Volumes = []string{f.Volume}
	for i := 0; i < len(p.Volumes); i++ {
		for _, service := range slices.Sorted(maps.Keys(volumes)) {
			if spec := s.Stack.Specs[service]; slices.Contains(volumes[service], p.Volumes[i]) {
				isOnEachNode = isOnEachNode || (i == 0 && hasFolderOnEachNode(&spec))
				p.Constraints = append(p.Constraints, cmp.Or(spec.TaskTemplate.Placement, &swarm.Placement{}).Constraints...)
				p.Volumes = append(p.Volumes, volumes[service]...)
				delete(volumes, service)
			}
		}
	}
	return p, isOnEachNode
}

// checkOn returns the conflicts of a delivery on one node, and completes the delivery by what that node has.
func (s *Sender) checkOn(ctx context.Context, r remote, f *Folder, d *delivery) (conflicts []Conflict, _ error) {
	step := s.Stack.Progress.StartQuietly("Comparing " + f.name() + " with " + r.node.Name)
	defer step.End("")

	state, err := r.ask(ctx, filelist.Query{WantsBase: true})
	if err != nil {
		return nil, err
	}

	// A volume that was removed keeps its ID, but the next one is not that from which the clone has pulled.
	if !state.IsMissing {
		for name, content := range s.Stack.readPulled(s.listPrimaries(f)...) {
			if relative, isWithin := filelist.Below(f.Subpath, name); isWithin {
				d.Pulled[relative] = content
			}
		}
	} else if file, err := s.Stack.locatePulled(r); err == nil && !s.IsDryRun {
		_ = os.Remove(file) // most clones have pulled nothing
	}
	d.HasPredecessor = d.HasPredecessor || len(state.Base) > 0

	changes, missing := d.compare(f, state.Base, s.Stack.newIgnoreRules(f))
	if len(changes) == 0 {
		return nil, nil
	}

	var query filelist.Query
	for _, c := range changes {
		query.Probes = append(query.Probes, filelist.Entry{Path: c.To.Path, Content: c.To.Content, Size: c.To.Size})
	}

	state, err = r.ask(ctx, query)
	if err != nil {
		return nil, err
	}

	d.to, d.free = r, state.Free
	steps := filelist.Plan(changes, state.Present, false)
	for i, step := range steps {
		if missing[step.To.Path] {
			continue
		}

		d.hasEdits = d.hasEdits || step.Action != filelist.Note || step.ChangesAccess()
		if step.Action == filelist.Write && step.To.Content.IsFile() && f.files.isLarge() && state.Received[i] >= 0 {
			d.uploads = append(d.uploads, fileUpload{step.To, f.files.localPath(f.relate(step.To)), state.Received[i]})
		}
	}

	conflicts = f.listConflicts(steps, missing)
	if len(conflicts) > 0 || s.IsDryRun {
		return conflicts, nil
	}
	return nil, s.Stack.forgetPulled(r, changes)
}

// hasOnlyPulls reports whether a folder differs from its deployed version only by pulls and pushes.
func (s *Sender) hasOnlyPulls(ctx context.Context, f *Folder) bool {
	remotes, d := s.listPrimaries(f), s.newDelivery(f)
	return len(s.Stack.readPulled(remotes...)) > 0 && !slices.ContainsFunc(remotes, func(r remote) bool {
		_, err := s.checkOn(ctx, r, f, d)
		return err != nil || d.hasEdits
	})
}

// uploadContent gives a large folder's node the files that it lacks.
func (s *Sender) uploadContent(ctx context.Context, f *Folder, d *delivery) error {
	uploads := d.uploads
	d.uploads = nil
	if len(uploads) == 0 || s.IsDryRun {
		return nil
	}
	return d.to.upload(ctx, s.Stack.Progress, f.name(), uploads, d.free)
}

// takeCopies has the nodes bring the writable copies of version 0.7.0 into a folder, with their tasks' writes.
func (s *Sender) takeCopies(ctx context.Context, f *Folder) error {
	copies, isOnEachNode := map[string][]filelist.Copy{}, true // by node
	for _, service := range slices.Sorted(maps.Keys(s.Stack.Deployed)) {
		mounts, name := s.Stack.Deployed[service], s.Stack.Name+"_"+service
		i := slices.IndexFunc(mounts, func(m mount.Mount) bool { return cluster.IsCopyOf(m, f.Path) && !m.ReadOnly })
		if i < 0 || s.IsDryRun {
			continue
		}

		nodes, err := s.listNodesOf(ctx, name)
		if err != nil {
			return err
		}
		for _, node := range nodes {
			copies[node] = append(copies[node], filelist.Copy{Service: name, Image: mounts[i].Source, Subpath: f.Subpath})
		}
		isOnEachNode = isOnEachNode && hasFolderOnEachNode(new(s.Stack.Specs[service]))
	}

	nodes := slices.Sorted(maps.Keys(copies))
	if known := s.listPrimaries(f); !isOnEachNode && len(nodes) > 0 {
		home := nodes[0]
		if len(known) > 0 {
			home = known[0].node.ID
		}
		if (len(nodes) > 1 || nodes[0] != home) && !s.Stack.AllowsData {
			return errors.New(f.name() + " is to last on one node, but tasks on other nodes have writable copies of it: " +
				"save what they have written with 'shoal cp', and add --allow data")
		}
		nodes = slices.DeleteFunc(nodes, func(node string) bool { return node != home })
	}

	for _, node := range nodes {
		r := s.newRemote(f, shoalapi.Builder{ID: node, Name: "its task's node"})
		if err := r.change(ctx, shoalapi.PathFolderCopies, copies[node]); err != nil && !s.Stack.AllowsData {
			return fmt.Errorf("cannot keep what tasks have written to %s: %w: to go on without that, add --allow data",
				f.name(), err)
		} else if err == nil && !slices.ContainsFunc(s.imported[f.Volume], func(o remote) bool { return o.node.ID == node }) {
			s.imported[f.Volume] = append(s.imported[f.Volume], r)
		}
	}
	return nil
}

// listNodesOf returns the nodes on which each slot of a service has last had a container.
func (s *Sender) listNodesOf(ctx context.Context, service string) (nodes []string, _ error) {
	tasks, err := s.Cli.Client().TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", service)})
	slices.SortFunc(tasks.Items, func(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })

	bySlot := map[string]string{}
	for _, t := range tasks.Items {
		slot := t.NodeID // as for a global service
		if t.Slot != 0 {
			slot = fmt.Sprint(t.Slot)
		}
		if t.Status.ContainerStatus != nil {
			bySlot[slot] = t.NodeID
		}
	}
	return slices.Compact(slices.Sorted(maps.Values(bySlot))), err
}

func (c Conflict) String() string { return compose.FormatPath(c.Path) + " " + c.Reason }
