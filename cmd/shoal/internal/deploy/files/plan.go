package files

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/datafile"
)

// Stack is what [Plan] needs to know of a stack. Services are named as in the file.
type Stack struct {
	Name  string
	Binds []compose.Bind
	// Containers has the services as the file describes them.
	Containers map[string]swarm.ContainerSpec
	// Deployed has the mounts of the services that exist.
	Deployed map[string][]mount.Mount
	// Volumes lists the swarm's volumes, which outlast their services.
	Volumes []string
	// SecretFiles has the paths of the files that its secrets are read from.
	SecretFiles []string
	// Withheld has the paths of the files that no copy may have.
	Withheld []string
	// HasNoFolder is set for files from the console. No path of this host may be read for them.
	HasNoFolder bool
	// IsCheckout is set if the folder holds a commit and nothing else, so that Git tracks every file.
	IsCheckout bool
	// HasSource reports whether a deployed copy has this Source hash.
	HasSource func(image, hash string) bool
	// AllowsUntracked is set by --allow untracked.
	AllowsUntracked bool
	// Spread has the reason for each service whose tasks cannot all use one volume; see [ExplainSpread].
	Spread map[string]string
	// NotCode has the sources from which their service's image is not built.
	NotCode map[string]bool
	// Built has the services whose images the deploy builds.
	Built map[string]bool
	// Permissions decides the modes and owners of the files in copies.
	Permissions *Permissions
}

// Choice is what becomes of one bind.
type Choice struct {
	Bind compose.Bind
	// Mount replaces the bind. If that is a filled volume, Filling mounts its copy. A copy's mount has no Source yet if
	// Copy is set.
	Mount   mount.Mount
	Filling *mount.Mount
	// Copy holds the files to pack into an image. It is nil if the bind needs none.
	Copy *Copy
	// Hash is that image's Source hash.
	Hash string
	// Note is a line for the plan.
	Note     string
	Warnings []string
	// Err is set if the bind is refused.
	Err error
}

// origin is what the binds of one file or folder have in common.
type origin struct {
	name     string // for messages
	kind     sourceKind
	dotFiles []string
	// volume is set if it is a volume. Then it is one for all its binds, so that a reader sees what a writer wrote.
	volume       string
	deployedCopy mount.Mount // zero if there is none
	err          error

	isFilled  bool   // of the volume
	untracked error  // why Git does not vouch for it; see [checkTracked]
	unshared  string // a warning, if it should be filled and cannot
}

// planner holds what Plan has read, since several binds may have one source.
type planner struct {
	stack    Stack
	origins  map[string]origin
	listings map[Copy]hashedListing
}

type hashedListing struct {
	*listing
	sourceHash string
}

// Plan returns a choice for each bind. The error names every bind that is refused, and the choices then still tell
// which files were read.
func Plan(ctx context.Context, stack Stack) ([]Choice, error) {
	p := &planner{stack: stack, origins: map[string]origin{}, listings: map[Copy]hashedListing{}}
	for _, b := range stack.Binds {
		if _, ok := p.origins[b.Source]; !ok {
			p.origins[b.Source] = p.considerFilling(ctx, b, p.readOrigin(b))
		}
	}

	var errs []error
	choices := make([]Choice, len(stack.Binds))
	for i, b := range stack.Binds {
		c := &choices[i]
		c.Bind = b
		if err := p.choose(ctx, c); err != nil {
			c.Err = b.Position.Errorf("service %s: %s %w", b.Service, compose.SpellPath(b.Source), err)
			errs = append(errs, c.Err)
		}
	}

	return choices, errors.Join(errs...)
}

func (p *planner) readOrigin(b compose.Bind) origin {
	s := origin{name: compose.SpellPath(b.Source)}
	if !p.stack.HasNoFolder {
		s.kind, s.dotFiles, s.err = inspectSource(b.Path)
	}

	volume := volumeName(p.stack.Name, b.Source)
	for _, service := range slices.Sorted(maps.Keys(p.stack.Deployed)) {
		for _, m := range p.stack.Deployed[service] {
			if isCopyOf(m, b.Source) && (s.deployedCopy.Type == "" || !m.ReadOnly) {
				s.deployedCopy = m
			}
		}
	}

	hasCopy := s.deployedCopy.Type != ""
	uses := p.findNameUses(b.Source)
	hasVolume := uses.servesFolder || (!hasCopy && uses.mayBeLeft)
	writes := func(other compose.Bind) bool { return other.Source == b.Source && !other.ReadOnly }
	hasWriter := slices.ContainsFunc(p.stack.Binds, writes)

	isVolume := false
	switch s.kind {
	case missing:
		isVolume = hasVolume || hasWriter && !hasCopy && !p.stack.HasNoFolder
	case emptyFolder, blankFolder:
		isVolume = hasVolume && len(s.dotFiles) == 0 || hasWriter && (hasVolume || !hasCopy || s.deployedCopy.ReadOnly)
	case fullFolder:
		isVolume = hasVolume && hasWriter
	}

	if isVolume {
		s.volume = volume
	}
	return s
}

