package upload

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/lib/filelist"
)

// Permissions decides the modes and owners of a project's files in containers. The first rule that applies to
// a file wins:
//
//  1. The Compose file's setting for the file, or for the nearest folder above it.
//  2. What Git tracks gets 0644 or 0755, since Git stores no more, and two clones must give one spec.
//  3. A mode that only comes from the umask becomes 0644 or 0755 too (umask.go).
//  4. Any other file keeps its mode.
//
// An untracked file also keeps an owner other than the deploying user and, in a lasting folder, the Compose file's.
type Permissions struct {
	settings []compose.Permission
	// hasLocal is false where this machine's modes and owners say nothing, as on Windows.
	hasLocal bool
	umask    fs.FileMode
	// user and groups are the deploying user's. author owns the Compose file, and differs under sudo.
	user   int
	groups []int
	author compose.Owner
}

// NewPermissions returns the rules for a project. composeFile shows how its files were created. With isCheckout, Git
// tracks every file.
func NewPermissions(settings []compose.Permission, composeFile string, isCheckout bool) *Permissions {
	groups, _ := os.Getgroups() // without them, more groups are kept
	p := &Permissions{
		settings: settings,
		hasLocal: runtime.GOOS != "windows" && !isCheckout,
		umask:    0o022,
		user:     os.Getuid(),
		groups:   append(groups, os.Getgid(), 0), // macOS gives new files their folder's group, which is often 0
		author:   compose.Owner{UID: os.Getuid(), GID: os.Getgid()},
	}

	// The shell's umask is not asked, because an unchanged folder must give the same spec from every shell.
	if info, err := os.Stat(composeFile); err == nil && info.Mode().IsRegular() {
		p.umask = inferUmask(info.Mode())
		p.author.UID, p.author.GID = source.OwnerOf(info)
		p.hasLocal = p.hasLocal && info.Mode().Perm() != 0o777 // as all files on a Windows drive under WSL
	}
	return p
}

// findSetting returns what the Compose files set for a path of the project.
func (p *Permissions) findSetting(file string) (found compose.Permission) {
	for _, s := range p.settings { // a folder comes before its content
		if !s.Covers(file) {
			continue
		}
		if s.Mode != nil {
			found.Path, found.Mode = s.Path, s.Mode
		}
		if s.Owner != nil {
			found.Owner = s.Owner
		}
	}
	return found
}

// findAuthor returns who owns the project's files as containers would see them under Compose. Docker Desktop shows
// them as any user's.
func (p *Permissions) findAuthor() filelist.Owner {
	if !p.hasLocal || runtime.GOOS != "linux" {
		return filelist.Owner{}
	}
	return filelist.Owner{UID: p.author.UID, GID: p.author.GID}
}

// hasOtherOwner reports whether an entry belongs to a user or a group other than the deploying user's.
func (p *Permissions) hasOtherOwner(e source.Entry) bool {
	return e.UID != p.user || !slices.Contains(p.groups, e.GID)
}

// isAuthors reports whether an entry belongs to whoever works on the project, and not to a service's user.
func (p *Permissions) isAuthors(e source.Entry) bool {
	return !p.hasOtherOwner(e) || compose.Owner{UID: e.UID, GID: e.GID} == p.author
}

// access is the mode and the owner that an entry gets.
type access struct {
	mode  fs.FileMode
	owner *compose.Owner // nil for the container's user
}

