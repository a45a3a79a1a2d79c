package files

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/datafile"
)

// warnAboutData warns if a bind without :ro becomes a copy, and has parts that its user may expect to be kept.
func (p *planner) warnAboutData(c *Choice, l *listing) {
	fate, advice := "are lost when a task ends", "mount a volume there, or add :ro"
	if c.Mount.ReadOnly {
		fate, advice = "fail", advice+", or "+p.adviseOnUntracked(c.Bind)
	}
	if found := p.findWrittenData(c.Bind, l); len(found) > 0 {
		c.warn("%s looks like data, and writes to a copy %s: %s", listSome(found), fate, advice)
	}
}

// warnAboutEnvFile warns if a folder is copied without the .env that its program probably reads. The .env beside the
// Compose file is for that file.
func (p *planner) warnAboutEnvFile(c *Choice, l *listing) {
	file, target := compose.SpellPath(path.Join(l.Source, cluster.DotEnv)), path.Join(c.Bind.Target, cluster.DotEnv)
	isMounted := slices.ContainsFunc(p.stack.Containers[c.Bind.Service].Mounts, func(m mount.Mount) bool {
		return path.Clean(m.Target) == target
	})

	if l.Source != "." && slices.Contains(l.ignored, cluster.DotEnv) && !isMounted {
		c.warn("%s is not copied, because Git ignores it: if the program reads it, also mount %[1]s:%s:ro", file, target)
	}
}

// findWrittenData returns the parts of a bind without :ro that look like data, and that no other mount covers.
func (p *planner) findWrittenData(b compose.Bind, l *listing) (found []string) {
	if b.ReadOnly {
		return nil
	}

	for _, name := range findData(l, b.Target) {
		target := path.Join(b.Target, name)
		covers := func(m mount.Mount) bool { return isWithin(target, m.Target) && !isWithin(b.Target, m.Target) }
		if !slices.ContainsFunc(p.stack.Containers[b.Service].Mounts, covers) {
			found = append(found, compose.SpellPath(path.Join(b.Source, name)))
		}
	}
	return found
}

// checkSecrets warns if a folder's copy would put the file of a secret on the nodes' disks, and refuses one with
// a file that is withheld.
func (p *planner) checkSecrets(c *Choice, l *listing) error {
	for _, file := range p.stack.Withheld {
		name, err := filepath.Rel(l.Path, file)
		if err == nil && (name == "." || slices.Contains(l.taken, filepath.ToSlash(name))) {
			return fmt.Errorf("would give %s to the preview: mount something else in compose.preview.yaml",
				filepath.Base(file))
		}
	}

	var found []string
	for _, file := range p.stack.SecretFiles {
		name, err := filepath.Rel(l.Path, file)
		name = filepath.ToSlash(name)
		if err == nil && slices.Contains(l.taken, name) {
			found = append(found, compose.SpellPath(path.Join(l.Source, name)))
		}
	}

	if len(found) > 0 {
		slices.Sort(found)
		c.warn("the copy of %s lies unencrypted on the nodes, and holds the secret %s: move that out of the folder",
			compose.SpellPath(l.Source), listSome(slices.Compact(found)))
	}
	return nil
}

