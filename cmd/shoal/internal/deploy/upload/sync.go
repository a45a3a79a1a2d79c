package upload

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

// Sync compares a project's lasting folders with the server's, and settles their differences.
type Sync struct {
	*Sender
	Folders []*Folder
	// Node, if set, chooses among the nodes of a folder that is on several, by name or ID.
	Node string
}

// scope is the part of a folder that a command is about.
type scope struct {
	*Folder
	remote remote
	// relative is its path in the folder. isNamed means that the user has typed a path.
	relative string
	isNamed  bool
}

// Difference is a path that differs between the project and the server.
type Difference struct {
	// Path is relative to the Compose file.
	Path string
	// Here and Server are what each side has, and Agreed what both have had at the last deploy, pull or push.
	Here, Server, Agreed filelist.Content

	relative    string // in its folder
	local       filelist.Entry
	base        filelist.Known
	pulled      *filelist.Content
	serverSize  int64
	isOpen      bool
	isGitIgnore bool // a deploy leaves the path out, because Git ignores it
	isKept      bool // by `shoal files ignore`
}

// IsChangedHere reports whether the next deploy would bring a change.
func (d Difference) IsChangedHere() bool { return d.Here != d.Agreed && !d.isGitIgnore && !d.isKept }

// IsChangedOnServer reports whether a container has made a change.
func (d Difference) IsChangedOnServer() bool {
	if d.IsChangedHere() { // an edit of a pulled file still needs a push
		return d.base.IsWritten(d.Server)
	}
	return d.Server != d.Agreed
}

