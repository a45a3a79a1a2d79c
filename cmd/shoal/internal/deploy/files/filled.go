package files

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/datafile"
)

// AllowUntracked is the guard that keeps a folder which may be this machine's data from being sent.
const AllowUntracked = "untracked"

const (
	// filledSubpath is where a node puts the files in a filled volume.
	filledSubpath = "files"
	// fillingDir is where a task mounts the copies for its filled volumes.
	fillingDir = "/.shoal/"
	// optedOut is the reason in [Stack.Spread] that needs no warning.
	optedOut = "has the label " + cluster.LabelData + "=" + cluster.DataAny
)

// filledName returns the name of a source's filled volume. Deployed stacks find their data by it.
func filledName(stack, source string) string {
	if source == "." {
		return stack + "_files"
	}
	return stack + "_files-" + cluster.PathInName(source)
}

// spareName returns the name of a source's filled volume if a named volume has the usual one, as `files` does.
func spareName(stack, source string) string {
	return stack + "_files.seeded" + strings.TrimPrefix(filledName(stack, source), stack+"_files")
}

// findVolumeUses reports whether a volume is mounted as a filled one, and whether as a named one.
func (p *planner) findVolumeUses(volume string) (isFilled, isNamed bool) {
	lists := slices.Collect(maps.Values(p.stack.Deployed))
	for _, c := range p.stack.Containers {
		lists = append(lists, c.Mounts)
	}

	for _, m := range slices.Concat(lists...) {
		if m.Type == mount.TypeVolume && m.Source == volume {
			showsFiles := m.VolumeOptions != nil && m.VolumeOptions.NoCopy && m.VolumeOptions.Subpath == filledSubpath
			isFilled, isNamed = isFilled || showsFiles, isNamed || !showsFiles
		}
	}
	return isFilled, isNamed
}

// chooseFilledName returns the name that a source's filled volume has, or would get.
func (p *planner) chooseFilledName(source string) string {
	usual, spare := filledName(p.stack.Name, source), spareName(p.stack.Name, source)
	isFilled, isNamed := p.findVolumeUses(usual)
	hasSpare, _ := p.findVolumeUses(spare)
	switch {
	case isFilled:
		return usual
	case hasSpare, slices.Contains(p.stack.Volumes, spare):
		return spare
	case !isNamed:
		return usual
	}

	// Up to 0.6.0, one volume served as both. If it has outlasted its services, it may have the source's data.
	isDeployed := slices.ContainsFunc(slices.Concat(slices.Collect(maps.Values(p.stack.Deployed))...),
		func(m mount.Mount) bool { return m.Source == usual })
	if !isDeployed && slices.Contains(p.stack.Volumes, usual) {
		return usual
	}
	return spare
}

// ExplainSpread returns why a service's tasks need copies of their own, or "": they run on several nodes, or with two
// versions of the files at once.
func ExplainSpread(spec *swarm.ServiceSpec) string {
	switch mode := spec.Mode; {
	case spec.Labels[cluster.LabelData] == cluster.DataAny:
		return optedOut
	case mode.Global != nil, mode.GlobalJob != nil, cluster.Autoscales(spec),
		mode.Replicated != nil && mode.Replicated.Replicas != nil && *mode.Replicated.Replicas > 1:
		return "has several tasks"
	case cluster.WantsCanaries(spec):
		return "has canaries"
	case len(cluster.HooksOf(&spec.TaskTemplate, cluster.LabelPreStart)) > 0:
		return "has pre_start"
	case spec.UpdateConfig != nil && spec.UpdateConfig.Order == swarm.UpdateOrderStartFirst:
		return "is updated start-first"
	}
	return ""
}

func (p *planner) listBinds(source string) []compose.Bind {
	return slices.DeleteFunc(slices.Clone(p.stack.Binds), func(b compose.Bind) bool { return b.Source != source })
}