// choose fills in c. Its error is worded to follow the source's name.
func (p *planner) choose(ctx context.Context, c *Choice) error {
	b := c.Bind
	s, deployed := p.origins[b.Source], p.stack.findDeployed(b)
	isVacant := s.kind == missing || s.kind == emptyFolder || s.kind == blankFolder && !b.ReadOnly

	var err error
	switch {
	case s.err != nil:
		return s.err
	case s.isFilled:
		err = p.chooseFilled(ctx, c, s)
	case s.volume != "":
		if err := p.checkNamesake(c, s); err != nil {
			return err
		}

		p.chooseVolume(c, s)
		err = p.imitateFolder(ctx, c, s)
	case s.deployedCopy.Type != "" && (s.kind == missing || isVacant && !b.ReadOnly):
		p.keepCopy(c, s, deployed)
	case p.stack.HasNoFolder && (deployed.Type != mount.TypeTmpfs || !b.ReadOnly):
		return errors.New("is not deployed yet, and the console has no folder to take it from: " +
			"use shoal deploy, or name a volume")
	case isVacant:
		p.chooseEmpty(c, s)
	default:
		err = p.chooseCopy(ctx, c, s, deployed)
	}
	if err != nil {
		return err
	}

	isNew := c.Mount.Type != deployed.Type
	if b.MustExist && s.kind == missing && isNew && !p.stack.HasNoFolder {
		return errors.New("does not exist, and create_host_path is false")
	}

	if s.unshared != "" && b == p.listBinds(b.Source)[0] {
		c.warn("%s", s.unshared)
	}

	p.warnAboutNesting(c, s)
	return checkReplacement(c, deployed)
}

// findDeployed returns the mount that the bind's service has at its target, or a zero value.
func (s Stack) findDeployed(b compose.Bind) mount.Mount { return s.findMount(b.Service, b.Target) }

func (s Stack) findMount(service, target string) mount.Mount {
	for _, m := range s.Deployed[service] {
		if path.Clean(m.Target) == path.Clean(target) {
			return m
		}
	}
	return mount.Mount{}
}

// IsNew reports whether a completed choice differs from what is deployed.
func (s Stack) IsNew(c Choice) bool {
	if c.Filling != nil && s.findMount(c.Bind.Service, c.Filling.Target).Source != c.Filling.Source {
		return true
	}

	deployed := s.findDeployed(c.Bind)
	return deployed.Type != c.Mount.Type || deployed.Source != c.Mount.Source || deployed.ReadOnly != c.Mount.ReadOnly
}

func (c *Choice) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	c.Warnings = append(c.Warnings, c.Bind.Position.Warningf("service %s: %s", c.Bind.Service, text))
}

func (p *planner) chooseVolume(c *Choice, s origin) {
	c.Mount = mount.Mount{
		Type:          mount.TypeVolume,
		Source:        s.volume,
		Target:        c.Bind.Target,
		ReadOnly:      c.Bind.ReadOnly,
		VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{cluster.LabelStack: p.stack.Name}},
	}

	// On the client the folder is the user's own, which is why the service has that user.
	if uid, gid := ownerOf(p.stack.Containers[c.Bind.Service].User); uid != 0 && !c.Bind.ReadOnly {
		c.Mount.VolumeOptions.Labels[cluster.LabelOwner] = fmt.Sprintf("%d:%d", uid, gid)
	}

	switch {
	case p.stack.HasNoFolder:
		c.Note = s.name + " stays the volume " + s.volume
	case s.kind == missing:
		c.Note = s.name + " is missing: volume " + s.volume
		if isNamedLikeFile(c.Bind.Source) {
			c.warn("%s is missing and becomes a folder, in a volume: if it is meant to be a file, create it", s.name)
		}
	case s.kind == fullFolder:
		c.Note = s.name + " stays the volume " + s.volume
		c.warn("%s is not copied, since it is deployed as the volume %s: add :ro to copy it, or name a volume",
			s.name, s.volume)
	default:
		c.Note = s.name + " is empty: volume " + s.volume
		if len(s.dotFiles) > 0 {
			c.warn("%s becomes a volume without its %s: add :ro to copy it", s.name, listSome(s.dotFiles))
		}
	}
}

