package upload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
)

const (
	// maxSize is the limit of one image, in bytes. The files of a larger lasting folder go straight to its node.
	maxSize = 500 * units.MB
	// whiteoutPrefix begins the names that stand for a deleted file in an image's layer.
	whiteoutPrefix = ".wh."

	defaultFolderMode = fs.ModeDir | 0o755
)

// Copy describes what goes into the image of one source. Equal values give equal content.
type Copy struct {
	Source string // as in [compose.Bind]
	Path   string

	isFile, isCheckout bool
	lasts              bool
	// takesRepositories takes each .git folder but that of the project, whose absolute path is project.
	takesRepositories bool
	project           string
	// leftOut has the relative paths that stay out, joined by NUL. only, if set, is the one path to take.
	leftOut, only string
	uid, gid      int
	permissions   *Permissions
}

func (s Stack) describeCopy(relative string, kind sourceKind, leftOut []string) Copy {
	return Copy{
		Source:      relative,
		Path:        s.localPath(relative),
		project:     s.locate("."),
		isFile:      kind == regularFile,
		isCheckout:  s.IsCheckout,
		leftOut:     strings.Join(leftOut, "\x00"),
		permissions: s.Permissions,
	}
}

// readCopy is [Copy.read], once for equal copies.
func (p *planner) readCopy(ctx context.Context, c Copy) (_ *hashedListing, err error) {
	if p.listings[c] == nil {
		step := p.Progress.StartQuietly("Reading " + formatPath(c.Source))
		defer step.End("")

		p.listings[c], err = c.read(ctx)
	}
	return p.listings[c], err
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
	skipped filelist.Set

	repositories []string // the folders inside that have their own Git repository
	gitFolders   []string // the .git folders that are not the project's, and stay out
	// tracked has what Git tracks, with the folders above. gitErr is set if Git does not tell.
	tracked map[string]bool
	gitErr  error

	// See permissions.go.
	topMode      fs.FileMode
	owners       map[string]compose.Owner // by name in the image, where that is not the container's user
	isHiddenSite bool
	dropped      []droppedSetting
	opened       []string // the untracked entries that become readable for all
}

// read lists and hashes the source. Its error continues a sentence that begins with the source's name.
func (c Copy) read(ctx context.Context) (*hashedListing, error) {
	l := &listing{Copy: c, skipped: filelist.NewSet(strings.Split(c.leftOut, "\x00")...)}
	limit := source.Limit{Size: maxSize, Entries: shoalapi.MaxBuildFiles}
	if c.lasts {
		limit = source.Limit{Size: math.MaxInt64, Entries: filelist.MaxEntries - 1}
	}

	var err error
	l.tree, err = source.Scan(ctx, c.Path, l.filter, limit)
	if _, isTooLarge := errors.AsType[*source.TooLargeError](err); isTooLarge && !c.lasts {
		return nil, fmt.Errorf("%w: mount less of it, or remove :ro to keep it on one node", err)
	} else if isTooLarge {
		return nil, fmt.Errorf("%w: mount less of it, or give its full path on a node", err)
	}
	if err != nil {
		return nil, describeReadError(err)
	}

	for _, e := range l.tree.Entries {
		if name := l.nameInImage(e.Path); strings.Contains("/"+name, "/"+whiteoutPrefix) && !l.isLarge() {
			return nil, fmt.Errorf("cannot be copied: in an image, a name like %q marks a deleted file; rename it", name)
		}
	}

	l.readTracked(ctx)
	if err := l.applyPermissions(ctx); err != nil {
		return nil, err
	}
	return l.hash(ctx)
}

func (l *listing) filter(name string, isDir bool) source.Choice {
	_, isBelow := filelist.Below(l.only, name)
	_, isAbove := filelist.Below(name, l.only)
	switch {
	case l.skipped[name], l.only != "" && !isBelow && !isAbove:
		return source.Skip
	case path.Base(name) != ".git":
	case !isDir, isProjectsRepository(l.project, path.Join(l.project, l.Source, name)):
		return source.Skip
	case !l.takesRepositories: // it changes with every commit, and a web server must not show it
		l.skipped[name], l.gitFolders = true, append(l.gitFolders, name)
		return source.Skip
	}

	if isDir && isRepository(l.localPath(name)) {
		l.repositories = append(l.repositories, name)
	}

	l.taken = append(l.taken, name)
	return source.Take
}

