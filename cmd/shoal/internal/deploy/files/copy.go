package files

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/lib/datafile"
)

const (
	// maxSize is the limit of one copy, in bytes.
	maxSize = 500 * units.MB
	// whiteoutPrefix begins the names that stand for a deleted file in an image's layer.
	whiteoutPrefix = ".wh."

	defaultFolderMode = fs.ModeDir | 0o755
)

// Copy describes what goes into the image of one source. Equal values give equal content.
type Copy struct {
	Source string // as in [compose.Bind]
	Path   string

	isFile       bool
	omitsIgnored bool // what Git ignores stays out
	isSeed       bool // of a volume
	isData       bool // of a seed: Git does not track it
	uid, gid     int
	permissions  *Permissions // nil gives every file 0644 or 0755; see isAsDeployed
}

// ownerOf returns the IDs of a service's numeric user, or root's. The node knows a name, and the image's user.
func ownerOf(user string) (uid, gid int) {
	parse := func(text string) int {
		id, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return 0
		}
		return int(id)
	}

	name, group, _ := strings.Cut(user, ":")
	return parse(name), parse(group)
}

// listing is the content of a copy at one time, less the files' data.
type listing struct {
	Copy
	tree    *source.Tree
	taken   []string // the names that were not left out on purpose
	ignored []string // left out by Git's rules

	note *datafile.SeedNote // see [listing.readSeedNote]

	isIgnored    map[string]bool
	gitErr       error
	repositories []string // the folders inside that have their own Git repository

	// See permissions.go.
	topMode      fs.FileMode
	owners       map[string]compose.Owner // by name in the image, where that is not the container's user
	isHiddenSite bool
	dropped      []droppedSetting
	opened       []string // the untracked entries that become readable for all
}

// list reads the names in the source. Its error is worded to follow the source's name, and comes with those read.
func (c Copy) list(ctx context.Context) (*listing, error) {
	l := &listing{Copy: c, isIgnored: map[string]bool{}}
	if c.omitsIgnored {
		l.noteIgnored(ctx, "")
	}

	filter := func(name string, isDir bool) source.Choice { return l.filter(ctx, name, isDir) }
	tree, err := source.Scan(ctx, c.Path, filter, maxSize)
	if l.gitErr != nil {
		return l, fmt.Errorf("cannot be copied: %w", l.gitErr)
	}
	if _, ok := errors.AsType[*source.TooLargeError](err); ok {
		return l, fmt.Errorf("%w: bind less of it, or put it into an image or a volume", err)
	}
	if err != nil {
		return l, describeReadError(err)
	}

	l.tree = tree
	for _, e := range tree.Entries {
		if name := l.nameInImage(e.Path); strings.Contains("/"+name, "/"+whiteoutPrefix) {
			return l, fmt.Errorf("cannot be copied: in an image, a name like %q marks a deleted file; rename it", name)
		}
	}

	return l, l.applyPermissions(ctx)
}

func (l *listing) filter(ctx context.Context, name string, isDir bool) source.Choice {
	switch {
	case l.gitErr != nil:
		return source.Skip
	case path.Base(name) == ".git": // it changes with every commit, and a web server must not show it
		return source.Skip
	case l.isIgnored[name]:
		l.ignored = append(l.ignored, name)
		return source.Skip
	case isDir && isRepository(l.localPath(name)):
		l.repositories = append(l.repositories, name)
		if l.omitsIgnored {
			l.noteIgnored(ctx, name)
		}
	}

	l.taken = append(l.taken, name)
	return source.Take
}

// noteIgnored asks Git what it ignores in a folder of the source.
func (l *listing) noteIgnored(ctx context.Context, dir string) {
	var names []string
	names, l.gitErr = listIgnored(ctx, l.localPath(dir))
	for _, name := range names {
		l.isIgnored[path.Join(dir, name)] = true
	}
}

func (c Copy) localPath(name string) string { return filepath.Join(c.Path, filepath.FromSlash(name)) }

// nameInImage returns where an entry of the source's tree lies in the image.
func (c Copy) nameInImage(name string) string {
	if c.isFile {
		return subpathOf(c.Source)
	}
	return path.Join(subpathOf(c.Source), name)
}

// Inputs returns the paths whose change may change the choice, also after a refusal.
func (c *Choice) Inputs(ctx context.Context) []string {
	if c.Mount.Type == mount.TypeVolume && c.Copy == nil && !isNamedLikeFile(c.Bind.Source) {
		return nil // a program on this machine may be writing its own data there
	}

	paths := []string{c.Bind.Path}
	if target, err := filepath.EvalSymlinks(c.Bind.Path); err == nil {
		paths = append(paths, target)
	}

	if c.Copy != nil {
		l, _ := c.Copy.list(ctx) // the deploy reports the error
		for _, name := range l.taken {
			paths = append(paths, c.Copy.localPath(name))
		}
	}

	return paths
}

// packedMode returns a mode that lets any user of a container read, whatever the client's umask.
func packedMode(mode fs.FileMode) fs.FileMode {
	if mode.IsRegular() && mode&0o100 == 0 {
		return 0o644
	}
	return mode.Type() | 0o755
}

// describeReadError words err to follow the name of a source.
func describeReadError(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("cannot be read: %w: make it your own, and set its owner in %s", err, compose.PermissionsKey)
	}
	return fmt.Errorf("cannot be read: %w", err)
}

// findSpecial returns the names of the sockets, pipes and devices, which a tree leaves out.
func (l *listing) findSpecial() (names []string) {
	entries := l.tree.Entries // in the order of l.taken
	for _, name := range l.taken {
		if len(entries) > 0 && entries[0].Path == name {
			entries = entries[1:]
		} else {
			names = append(names, name)
		}
	}
	return names
}