// keepCopy mounts the deployed copy of a source that is not at hand. It never makes that writable.
func (p *planner) keepCopy(c *Choice, s origin, deployed mount.Mount) {
	c.Mount = s.deployedCopy
	if isCopyOf(deployed, c.Bind.Source) {
		c.Mount = deployed
	}

	c.Mount.Target = c.Bind.Target
	c.Mount.ReadOnly = c.Mount.ReadOnly || c.Bind.ReadOnly
	c.Note = s.name + " keeps its deployed copy" + describeAccess(c.Mount)
	if !p.stack.HasNoFolder {
		c.warn("%s is missing or empty, so its deployed copy is kept", s.name)
	}
}

func (p *planner) chooseEmpty(c *Choice, s origin) {
	c.Mount = mount.Mount{Type: mount.TypeTmpfs, Target: c.Bind.Target, ReadOnly: true}
	c.Note = s.name + " is an empty folder, read-only"
	if !p.stack.HasNoFolder {
		c.warn("%s is missing or empty, so %s is an empty folder", s.name, c.Bind.Target)
	}
}

func (p *planner) chooseCopy(ctx context.Context, c *Choice, s origin, deployed mount.Mount) error {
	b := c.Bind
	writable := !b.ReadOnly
	if writable && !p.stack.IsCheckout {
		err := s.untracked
		if err != nil && s.kind != regularFile {
			return fmt.Errorf("may be data, as %w: add :ro to copy it, name a volume to start empty, or %s",
				err, p.adviseOnUntracked(b))
		}

		// Where Git cannot be asked, as in a CI job without the repository, a file stays what it is.
		wasWritable := isCopyOf(deployed, b.Source) && !deployed.ReadOnly
		writable = err == nil || wasWritable && !errors.Is(err, errUntracked)

		// Entry points chown and edit such files. For a database, a failed write is better than a lost one.
		if !datafile.Matches(b.Source) {
			writable = true
		}
	}

	c.Mount = mount.Mount{
		Type:         mount.TypeImage,
		Target:       b.Target,
		ReadOnly:     !writable,
		ImageOptions: &mount.ImageOptions{Subpath: subpathOf(b.Source)},
	}
	c.Copy = &Copy{Source: b.Source, Path: b.Path, isFile: s.kind == regularFile}
	c.Copy.permissions = p.stack.Permissions
	c.Copy.omitsIgnored = writable && !c.Copy.isFile && !p.stack.IsCheckout
	c.Copy.uid, c.Copy.gid = ownerOf(p.stack.Containers[b.Service].User)

	l, err := p.readCopy(ctx, *c.Copy)
	if err != nil {
		return err
	}

	c.Hash = l.sourceHash
	describeCopy(c, l.listing)
	describePermissions(c, l.listing)
	p.warnAboutEnvFile(c, l.listing)
	p.warnAboutData(c, l.listing)
	return p.checkSecrets(c, l.listing)
}

func (p *planner) readCopy(ctx context.Context, c Copy) (hashedListing, error) {
	if known, ok := p.listings[c]; ok {
		return known, nil
	}

	l, err := c.list(ctx)
	if err != nil {
		return hashedListing{}, err
	}

	hash, err := l.hash(ctx)
	if err != nil {
		return hashedListing{}, err
	}

	p.listings[c] = hashedListing{l, hash}
	return p.listings[c], nil
}

// describeCopy notes what the copy lacks, and what becomes of writes to it.
func describeCopy(c *Choice, l *listing) {
	name := compose.SpellPath(l.Source)
	c.Note = name + " is copied"
	if len(l.ignored) > 0 {
		c.Note += " without what Git ignores (" + listSome(l.ignored) + ")"
	}
	c.Note += describeAccess(c.Mount)

	if special := l.findSpecial(); len(special) > 0 {
		c.warn("%s is copied without its sockets, pipes and devices: %s", name, listSome(special))
	}
}

func describeAccess(m mount.Mount) string {
	if m.ReadOnly {
		return ", read-only"
	}
	return "; writes to it are temporary"
}