// isProjectsRepository reports whether an absolute path is in a .git at or above the project's folder.
func isProjectsRepository(project, at string) bool {
	dir, _, isInGit := strings.Cut(strings.ToLower(at)+"/", "/.git/")
	return isInGit && strings.HasPrefix(strings.ToLower(project)+"/", dir+"/")
}

// findLeftOut returns the path at or above a relative one that stays out, or "".
func (l *listing) findLeftOut(name string) string {
	for ; name != "."; name = path.Dir(name) {
		if l.skipped[name] {
			return name
		}
	}
	return ""
}

// isLarge reports whether the files do not fit an image.
func (l *listing) isLarge() bool { return l.tree.Size > maxSize }

// readTracked asks Git what it tracks in the source.
func (l *listing) readTracked(ctx context.Context) {
	if l.isCheckout {
		return
	}

	pattern := "."
	if l.isFile && len(l.tree.Entries) > 0 {
		pattern = l.tree.Entries[0].Path
	}

	l.tracked = map[string]bool{}
	for _, dir := range append([]string{"."}, l.repositories...) {
		names, err := listGitFiles(ctx, path.Join(l.tree.Root, dir), "--cached", "--", pattern)
		if err != nil && !errors.Is(err, errNoRepository) {
			l.gitErr = err
		}

		for _, name := range names {
			for name = path.Join(dir, name); !l.tracked[name]; name = path.Dir(name) {
				l.tracked[name] = true
			}
		}
	}
}

// isTracked reports whether Git tracks an entry of the tree, or anything in it.
func (l *listing) isTracked(name string) bool { return l.isCheckout || l.tracked[name] }

func (c Copy) localPath(name string) string { return filepath.Join(c.Path, filepath.FromSlash(name)) }

// nameInImage returns where an entry of the source's tree lies in the image.
func (c Copy) nameInImage(name string) string {
	if c.isFile {
		return cluster.PathInImage(c.Source)
	}
	return path.Join(cluster.PathInImage(c.Source), name)
}

// Inputs returns the paths whose change may change the choice, also after a refusal.
func (c *Choice) Inputs() []string {
	listings := []*hashedListing{c.copied}
	for _, f := range c.Folders {
		listings = append(listings, f.files)
	}

	// A program on this machine may be writing its own data to a folder that the deploy leaves out.
	var paths []string
	if c.Mount.Type != mount.TypeVolume || c.Err != nil || c.Folders[0].kind != fullFolder || listings[1] != nil {
		paths = append(paths, c.Bind.Path)
		if target, err := filepath.EvalSymlinks(c.Bind.Path); err == nil {
			paths = append(paths, target)
		}
	}

	for _, l := range slices.DeleteFunc(listings, func(l *hashedListing) bool { return l == nil }) {
		paths = append(paths, l.Path)
		for _, name := range l.taken {
			paths = append(paths, l.localPath(name))
		}
	}
	return paths
}

// isSQLite reports whether a file begins as an SQLite database does.
func isSQLite(name string) bool {
	const header = "SQLite format 3\x00"
	file, err := os.Open(name)
	if err != nil {
		return false
	}
	defer file.Close()

	start, _ := io.ReadAll(io.LimitReader(file, int64(len(header)))) // the listing reports a file that it cannot read
	return string(start) == header
}

// packedMode returns a mode that lets any user of a container read, whatever the client's umask.
func packedMode(mode fs.FileMode) fs.FileMode {
	if mode.IsRegular() && mode&0o100 == 0 {
		return 0o644
	}
	return mode.Type() | 0o755
}

// describeReadError returns err as the rest of a sentence that begins with the name of a source.
func describeReadError(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("cannot be read: %w: if a container has written it, run the command with sudo", err)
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
