package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/filelist"
)

// Stack is what [Plan] needs to know of a stack. Services are named as in the file.
type Stack struct {
	Name string
	// Dir is the folder of the Compose file, with slashes. With HasNoFolder it is that of the last deploy.
	Dir string
	// Binds has those of Specs, and InactiveBinds those of the services that a profile leaves out.
	Binds, InactiveBinds []compose.Bind
	// Specs has the services as the file describes them.
	Specs map[string]swarm.ServiceSpec
	// Deployed has the mounts of the services that exist.
	Deployed map[string][]mount.Mount
	// Before is what the last deploy has recorded about the project.
	Before cluster.Project
	// Volumes lists the swarm's volumes, which outlast their services.
	Volumes []cluster.VolumeStatus
	// SecretFiles has the paths of the files that its secrets are read from.
	SecretFiles []string
	// Withheld has the paths of the files that no copy may have.
	Withheld []string
	// HasNoFolder is set for files from the console. No path of this host may be read for them.
	HasNoFolder bool
	// IsCheckout is set if the folder holds a commit and nothing else, so that Git tracks every file.
	IsCheckout bool
	// IsOnServer means that the client uses a node's own socket, so that `--mounts bind` would work.
	IsOnServer bool
	// SendsIgnored, if set, is the answer of a flag for all folders.
	SendsIgnored *bool
	// AllowsData is set by --allow data.
	AllowsData bool
	// Ask, if set, puts a yes-or-no question about a service's mount to the user. It returns [ErrNotAsked] for a
	// service that the deploy leaves out.
	Ask func(ctx context.Context, service, question string) (bool, error)
	// HasWrites is [Sync.HasWrites].
	HasWrites func(context.Context, *Folder) bool
	// Permissions decides the modes and owners of the files in copies.
	Permissions *Permissions
	Progress    *progress.Printer
}

// ErrNotAsked is an answer of [Stack.Ask].
var ErrNotAsked = errors.New("the user was not asked")

func (s Stack) listMounts(service string) []mount.Mount {
	return cmp.Or(s.Specs[service].TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts
}

// findMount returns the mount that a deployed service has at a target, or a zero value.
func (s Stack) findMount(service, target string) mount.Mount {
	for _, m := range s.Deployed[service] {
		if path.Clean(m.Target) == path.Clean(target) {
			return m
		}
	}
	return mount.Mount{}
}

// findDeployed returns a deployed mount that matches, or a zero value. That of the given service comes first.
func (s Stack) findDeployed(service string, matches func(mount.Mount) bool) mount.Mount {
	for _, name := range slices.Concat([]string{service}, slices.Sorted(maps.Keys(s.Deployed))) {
		if i := slices.IndexFunc(s.Deployed[name], matches); i >= 0 {
			return s.Deployed[name][i]
		}
	}
	return mount.Mount{}
}

// Choice says which mount replaces one relative bind.
type Choice struct {
	Bind compose.Bind
	// Mount replaces the bind. Its Source stays empty until the image with the copy is uploaded.
	Mount  mount.Mount
	copied *hashedListing
	// Folders has the lasting folders that the bind shows: its own, if it is one, and those below it.
	Folders []*Folder
	// nestedMounts has the mounts of those below it that lie in other volumes.
	nestedMounts []mount.Mount
	// Note is a line for the plan.
	Note     string
	Warnings []string
	// Err is set if the bind is refused.
	Err error
}

func (c *Choice) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	c.Warnings = append(c.Warnings, c.Bind.Position.Warningf("service %s: %s", c.Bind.Service, text))
}

// IsSingleFile reports whether the mount is one file from the project's folder. It also returns where the service
// mounts the image with that file.
func (c *Choice) IsSingleFile() (target string, ok bool) {
	if len(c.Folders) > 0 && c.Folders[0].kind == regularFile && c.Mount.Type == mount.TypeVolume {
		return c.Folders[0].DeliveryTarget(), true
	}
	return c.Bind.Target, c.copied != nil && c.copied.isFile
}

// Hash returns a text that changes with the files which the bind brings.
func (c *Choice) Hash() (hash string) {
	if c.copied != nil {
		hash = c.copied.sourceHash
	}
	for _, f := range c.Folders {
		if f.files != nil {
			hash += f.files.sourceHash
		}
	}
	return hash
}

// SharesDelivery reports whether the tasks of two binds bring this deploy's files to one folder.
func (c *Choice) SharesDelivery(other Choice) bool {
	return slices.ContainsFunc(c.Folders, func(f *Folder) bool {
		return f.files != nil && slices.Contains(other.Folders, f)
	})
}

// planner holds what Plan has read, since several binds may have one source.
type planner struct {
	Stack
	folders  []*Folder
	listings map[Copy]*hashedListing
}