// findScopes returns the folders at, above and below these local paths, or all folders.
func (s *Sync) findScopes(ctx context.Context, paths []string) (scopes []scope, _ error) {
	for _, f := range s.Folders {
		if len(paths) == 0 {
			scopes = append(scopes, scope{Folder: f, relative: "."})
		}
	}

	for _, typed := range paths {
		source, err := s.Stack.FindSource(typed)
		if err != nil {
			return nil, err
		}

		at, before := s.Stack.locate(source), len(scopes)
		for _, f := range s.Folders {
			relative, isWithin := filelist.Below(f.at, at)
			if _, isAbove := filelist.Below(at, f.at); isAbove {
				relative, isWithin = ".", true
			}
			if isWithin && !filelist.NewSet(f.nested...).Covers(relative) {
				scopes = append(scopes, scope{Folder: f, relative: relative, isNamed: true})
			}
		}
		if len(scopes) == before {
			return nil, s.describeOtherPath(typed)
		}
	}

	for i := range scopes {
		if err := s.findRemote(ctx, &scopes[i]); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(scopes, func(sc scope) bool { return sc.remote.volume == "" && !sc.isNamed }), nil
}

// FindSource returns a local path as the Compose file would name it.
func (s Stack) FindSource(typed string) (string, error) {
	absolute, err := filepath.Abs(typed)
	if err != nil {
		return "", err
	}

	relative, err := filepath.Rel(filepath.FromSlash(s.Dir), absolute)
	return filepath.ToSlash(relative), err
}

// CheckInLastingFolder returns an error unless a local path is at, above or below a lasting folder.
func (s *Sync) CheckInLastingFolder(typed string) error {
	source, err := s.Stack.FindSource(typed)
	overlaps := func(f *Folder) bool {
		_, isWithin := filelist.Below(f.at, s.Stack.locate(source))
		_, isAbove := filelist.Below(s.Stack.locate(source), f.at)
		return isWithin || isAbove
	}
	if err == nil && !slices.ContainsFunc(s.Folders, overlaps) {
		return s.describeOtherPath(typed)
	}
	return err
}

func (s *Sync) describeOtherPath(typed string) error {
	var names []string
	for _, f := range s.Folders {
		names = append(names, f.name())
	}
	return fmt.Errorf("%s is in no writable ./ mount of stack %s, which has %s", typed, s.Stack.Name, listSome(names))
}

func (s *Sync) findRemote(ctx context.Context, sc *scope) error {
	if err := s.takeCopies(ctx, sc.Folder); err != nil {
		return err
	}

	remotes := s.listPrimaries(sc.Folder)

	var names []string
	for _, r := range remotes {
		names = append(names, r.node.Name)
		if len(remotes) == 1 || s.Node == r.node.Name || s.Node == r.node.ID {
			sc.remote = r
			return nil
		}
	}

	switch {
	case len(remotes) > 1:
		return fmt.Errorf("%s is on %s: choose one with --node", sc.name(), text.List(names))
	case s.Stack.hasVolume(sc.Volume):
		return fmt.Errorf("the node of %s does not answer: see 'shoal volume status %s'", sc.name(), sc.Volume)
	case sc.isNamed:
		return fmt.Errorf("%s is not on the server yet: deploy the stack", sc.name())
	}
	return nil
}

// Status returns the differences at and below local paths, or all, in the order of their paths.
func (s *Sync) Status(ctx context.Context, paths []string) (all []Difference, _ error) {
	scopes, err := s.findScopes(ctx, paths)
	if err != nil {
		return nil, err
	}

	for _, sc := range scopes {
		found, err := s.compare(ctx, sc, false)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}

	slices.SortFunc(all, func(a, b Difference) int { return strings.Compare(a.Path, b.Path) })
	return slices.DeleteFunc(all, func(d Difference) bool { return !d.IsChangedHere() && !d.IsChangedOnServer() }), nil
}

// HasWrites reports whether containers have written something to a folder that the project lacks, or may lack.
func (s *Sync) HasWrites(ctx context.Context, f *Folder) bool {
	isWritten := func(d Difference) bool {
		return d.IsChangedOnServer() || slices.Contains(d.base.Replaced, d.Here)
	}

	homes := s.listPrimaries(f)
	return len(homes) == 0 || slices.ContainsFunc(homes, func(r remote) bool {
		found, err := s.compare(ctx, scope{Folder: f, remote: r, relative: "."}, false)
		return err != nil || slices.ContainsFunc(found, isWritten)
	})
}

// compare returns the differences of a scope, each folder before its content. With isOfSetAside, it compares with the
// versions that pushes have replaced on the server.
func (s *Sync) compare(ctx context.Context, sc scope, isOfSetAside bool) ([]Difference, error) {
	if sc.err != nil {
		return nil, fmt.Errorf("%s %w", sc.name(), sc.err)
	}

	step := s.Stack.Progress.StartQuietly("Comparing " + sc.name() + " with " + sc.remote.node.Name)
	defer step.End("")

	top := path.Join(sc.Subpath, sc.relative)
	state, err := sc.remote.ask(ctx, filelist.Query{WantsBase: true, Lists: []string{top}, IsOfSetAside: isOfSetAside})
	if err != nil {
		return nil, err
	}

	all := s.collect(sc, state)
	if err := s.readLeftOut(sc, all); err != nil {
		return nil, err
	}

	var query filelist.Query
	for relative, d := range all {
		if d.pulled != nil && *d.pulled == d.Here {
			d.Agreed = d.Here
		}

		// The node hashes only the files that this side knows a version of.
		if d.Server == filelist.Other && (d.Here.IsFile() || d.Agreed.IsFile()) && !isOfSetAside {
			query.Probes = append(query.Probes, filelist.Entry{Path: path.Join(sc.Subpath, relative)})
		}
	}
	state, err = sc.remote.ask(ctx, query)
	if err != nil {
		return nil, err
	}
	for i, probe := range query.Probes {
		relative, _ := filelist.Below(sc.Subpath, probe.Path)
		all[relative].Server, all[relative].isOpen = state.Present[i].Content, state.Present[i].IsOpen
	}

	var found []Difference
	for _, relative := range slices.SortedFunc(maps.Keys(all), comparePaths) {
		if d := all[relative]; d.Here != d.Server {
			found = append(found, *d)
		}
	}
	return found, nil
}

// comparePaths orders relative paths so that a folder comes before its content.
func comparePaths(a, b string) int {
	return strings.Compare(strings.TrimSuffix("/"+a, "/."), strings.TrimSuffix("/"+b, "/."))
}

// collect returns what is known of each path in a scope, by its path in the folder.
func (s *Sync) collect(sc scope, state filelist.State) map[string]*Difference {
	all := map[string]*Difference{}
	nested, kept := filelist.NewSet(sc.nested...), filelist.NewSet(s.Stack.listKept(sc.Folder)...)
	add := func(name string) *Difference {
		relative, isInFolder := filelist.Below(sc.Subpath, name)
		_, isInScope := filelist.Below(sc.relative, relative)
		isGits := isProjectsRepository(s.Stack.locate("."), path.Join(sc.at, relative))
		if !isInFolder || !isInScope || !filelist.IsValidPath(relative) || nested.Covers(relative) || isGits {
			return &Difference{}
		}

		if all[relative] == nil {
			all[relative] = &Difference{Path: path.Join(sc.Path, relative), relative: relative, isKept: kept.Covers(relative)}
		}
		return all[relative]
	}

	for name, known := range state.Base {
		d := add(name)
		d.base, d.Agreed = known, known.Content
	}
	for _, e := range state.Tree {
		d := add(e.Path)
		d.Server, d.serverSize = e.Content, e.Size
	}
	for name, content := range s.Stack.readPulled(sc.remote) {
		add(name).pulled = &content
	}
	if sc.files != nil {
		for _, e := range sc.files.listEntries() {
			d := add(path.Join(sc.Subpath, e.Path))
			d.local, d.Here = e, e.Content
		}
	}
	return all
}

// readLeftOut completes the paths that a deploy would not send, although the disk may have them.
func (s *Sync) readLeftOut(sc scope, all map[string]*Difference) error {
	rules := s.Stack.newIgnoreRules(sc.Folder)
	for relative, d := range all {
		if d.Here != filelist.Absent {
			continue
		}

		var err error
		d.Here, err = readLocal(s.Stack.localPath(d.Path), relative == ".")
		if err != nil {
			return err
		}

		isFolder := d.Server == filelist.Folder || d.Agreed == filelist.Folder
		d.isGitIgnore = sc.files == nil || d.Here != filelist.Absent || rules.findIgnoredPart(relative, isFolder) != ""
	}
	return nil
}

// readLocal returns the content at a path of this machine.
func readLocal(file string, followsLink bool) (filelist.Content, error) {
	stat := os.Lstat
	if followsLink {
		stat = os.Stat
	}

	info, err := stat(file)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "", err
	case err != nil: // also if a folder above it is a file
		return filelist.Absent, nil
	case info.IsDir():
		return filelist.Folder, nil
	case info.Mode().Type() == fs.ModeSymlink:
		target, err := os.Readlink(file)
		return filelist.Link(filepath.ToSlash(target)), err
	case !info.Mode().IsRegular():
		return filelist.Other, nil
	}

	content, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer content.Close()

	hash := sha256.New()
	_, err = io.Copy(hash, content)
	return filelist.File(hash.Sum(nil)), err
}