// considerFilling returns s as a filled volume if it is one already, or if copies would not do.
func (p *planner) considerFilling(ctx context.Context, b compose.Bind, s origin) origin {
	binds, volume := p.listBinds(b.Source), p.chooseFilledName(b.Source)
	hasWriter := slices.ContainsFunc(binds, func(b compose.Bind) bool { return !b.ReadOnly })
	hasContent := s.kind == fullFolder || s.kind == regularFile

	// A writer may be deployed that this deploy leaves out, as by its profile.
	isMounted := false
	for service, mounts := range p.stack.Deployed {
		_, isPart := p.stack.Containers[service]
		for _, m := range mounts {
			isMounted = isMounted || m.Source == volume
			hasWriter = hasWriter || m.Source == volume && !m.ReadOnly && !isPart
		}
	}

	if s.err != nil || !hasWriter && hasContent {
		return s
	}
	if hasContent && !p.stack.IsCheckout && !p.isNewDataFile(b) {
		s.untracked = checkTracked(ctx, b.Path, s.kind)
	}

	// That a named volume exists does not show that the source has ever filled it.
	_, isNamed := p.findVolumeUses(volume)
	isLeft := s.deployedCopy.Type == "" && slices.Contains(p.stack.Volumes, volume) &&
		!slices.Contains(p.stack.Volumes, s.volume) && (!isNamed || !hasContent)
	if isMounted || isLeft || hasContent && s.volume == "" && p.needsFilling(ctx, binds, &s) {
		s.volume, s.isFilled = volume, true
	}
	return s
}

// needsFilling reports whether a source with content and a writer is to become a filled volume. It may set s.unshared.
func (p *planner) needsFilling(ctx context.Context, binds []compose.Bind, s *origin) bool {
	if s.untracked != nil && !p.stack.AllowsUntracked {
		return false
	}

	var services []string
	for _, b := range binds {
		services = append(services, b.Service)
	}

	services = slices.Compact(services)
	isFolder := s.kind == fullFolder
	isShared := isFolder && len(services) > 1
	if service, reason := p.findSpread(binds); reason != "" {
		if isShared && reason != optedOut {
			s.unshared = fmt.Sprintf("%s do not see each other's writes to %s, since %s %s: name a volume for what "+
				"they share, or add :ro", listSome(services), s.name, service, reason)
		}
		return false
	}

	holdsData := func(b compose.Bind) bool {
		l, err := p.readCopy(ctx, p.describeFilling(b, *s))
		return err == nil && len(p.findWrittenData(b, l.listing)) > 0
	}
	mayHoldState := s.untracked != nil || p.stack.NotCode[binds[0].Source]
	return isShared || (isFolder && mayHoldState) || slices.ContainsFunc(binds, holdsData)
}

func (p *planner) findSpread(binds []compose.Bind) (service, reason string) {
	for _, b := range binds {
		if reason := p.stack.Spread[b.Service]; reason != "" {
			return b.Service, reason
		}
	}
	return "", ""
}

// adviseOnUntracked returns how a refused folder can be deployed with its files and stay writable.
func (p *planner) adviseOnUntracked(b compose.Bind) string {
	if service, reason := p.findSpread(p.listBinds(b.Source)); reason != "" {
		return "commit it; it cannot fill a volume, since " + service + " " + reason
	}
	return "fill a volume from it with --allow " + AllowUntracked
}

// describeFilling returns the copy that fills a volume. It is the same for all binds of the source.
func (p *planner) describeFilling(b compose.Bind, s origin) Copy {
	c := Copy{Source: b.Source, Path: b.Path, isFile: s.kind == regularFile}
	c.permissions = p.stack.Permissions
	c.isSeed, c.isData = true, s.untracked != nil
	c.omitsIgnored = !c.isFile && !p.stack.IsCheckout && s.untracked == nil
	return c
}

func (p *planner) chooseFilled(ctx context.Context, c *Choice, s origin) error {
	labels := map[string]string{cluster.LabelStack: p.stack.Name}
	c.Mount = mount.Mount{
		Type:          mount.TypeVolume,
		Source:        s.volume,
		Target:        c.Bind.Target,
		ReadOnly:      c.Bind.ReadOnly,
		VolumeOptions: &mount.VolumeOptions{NoCopy: true, Subpath: filledSubpath, Labels: labels},
	}
	c.Note = s.name + " stays the volume " + s.volume

	hasContent := s.kind == fullFolder || s.kind == regularFile
	isAllowed := s.untracked == nil || p.stack.AllowsUntracked
	switch isFirst := c.Bind == p.listBinds(c.Bind.Source)[0]; {
	case hasContent && isAllowed:
		if err := p.readFilling(ctx, c, s); err != nil {
			return err
		}
	case hasContent && isFirst:
		if s.kind == fullFolder && !p.isAsDeployed(ctx, c.Bind, s) {
			return fmt.Errorf("is not as deployed, and may be data, as %w: bring its changes into the volume %s with "+
				"--allow %s, or move it away to leave that as it is", s.untracked, s.volume, AllowUntracked)
		}
	case isFirst && !p.stack.HasNoFolder:
		c.warn("%s is missing or empty, so the volume %s stays as it is", s.name, s.volume)
	}

	if _, isNamed := p.findVolumeUses(s.volume); isNamed {
		c.warn("%s is in %s, which is also a named volume. Mounts of that volume show all of %[1]s below %[3]s/, and "+
			"compose down -v deletes both: move the named volume's data to a volume with another name",
			s.name, s.volume, filledSubpath)
	}

	if s.kind == regularFile && !c.Bind.ReadOnly && mayBeSQLite(c.Bind) {
		p.warnAboutJournal(c, s)
	}

	if c.Copy != nil || s.deployedCopy.Type != "" {
		labels[cluster.LabelFill] = fillingDir + s.volume
		c.Filling = &mount.Mount{
			Type:         mount.TypeImage,
			Source:       s.deployedCopy.Source,
			Target:       labels[cluster.LabelFill],
			ReadOnly:     true,
			ImageOptions: &mount.ImageOptions{Subpath: subpathOf(c.Bind.Source)},
		}
	}
	return nil
}

