package folder

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/filelist"
)

// maxCompanions limits [filelist.Present.Companions].
const maxCompanions = 16

// Answer returns what a client wants to know of the folder.
func (f *Folder) Answer(ctx context.Context, q filelist.Query) (state filelist.State, err error) {
	r, err := f.readRecord(ctx, nil)
	if err != nil {
		return state, err
	}
	if q.WantsBase {
		state.Base = r.Base
	}

	prober := f.newProber(r.Base)
	for _, e := range q.Probes {
		if err := f.checkPath(e.Path); err != nil {
			return state, err
		}

		present, err := prober.probe(ctx, e.Path)
		if err != nil {
			return state, err
		}
		state.Present, state.Received = append(state.Present, present), append(state.Received, f.countReceived(e))
	}

	for _, name := range q.Lists {
		entries, err := f.listTree(ctx, name, q.IsOfSetAside)
		if err != nil {
			return state, err
		}
		state.Tree = append(state.Tree, entries...)
	}

	var disk unix.Statfs_t
	err = unix.Statfs(f.volume.Name(), &disk)
	state.Free = int64(disk.Bavail) * disk.Bsize
	return state, err
}

// listTree returns the entries at and below a path, or the latest versions of those that were set aside.
func (f *Folder) listTree(ctx context.Context, name string, isOfSetAside bool) ([]filelist.Entry, error) {
	if err := f.checkPath(name); err != nil {
		return nil, err
	}

	latest := map[string]filelist.Entry{}
	for _, top := range f.listTops(isOfSetAside) {
		entries, err := listTree(ctx, f.volume, path.Join(top, name), false)
		if err != nil && !errors.Is(err, unix.ENOTDIR) {
			return nil, err
		}

		for _, e := range entries {
			e.Path = path.Join(name, e.Path)
			if !f.isOwn(e.Path) {
				latest[e.Path] = e
			}
		}
	}

	return slices.SortedFunc(maps.Values(latest), func(a, b filelist.Entry) int {
		return strings.Compare(a.Path, b.Path)
	}), nil
}

// listTops returns where the volume has the folder, or the parts of it that were set aside, the oldest first.
func (f *Folder) listTops(isOfSetAside bool) (tops []string) {
	if !isOfSetAside {
		return []string{f.locate(".")}
	}

	times, _ := readNames(f.volume, f.own(asideName)) // it is missing until the first push
	for _, at := range slices.Sorted(slices.Values(times)) {
		tops = append(tops, f.own(asideName, at, Subpath))
	}
	return tops
}

// prober finds out what the node has at paths. It reads each folder once.
type prober struct {
	*Folder
	base filelist.Base
	// folders has the sorted names in each folder that was read.
	folders map[string][]string
	// obstacles has [filelist.Present.Obstacle] for the content of each folder that was looked at.
	obstacles map[string]string
}

func (f *Folder) newProber(base filelist.Base) *prober {
	return &prober{f, base, map[string][]string{}, map[string]string{}}
}

func (p *prober) probe(ctx context.Context, name string) (present filelist.Present, err error) {
	if name != "." {
		present.Obstacle = p.findObstacle(path.Dir(name))
		if present.Obstacle != "" {
			return present, nil
		}
	}

	at := p.locate(name)
	info, err := p.volume.Lstat(at)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		present.Companions, err = p.findCompanions(ctx, name)
		return present, err
	case err != nil:
		return present, err
	}

	present.Entry, err = describe(p.volume, at, info)
	if info.IsDir() {
		present.Companions = p.listMadeByContainers(name, "")
	}
	if err != nil || !info.Mode().IsRegular() {
		return present, err
	}

	file, err := openRegular(p.volume, at, os.O_RDONLY)
	if err != nil {
		return present, err
	}
	defer file.Close()

	present.IsOpen = isOpenForWriting(file)
	present.Content, err = hashFile(ctx, file)
	if err != nil {
		return present, err
	}

	present.Companions, err = p.findCompanions(ctx, name)
	return present, err
}

// isOpenForWriting reports whether any process has a file open for writing, or mapped so. The kernel then refuses a
// read lease.
func isOpenForWriting(file *os.File) bool {
	_, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil {
		_, _ = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // closing the file ends the lease too
	}
	return errors.Is(err, unix.EAGAIN)
}

// findObstacle returns the first path at or above dir that exists and is no folder, or "".
func (p *prober) findObstacle(dir string) string {
	obstacle, isKnown := p.obstacles[dir]
	if isKnown {
		return obstacle
	}

	if dir != "." {
		obstacle = p.findObstacle(path.Dir(dir))
	}
	if obstacle == "" {
		if info, err := p.volume.Lstat(p.locate(dir)); err == nil && !info.IsDir() {
			obstacle = dir
		}
	}

	p.obstacles[dir] = obstacle
	return obstacle
}

// findCompanions returns the files beside name that containers have written, and whose names differ from it only by a
// dash and a suffix. SQLite keeps its latest writes in such a file, which damages any other version of the database.
func (p *prober) findCompanions(ctx context.Context, name string) ([]string, error) {
	if name == "." {
		return nil, nil
	}

	isOther := func(name string) bool {
		info, err := p.volume.Lstat(p.locate(name))
		return err != nil || !info.Mode().IsRegular()
	}
	found := slices.DeleteFunc(p.listMadeByContainers(path.Dir(name), path.Base(name)+"-"), isOther)

	dash := strings.LastIndex(path.Base(name), "-")
	main := path.Join(path.Dir(name), path.Base(name)[:max(dash, 0)])
	if dash <= 0 || isOther(main) {
		return found, nil
	}

	content, err := hashAt(ctx, p.volume, p.locate(main))
	if err == nil && content != p.base[main].Content {
		found = append(found, main)
	}
	return found, err
}

// listMadeByContainers returns some paths in a folder that no delivery has, and whose names begin with prefix.
func (p *prober) listMadeByContainers(dir, prefix string) (found []string) {
	names, isKnown := p.folders[dir]
	if !isKnown {
		names, _ = readNames(p.volume, p.locate(dir)) // a missing folder has none
		slices.Sort(names)
		p.folders[dir] = names
	}

	first, _ := slices.BinarySearch(names, prefix)
	for _, name := range names[first:] {
		if !strings.HasPrefix(name, prefix) || len(found) == maxCompanions {
			break
		}
		name = path.Join(dir, name)
		if p.base[name].Content == filelist.Absent && !p.isOwn(name) {
			found = append(found, name)
		}
	}
	return found
}