// Plan returns a choice for each bind, and all lasting folders. Each choice has its own error.
func Plan(ctx context.Context, stack Stack) ([]Choice, []*Folder) {
	p := &planner{Stack: stack, folders: stack.findFolders(ctx), listings: map[Copy]*hashedListing{}}
	for _, f := range p.folders {
		f.hasDeployedCopy = p.hasDeployedCopy(f.Path, true) || p.hasDeployedCopy(f.Path, false)
		if f.err == nil {
			f.err = p.readFolder(ctx, f)
		}
	}
	p.assignVolumes(p.folders)

	for _, f := range p.folders {
		// A clone with an empty folder must not restart the service. In a bare volume, a database would also refuse to
		// initialize beside Shoal's record of a delivery.
		if p.beginsEmpty(f) {
			f.files = nil
		}
	}

	choices := make([]Choice, len(stack.Binds))
	for i, b := range stack.Binds {
		c := &choices[i]
		c.Bind = b
		if err := p.choose(ctx, c); err != nil {
			c.Err = b.Position.Errorf("service %s: %w", b.Service, err)
		}
	}
	return choices, p.folders
}

// choose fills in c.
func (p *planner) choose(ctx context.Context, c *Choice) (err error) {
	b, at := c.Bind, p.locate(c.Bind.Source)
	kind, err := p.inspect(b.Source)
	switch i := slices.IndexFunc(p.folders, func(f *Folder) bool { return f.at == at }); {
	case err != nil:
	case i >= 0:
		err = p.chooseFolder(ctx, c, p.folders[i])
	default:
		err = p.chooseCopy(ctx, c, kind)
	}

	deployed := p.findMount(b.Service, b.Target)
	if err == nil && b.MustExist && kind == missing && c.Mount.Type != deployed.Type && !p.HasNoFolder {
		err = errors.New("does not exist, and create_host_path is false")
	}
	if err == nil {
		err = p.checkReplacement(c, deployed)
	}
	if err != nil {
		return fmt.Errorf("%s %w", formatPath(b.Source), err)
	}
	return p.addNestedFolders(ctx, c)
}

var errNotDeployed = errors.New("is not deployed yet, and the console has no folder to take it from: " +
	"use shoal deploy, or name a volume")

// chooseCopy fills in the choice of a read-only path that is in no lasting folder.
func (p *planner) chooseCopy(ctx context.Context, c *Choice, kind sourceKind) (err error) {
	b, name := c.Bind, formatPath(c.Bind.Source)
	deployed := p.findDeployed(b.Service, func(m mount.Mount) bool { return isPlainCopyOf(m, b.Source) })
	nested := listBelow(p.folders, p.locate(b.Source))
	switch {
	case kind == missing && deployed.Source != "":
		c.Mount = cluster.CopyMount(b.Source, deployed.Source, b.Target)
		c.Note = name + " keeps its deployed copy, read-only"
		if !p.HasNoFolder {
			c.warn("%s is missing, so its deployed copy is kept", name)
		}
		return nil
	case p.HasNoFolder && p.findMount(b.Service, b.Target).Type != mount.TypeTmpfs:
		return errNotDeployed
	case kind == missing, kind == emptyFolder:
		c.Mount = mount.Mount{Type: mount.TypeTmpfs, Target: b.Target, ReadOnly: true}
		c.Note = name + " is an empty folder, read-only"
		if !p.HasNoFolder && len(nested) == 0 {
			c.warn("%s is missing or empty, so %s is an empty folder", name, b.Target)
		}
		return nil
	}

	wanted := p.describeCopy(b.Source, kind, nested)
	wanted.uid, wanted.gid = ownerOf(p.Specs[b.Service].TaskTemplate.ContainerSpec.User)
	c.Mount = cluster.CopyMount(b.Source, "", b.Target)
	c.copied, err = p.readCopy(ctx, wanted)
	if err != nil {
		return err
	}

	c.Note = name + " is copied, read-only"
	return p.describeFiles(c, c.copied.listing)
}

// describeFiles reports the files of a source that are not sent, and those that are sent but should not be.
func (p *planner) describeFiles(c *Choice, l *listing) error {
	describePermissions(c, l)
	if special := l.findSpecial(); len(special) > 0 {
		c.warn("%s is copied without its sockets, pipes and devices: %s", formatPath(l.Source), listSome(special))
	}

	for _, file := range p.Withheld {
		name, err := filepath.Rel(l.Path, file)
		if err == nil && (name == "." || slices.Contains(l.taken, filepath.ToSlash(name))) {
			return fmt.Errorf("would give %s to the preview: mount something else in compose.preview.yaml",
				filepath.Base(file))
		}
	}

	var secrets []string
	for _, file := range p.SecretFiles {
		name, err := filepath.Rel(l.Path, file)
		name = filepath.ToSlash(name)
		if err == nil && slices.Contains(l.taken, name) {
			secrets = append(secrets, compose.FormatPath(path.Join(l.Source, name)))
		}
	}
	if slices.Sort(secrets); len(secrets) > 0 {
		c.warn("the copy of %s lies unencrypted on the nodes, and holds the secret %s: move that out of the folder",
			formatPath(l.Source), listSome(slices.Compact(secrets)))
	}
	return nil
}