// mayBeSQLite reports whether a bind's file is named like an SQLite database, and is one or is still empty.
func mayBeSQLite(b compose.Bind) bool {
	const header = "SQLite format 3\x00"
	if !datafile.IsSQLite(b.Source) {
		return false
	}

	file, err := os.Open(b.Path)
	if err != nil {
		return false
	}
	defer file.Close()

	start, err := io.ReadAll(io.LimitReader(file, int64(len(header))))
	return err == nil && strings.HasPrefix(header, string(start))
}

// warnAboutJournal warns that SQLite keeps its write-ahead log beside a mounted file, and so in the container.
func (p *planner) warnAboutJournal(c *Choice, s origin) {
	advice := "mount a folder that holds the database"
	if slices.Contains(p.stack.Volumes, s.volume) {
		advice = "copy the live database with its log into a folder, and mount that"
	}

	c.warn("%s is mounted alone, so in WAL mode its latest writes are in %s-wal, outside the volume. Backups lack "+
		"them, a new container loses them, and a restore keeps them, which can damage the database: %s",
		s.name, path.Base(c.Bind.Target), advice)
}

// isAsDeployed reports whether a source has the content of its deployed copy, which may be from before the stack kept
// permissions.
func (p *planner) isAsDeployed(ctx context.Context, b compose.Bind, s origin) bool {
	filling := p.describeFilling(b, s)
	return slices.ContainsFunc([]*Permissions{p.stack.Permissions, nil}, func(permissions *Permissions) bool {
		filling.permissions = permissions
		l, err := p.readCopy(ctx, filling)
		return err == nil && p.stack.HasSource(s.deployedCopy.Source, l.sourceHash)
	})
}

// isNewDataFile reports whether a source is an empty file that can seed a volume, as after `touch acme.json`. Git need
// not vouch for it, since it has none of this machine's data.
func (p *planner) isNewDataFile(b compose.Bind) bool {
	if _, spread := p.findSpread(p.listBinds(b.Source)); spread != "" {
		return false
	}

	info, err := os.Stat(b.Path)
	return err == nil && info.Mode().IsRegular() && info.Size() == 0 && datafile.Matches(b.Source)
}

// readFilling gives c the copy that fills its volume.
func (p *planner) readFilling(ctx context.Context, c *Choice, s origin) error {
	c.Copy = new(p.describeFilling(c.Bind, s))
	l, err := p.readCopy(ctx, *c.Copy)
	if err != nil {
		return err
	}

	c.Hash, c.Note = l.sourceHash, s.name+" fills the volume "+s.volume
	if len(l.ignored) > 0 {
		c.Note += " without what Git ignores (" + listSome(l.ignored) + ")"
	}

	switch {
	case l.isFile:
		c.Note += " once"
	case !slices.Contains(p.stack.Volumes, s.volume):
	case l.isData:
		c.Note += "; what tasks have written stays, and so does the rest of its folder if that may be a database; " +
			"files that it lacks are not deleted"
	default:
		c.Note += "; files that you have edited replace the tasks', except databases in use"
	}

	describePermissions(c, l.listing)
	p.warnAboutEnvFile(c, l.listing)
	p.warnAboutLeftovers(c, s)
	return p.checkSecrets(c, l.listing)
}

// warnAboutLeftovers names the deployed services outside the files that fill the volume from an earlier copy.
func (p *planner) warnAboutLeftovers(c *Choice, s origin) {
	for _, service := range slices.Sorted(maps.Keys(p.stack.Deployed)) {
		_, isPart := p.stack.Containers[service]
		image := p.stack.findMount(service, fillingDir+s.volume).Source
		if !isPart && image != "" && !p.stack.HasSource(image, c.Hash) {
			c.warn("a new task of %s would bring back the earlier files of %s: deploy it too, or remove it",
				service, s.name)
		}
	}
}