// Push makes the server's files at and below local paths equal to those here. Without a path, it sends all that have
// changed here. It returns what it has changed there. confirm returns an error unless containers' changes to these
// files may go, which the user has neither changed nor named.
func (s *Sync) Push(
	ctx context.Context, paths []string, confirm func(ctx context.Context, paths []string) error,
) (pushed []Difference, _ error) {
	scopes, err := s.findScopes(ctx, paths)
	if err != nil {
		return nil, err
	}

	var undone []string
	wanted := make([][]Difference, len(scopes))
	for i, sc := range scopes {
		sc, err = s.includeNamedPath(ctx, sc)
		if err != nil {
			return nil, err
		}

		found, err := s.compare(ctx, sc, false)
		if err != nil {
			return nil, err
		}

		scopes[i], wanted[i] = sc, slices.DeleteFunc(found, func(d Difference) bool { return !isPushed(sc, d) })
		for _, d := range wanted[i] {
			isNamedFile := d.relative == sc.relative && d.Server != filelist.Folder
			if d.Here == d.Agreed && d.Server != filelist.Absent && !isNamedFile {
				undone = append(undone, d.Format())
			}
		}
	}
	if len(undone) > 0 {
		if err := confirm(ctx, undone); err != nil {
			return nil, err
		}
	}

	for i, sc := range scopes {
		if len(wanted[i]) > 0 {
			if err := s.pushScope(ctx, sc, wanted[i]); err != nil {
				return pushed, err
			}
		}
		pushed = append(pushed, wanted[i]...)
	}
	return pushed, nil
}

