package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

// listKept returns the relative paths in a folder that `shoal files ignore` protects.
func (s Stack) listKept(f *Folder) (kept []string) {
	for _, ignored := range s.Before.Ignored {
		if relative, isWithin := filelist.Below(f.at, s.locate(ignored)); isWithin {
			kept = append(kept, relative)
		} else if _, isAbove := filelist.Below(s.locate(ignored), f.at); isAbove {
			kept = append(kept, ".")
		}
	}
	return kept
}

// readFolder lists the files that a deploy brings into a folder. It asks about those that Git ignores.
func (p *planner) readFolder(ctx context.Context, f *Folder) (err error) {
	f.SendsIgnored = cmp.Or(p.SendsIgnored, f.SendsIgnored)
	viewer := slices.IndexFunc(p.Binds, func(b compose.Bind) bool {
		_, isWithin := filelist.Below(p.locate(b.Source), f.at)
		return isWithin
	})

	left := slices.Concat(f.nested, p.listKept(f))
	if f.kind == missing || viewer < 0 || slices.Contains(left, ".") {
		return nil
	}

	var ignored []string
	sendsAll := f.SendsIgnored != nil && *f.SendsIgnored
	if f.kind == fullFolder && !p.IsCheckout && !sendsAll {
		ignored, err = findIgnored(ctx, p.localPath(f.Path), left)
		if err != nil {
			return fmt.Errorf("may have files that Git ignores, but %w: to send them all, add --allow %s",
				err, AllowUntracked)
		}
	}

	if len(ignored) > 0 && f.SendsIgnored == nil {
		if err := p.askAboutIgnored(ctx, f, ignored, p.Binds[viewer].Service); err != nil {
			return err
		}
	}
	if f.SendsIgnored != nil && *f.SendsIgnored {
		ignored = nil
	}
	if slices.Contains(ignored, ".") {
		return nil
	}

	wanted := p.describeCopy(f.Path, f.kind, slices.Concat(left, ignored))
	wanted.lasts, wanted.takesRepositories = true, f.SendsIgnored != nil && *f.SendsIgnored
	f.files, err = p.readCopy(ctx, wanted)
	if err != nil || len(f.files.gitFolders) == 0 || f.SendsIgnored != nil || len(f.undecided) > 0 {
		return err
	}

	// Another repository may be a container's data too.
	err = p.askAboutIgnored(ctx, f, f.files.gitFolders, p.Binds[viewer].Service)
	if err != nil || f.SendsIgnored == nil {
		return err
	}
	return p.readFolder(ctx, f)
}

// askAboutIgnored sets f.SendsIgnored, or else f.undecided.
func (p *planner) askAboutIgnored(ctx context.Context, f *Folder, ignored []string, service string) error {
	var names []string
	for _, name := range ignored {
		names = append(names, compose.FormatPath(path.Join(f.Path, name)))
	}

	err := ErrNotAsked
	var yes bool
	if p.Ask != nil {
		question := fmt.Sprintf("Git ignores %s. That may be the project's data, or only this computer's.%s "+
			"Send it to the server, now and in later deploys?", listSome(names), p.offerBinds(" Instead, ", "."))
		yes, err = p.Ask(ctx, service, question)
	}
	if errors.Is(err, ErrNotAsked) {
		f.undecided = names
		return nil
	}

	f.SendsIgnored = &yes
	return err
}

func (s Stack) offerBinds(before, after string) string {
	if !s.IsOnServer {
		return ""
	}
	return before + "--mounts bind would use the folder in place" + after
}

// checkFolder returns an error if a bind cannot mount the folder. The error continues a sentence that begins with the
// folder's name.
func (p *planner) checkFolder(c *Choice, f *Folder) error {
	switch {
	case f.err != nil:
		return f.err
	case len(f.undecided) > 0:
		return fmt.Errorf("has files that Git ignores (%s): to send them, add --allow %s; "+
			"to leave them here, add --skip-untracked%s", listSome(f.undecided), AllowUntracked, p.offerBinds("; ", ""))
	case f.files == nil:
		return nil
	}
	return p.describeFiles(c, f.files.listing)
}