// checkReplacement refuses or warns if the choice takes data from a deployed service.
func (p *planner) checkReplacement(c *Choice, deployed mount.Mount) error {
	name := formatPath(c.Bind.Source)
	bringsFiles := c.Mount.Type == mount.TypeImage || (len(c.Folders) > 0 && c.Folders[0].hasFiles())
	switch {
	case deployed.Type == mount.TypeBind && p.Before.BindsOn != "": // that bind is this very folder
	case deployed.Type == mount.TypeBind && !bringsFiles:
		return fmt.Errorf("would replace the deployed bind of %s, without the files that the nodes have there: "+
			"write that path to keep it, or remove the service first to start empty", deployed.Source)
	case deployed.Type == mount.TypeBind && !deployed.ReadOnly && !c.Bind.ReadOnly:
		c.warn("%s becomes a volume, so writes are not kept in %s on the nodes any more: "+
			"write that path to keep the bind", name, deployed.Source)
	case deployed.Type == mount.TypeVolume && deployed.Source != c.Mount.Source:
		c.warn("%s takes the place of the volume %s, whose data is kept but not mounted there",
			name, cmp.Or(deployed.Source, "without a name"))
	}
	return nil
}

// addNestedFolders makes a bind show the lasting folders below it, unless another mount of its service hides them.
func (p *planner) addNestedFolders(ctx context.Context, c *Choice) error {
	b := c.Bind
	for _, f := range p.folders {
		relative, isWithin := filelist.Below(p.locate(b.Source), f.at)
		target := path.Join(b.Target, relative)
		hides := func(m mount.Mount) bool {
			_, isInBind := filelist.Below(path.Clean(b.Target), path.Clean(m.Target))
			_, isAbove := filelist.Below(path.Clean(m.Target), target)
			return isInBind && isAbove && path.Clean(m.Target) != path.Clean(b.Target)
		}
		if !isWithin || relative == "." || slices.ContainsFunc(p.listMounts(b.Service), hides) {
			continue
		}

		isShown := slices.ContainsFunc(c.Folders, func(above *Folder) bool {
			_, isAbove := filelist.Below(above.at, f.at)
			return isAbove && above.Volume == f.Volume
		})
		if !isShown {
			isAllowed, err := p.confirmShowing(ctx, c, f, target)
			if err != nil {
				return err
			}
			if !isAllowed {
				continue
			}
			c.nestedMounts = append(c.nestedMounts, f.Mount(p.Name, target, b.ReadOnly, false))
		}

		c.Folders = append(c.Folders, f)
		if err := p.checkFolder(c, f); err != nil {
			return fmt.Errorf("%s %w", f.name(), err)
		}
	}
	return nil
}

// confirmShowing asks before a mount begins to show data that version 0.7.0 has kept from it. With .:/html:ro,
// that would publish the data.
func (p *planner) confirmShowing(ctx context.Context, c *Choice, f *Folder, target string) (isAllowed bool, _ error) {
	b := c.Bind
	isDeployed := p.findMount(b.Service, b.Target).Type != ""
	isKnown := p.Before.FindFolder(f.Path).Volume != ""
	isShown := p.findMount(b.Service, target).Source == f.Volume
	switch {
	case !p.hasVolume(f.Volume), isShown, isKnown && !isDeployed, p.AllowsData:
		return true, nil
	case p.HasNoFolder:
		return false, nil
	}

	finding := fmt.Sprintf("%s would show the data of %s at %s, as it does under Compose",
		formatPath(b.Source), f.name(), target)
	if p.Ask != nil {
		yes, err := p.Ask(ctx, b.Service, fmt.Sprintf("In %s, %s. Continue?", b.Service, finding))
		if yes || (err != nil && !errors.Is(err, ErrNotAsked)) {
			return yes, err
		}
	}
	return false, fmt.Errorf("%s: mount less, or add --allow data", finding)
}

// CheckBindsKept refuses to deploy relative binds as they are, in the mode swarm, where they have become volumes.
func CheckBindsKept(stack Stack) error {
	var errs []error
	for _, b := range stack.Binds {
		if m := stack.findMount(b.Service, b.Target); m.Type == mount.TypeVolume && cluster.IsFromFolder(stack.Name, m) {
			errs = append(errs, b.Position.Errorf("service %s: %s has its data in the volume %s, "+
				"which a bind would not show: name that volume, or keep the compatibility mode %s",
				b.Service, formatPath(b.Source), m.Source, compose.ModeCompose))
		}
	}
	return errors.Join(errs...)
}