// applyPermissions sets the modes of the tree's entries, l.topMode and l.owners.
func (l *listing) applyPermissions(ctx context.Context) error {
	l.topMode, l.owners = defaultFolderMode, map[string]compose.Owner{}
	top, err := readTop(l.Path)
	if err != nil {
		return describeReadError(err)
	}

	l.isHiddenSite = l.hidesWebPage(top)

	// If a repository cannot be read, all entries count as tracked, so that the clone gives the same spec as the others.
	isTracked := func(name string) bool { return !l.permissions.hasLocal || l.gitErr != nil || l.isTracked(name) }
	apply := func(e source.Entry) fs.FileMode {
		chosen := l.chooseAccess(e, isTracked(e.Path))
		if chosen.owner != nil {
			l.owners[l.nameInImage(e.Path)] = *chosen.owner
		}
		return chosen.mode
	}

	if !l.isFile {
		l.topMode = apply(top)
	}
	for i, e := range l.tree.Entries {
		l.tree.Entries[i].Mode = apply(e)
	}
	return context.Cause(ctx)
}

// readTop returns the entry of a source itself.
func readTop(file string) (source.Entry, error) {
	info, err := os.Stat(file)
	if err != nil {
		return source.Entry{}, err
	}

	top := source.Entry{Path: ".", Mode: info.Mode()}
	top.UID, top.GID = source.OwnerOf(info)
	return top, nil
}

// chooseAccess applies the rules of [Permissions] to an entry, and notes what the user should know about the result.
func (l *listing) chooseAccess(e source.Entry, isTracked bool) access {
	p, file := l.permissions, l.nameInProject(e.Path)
	setting := p.findSetting(file)
	chosen := access{mode: packedMode(e.Mode), owner: setting.Owner}
	if e.Mode.Type() == fs.ModeSymlink {
		return chosen
	}

	switch {
	case setting.Owner != nil, !p.hasLocal, !p.hasOtherOwner(e):
	case l.lasts && p.isAuthors(e): // or else a deploy with sudo would look like a chown of every file
	case !isTracked:
		chosen.owner = &compose.Owner{UID: e.UID, GID: e.GID}
	case !p.isAuthors(e):
		l.dropped = append(l.dropped, droppedSetting{file, "owner", fmt.Sprintf("%d:%d", e.UID, e.GID)})
	}

	switch {
	case setting.Mode != nil:
		chosen.mode = e.Mode.Type() | *setting.Mode
		if isBelow := setting.Path != file; isBelow && e.Mode.IsRegular() && e.Mode&0o100 == 0 {
			chosen.mode &^= 0o111 // a folder's mode does not turn its files into programs
		}
	case !p.hasLocal:
	case l.comesFromUmask(e, isTracked):
		if isPrivate(e.Mode) && !isTracked {
			l.opened = append(l.opened, compose.FormatPath(file))
		}
	case !isTracked:
		chosen.mode = e.Mode.Type() | e.Mode.Perm()
	case isPrivate(e.Mode), isWorldWritable(e.Mode):
		l.dropped = append(l.dropped, droppedSetting{file, "mode", formatMode(e.Mode)})
	}
	return chosen
}

// nameInProject returns an entry's path from the Compose file's folder.
func (c Copy) nameInProject(name string) string {
	if c.isFile {
		return c.Source
	}
	return path.Join(c.Source, name)
}

func formatMode(mode fs.FileMode) string { return fmt.Sprintf("%04o", uint32(mode.Perm())) }

// droppedSetting is a local mode or owner that a tracked file does not keep, as the Compose file would set it.
type droppedSetting struct{ file, key, value string }

// describePermissions tells which local modes and owners the container does not get.
func describePermissions(c *Choice, l *listing) {
	if len(l.opened) > 0 {
		c.Note += "; all users can read " + listSome(l.opened) + ", unless " + compose.PermissionsKey + " sets a mode"
	}
	if len(l.dropped) == 0 {
		return
	}

	var names, example []string
	for _, d := range l.dropped {
		names = append(names, compose.FormatPath(d.file))
		if d.file == l.dropped[0].file {
			example = append(example, fmt.Sprintf("%s: %q", d.key, d.value))
		}
	}

	c.warn("the local permissions of %s are dropped, because Git does not store them: to keep them, add `%s: {%q: {%s}}` "+
		"at the top level", listSome(slices.Compact(names)), compose.PermissionsKey, names[0], strings.Join(example, ", "))
}