// findData returns the names in a copy at target that look like a place for data; "." is the whole copy. A folder
// inside counts only if Git ignores it or keeps it by a placeholder, since code has such names too.
func findData(l *listing, target string) (names []string) {
	isDataFolder := func(name string) bool { return slices.Contains(cluster.DataFolders, path.Base(name)) }
	isDataPlace := isDataFolder(l.Source) || isDataFolder(target) || isWithin(target, "/var/lib")
	if datafile.Matches(l.Source) || isDataPlace && !l.isFile {
		return []string{"."}
	}

	for _, name := range l.ignored {
		if datafile.Matches(name) || isDataFolder(name) {
			names = append(names, name)
		}
	}

	for _, name := range l.taken {
		if datafile.Matches(name) {
			names = append(names, name)
		} else if slices.Contains(placeholders, path.Base(name)) && isDataFolder(path.Dir(name)) {
			names = append(names, path.Dir(name))
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// isWithin reports whether a path in a container is dir or lies below it.
func isWithin(name, dir string) bool {
	return strings.HasPrefix(path.Clean(name)+"/", path.Clean(dir)+"/")
}

// warnAboutNesting warns if the bind's source contains one that is a volume, or lies in one. On one disk they would
// share files.
func (p *planner) warnAboutNesting(c *Choice, s origin) {
	b := c.Bind
	for _, name := range slices.Sorted(maps.Keys(p.origins)) {
		other := p.origins[name]
		below, contains := strings.CutPrefix(name, b.Source+"/")
		if b.Source == "." {
			below, contains = name, p.isBoundForData(b, name)
		}

		isThere := slices.ContainsFunc(p.stack.Binds, func(o compose.Bind) bool {
			return o.Service == b.Service && o.Source == name && path.Clean(o.Target) == path.Join(b.Target, below)
		})

		isInner := strings.HasPrefix(b.Source, name+"/") || (name == "." && mayHoldUploads(b))
		liesIn := isInner && s.volume == "" // of two volumes, the outer one warns
		if other.isFilled && !contains && s.kind == regularFile {
			continue // settings, which both get from the folder
		}
		if other.volume != "" && (contains && !isThere || liesIn) {
			c.warn("%s shares no files with %s, which is the volume %s: mount that where it is needed%s",
				s.name, other.name, other.volume, p.describeServicesWithout(b.Source, name))
		}
	}
}

// describeServicesWithout names the services that mount source but not other, if there are several. The deploy prints
// a warning only for the first service that has it, which may not be the one to change.
func (p *planner) describeServicesWithout(source, other string) string {
	var services []string
	for _, b := range p.listBinds(source) {
		hasOther := slices.ContainsFunc(p.listBinds(other), func(o compose.Bind) bool { return o.Service == b.Service })
		if !hasOther && !slices.Contains(services, b.Service) {
			services = append(services, b.Service)
		}
	}

	if len(services) < 2 {
		return ""
	}
	last := len(services) - 1
	return ", in " + strings.Join(services[:last], ", ") + " or " + services[last]
}

// isBoundForData reports whether a bind of the project's whole folder is probably meant to show the data in another
// source. Most such binds are only for the code.
func (p *planner) isBoundForData(project compose.Bind, source string) bool {
	switch {
	case source == "." || !filepath.IsLocal(source):
		return false
	case project.ReadOnly: // as for a backup
		return !p.stack.Built[project.Service]
	}

	return slices.ContainsFunc(p.listBinds(source), func(b compose.Bind) bool {
		return b.Service != project.Service && mayHoldUploads(b)
	})
}

// mayHoldUploads reports whether a bind is of a data folder in the project, and is not mounted like a database's.
func mayHoldUploads(b compose.Bind) bool {
	isDatabase := isWithin(b.Target, "/var/lib") || isWithin(b.Target, "/data")
	return filepath.IsLocal(b.Source) && slices.Contains(cluster.DataFolders, path.Base(b.Source)) && !isDatabase
}

// checkReplacement refuses or warns if the choice takes data from a deployed service.
func checkReplacement(c *Choice, deployed mount.Mount) error {
	name := compose.SpellPath(c.Bind.Source)
	switch {
	case deployed.Type == mount.TypeBind && c.Mount.Type != mount.TypeImage:
		return fmt.Errorf("would replace the deployed bind of %s, without the files that the nodes have there: "+
			"write that path to keep it, or remove the service first to start empty", deployed.Source)
	case deployed.Type == mount.TypeBind && !deployed.ReadOnly && !c.Bind.ReadOnly:
		c.warn("%s becomes a copy, so writes are not kept in %s on the nodes any more: "+
			"write that path to keep the bind", name, deployed.Source)
	case deployed.Type == mount.TypeVolume && deployed.Source != c.Mount.Source:
		c.warn("%s takes the place of the volume %s, whose data is kept but not mounted there",
			name, cmp.Or(deployed.Source, "without a name"))
	}

	return nil
}

// CheckBindsKept refuses to deploy relative binds as they are, in the mode swarm, where they have become volumes.
func CheckBindsKept(stack Stack) error {
	var errs []error
	for _, b := range stack.Binds {
		if m := stack.findDeployed(b); m.Type == mount.TypeVolume && cluster.IsFromFolder(stack.Name, m) {
			errs = append(errs, b.Position.Errorf("service %s: %s has its data in the volume %s, "+
				"which a bind would not show: name that volume, or keep the compatibility mode %s",
				b.Service, compose.SpellPath(b.Source), m.Source,
				compose.ModeCompose))
		}
	}
	return errors.Join(errs...)
}

// LosesWrites reports whether the service can write to the mount what is not kept.
func (c *Choice) LosesWrites() bool { return c.Mount.Type == mount.TypeImage && !c.Mount.ReadOnly }

// IsSingleFile reports whether the mount is a copy of one file from the project's folder.
func (c *Choice) IsSingleFile() bool { return c.Copy != nil && c.Copy.isFile }