// includeNamedPath returns a scope that has the files at the user's path, also if a deploy leaves them out.
func (s *Sync) includeNamedPath(ctx context.Context, sc scope) (_ scope, err error) {
	if !sc.isNamed || sc.kind == missing || (sc.files != nil && sc.files.findLeftOut(sc.relative) == "") {
		return sc, nil
	}

	wanted := s.Stack.describeCopy(sc.Path, sc.kind, sc.nested)
	wanted.lasts, wanted.only, wanted.takesRepositories = true, sc.relative, isInGitFolder(sc.relative)
	sc.Folder = new(*sc.Folder)
	sc.files, err = wanted.read(ctx)
	if err != nil {
		return sc, fmt.Errorf("%s %w", sc.name(), err)
	}
	return sc, nil
}

// isPushed reports whether a push sends a difference. A named folder goes as a whole, since a database's files from
// two histories do not fit together. Without a path, it deletes only what Git has too.
func isPushed(sc scope, d Difference) bool {
	switch {
	case d.Here != filelist.Absent:
		return d.local.Content != filelist.Absent && (sc.isNamed || d.IsChangedHere())
	case sc.kind == missing:
		return false
	case sc.isNamed:
		return sc.files.findLeftOut(d.relative) == ""
	}
	return d.IsChangedHere() && d.base.IsTracked
}

func (s *Sync) pushScope(ctx context.Context, sc scope, found []Difference) error {
	var deletions, updates []filelist.Entry
	for _, d := range found {
		e := d.local
		e.Path = path.Join(sc.Subpath, d.relative)
		if d.Here == filelist.Absent {
			deletions = append(deletions, e)
		} else {
			updates = append(updates, e)
		}
	}

	state, err := sc.remote.ask(ctx, filelist.Query{Probes: updates})
	if err != nil {
		return err
	}

	var uploads []fileUpload
	for i, e := range updates {
		if relative, _ := filelist.Below(sc.Subpath, e.Path); e.Content.IsFile() && state.Received[i] >= 0 {
			uploads = append(uploads, fileUpload{e, sc.files.localPath(relative), state.Received[i]})
		}
	}
	if len(uploads) > 0 {
		if err := sc.remote.upload(ctx, s.Stack.Progress, sc.name(), uploads, state.Free); err != nil {
			return err
		}
	}

	slices.Reverse(deletions) // a folder after its content
	d := filelist.Delivery{Entries: append(deletions, updates...), Owner: s.Stack.Permissions.findAuthor()}
	if sc.isNamed {
		for _, e := range sc.files.listEntries() {
			if _, isWithin := filelist.Below(sc.relative, e.Path); isWithin && e.Content.IsFile() {
				d.Equal = append(d.Equal, filelist.Entry{Path: path.Join(sc.Subpath, e.Path), Content: e.Content})
			}
		}
	}
	if err := sc.remote.change(ctx, shoalapi.PathFolderPush, d); err != nil {
		return err
	}

	pulled := s.Stack.readPulled(sc.remote)
	for _, d := range found {
		pulled[path.Join(sc.Subpath, d.relative)] = d.Here
	}
	return s.Stack.writePulled(sc.remote, pulled)
}

// Format returns the difference's path as the Compose file would have it. A folder ends in a slash.
func (d Difference) Format() string {
	isFolder := func(c filelist.Content) bool { return c == filelist.Folder || c == filelist.Absent }
	if isFolder(d.Here) && isFolder(d.Server) {
		return compose.FormatPath(d.Path) + "/"
	}
	return compose.FormatPath(d.Path)
}