// chooseFolder fills in the choice of a lasting path.
func (p *planner) chooseFolder(ctx context.Context, c *Choice, f *Folder) error {
	b, spec := c.Bind, p.Specs[c.Bind.Service]
	deployed, hasData := p.findMount(b.Service, b.Target), p.hasVolume(f.Volume)
	c.Mount, c.Folders = f.Mount(p.Name, b.Target, b.ReadOnly, false), []*Folder{f}

	isKnown := hasData || p.findUse(f.Volume) == usedAsFolder
	if p.HasNoFolder && !isKnown && !f.hasDeployedCopy {
		return errNotDeployed
	}

	// A service that already mounts the volume runs on its node anyway.
	isNewlyTied := !isKnown || deployed.Type == mount.TypeImage
	if reason := explainSpread(&spec); reason != "" && !b.ReadOnly && isNewlyTied {
		return fmt.Errorf("is writable, so it lasts on one node, but %s %s: add :ro if nothing writes there, "+
			"or the label %s=true if its tasks may share the folder", b.Service, reason, cluster.LabelOverlap)
	}

	switch {
	case f.hasWrites:
		c.Note = f.name() + " stays in the volume " + f.Volume + " until you pull what containers have written there"
	case hasData:
		c.Note = f.name() + " has data: volume " + f.Volume
	case f.hasDeployedCopy:
		c.Note = f.name() + " lasts from now on: volume " + f.Volume
	case f.hasFiles():
		c.Note = fmt.Sprintf("%s is new: volume %s, with your files (%s)", f.name(), f.Volume, text.Size(f.files.tree.Size))
	default:
		c.Note = f.name() + " is new and empty: volume " + f.Volume
	}
	if !hasData && f.hasFiles() && !b.ReadOnly {
		c.Note += "; if nothing writes there, :ro lets the service run on any node"
	}
	if !hasData && f.files != nil && f.files.hasUntracked() {
		c.Note += p.offerBinds("; ", "")
	}

	if p.declaresVolume(f.Volume) {
		c.warn("%s is in %s, which is also a named volume, and compose down -v deletes both: "+
			"move the named volume's data to a volume with another name", f.name(), f.Volume)
	}
	if f.kind == regularFile && !b.ReadOnly && isSQLite(p.localPath(f.Path)) {
		c.warn("%s is mounted alone, so in WAL mode SQLite keeps its latest writes in the container, and a new "+
			"container loses them: mount a folder that holds the database", f.name())
	}

	if err := p.checkFolder(c, f); err != nil {
		return err
	}
	if c.Mount.VolumeOptions.Subpath == "" || p.beginsEmpty(f) {
		return p.imitateFolder(ctx, c, f)
	}
	return nil
}

// hasFolderOnEachNode reports whether a service's tasks use the volume of whichever node they are on.
func hasFolderOnEachNode(spec *swarm.ServiceSpec) bool {
	return spec.Labels[cluster.LabelData] == cluster.DataAny || spec.Mode.Global != nil || spec.Mode.GlobalJob != nil
}

// explainSpread returns why several tasks of a service would write to a folder at once, unless the user wants that.
func explainSpread(spec *swarm.ServiceSpec) string {
	switch replicated := spec.Mode.Replicated; {
	case cluster.AllowsOverlap(spec), hasFolderOnEachNode(spec):
	case cluster.Autoscales(spec), replicated != nil && replicated.Replicas != nil && *replicated.Replicas > 1:
		return "has several tasks"
	case cluster.WantsCanaries(spec):
		return "has canaries"
	case spec.UpdateConfig != nil && spec.UpdateConfig.Order == swarm.UpdateOrderStartFirst:
		return "is updated start-first"
	}
	return ""
}

// findDelivery returns the deployed mount of an image with a folder's files, or a zero value. That of the given
// service comes first.
func (s Stack) findDelivery(service string, f *Folder) mount.Mount {
	return s.findDeployed(service, func(m mount.Mount) bool {
		return m.Type == mount.TypeImage && m.Target == f.DeliveryTarget()
	})
}

// DescribeFolders returns what the stack is to remember of its lasting folders.
func DescribeFolders(folders []*Folder) (all []cluster.Folder) {
	for _, f := range folders {
		all = append(all, f.Folder)
	}
	return all
}
