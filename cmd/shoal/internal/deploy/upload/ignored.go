package upload

import (
	"context"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
)

// A read-only copy includes what Git ignores, such as a certificate, and a new clone lacks that. So the swarm keeps the
// names of those files, and each clone notes the names that it has deployed. A missing file that this clone once had
// was deleted on purpose.

const (
	// maxIgnoredNames limits the names of one source, and maxIgnoredBytes those of a stack, whose record holds them.
	maxIgnoredNames = 100
	maxIgnoredBytes = 16 << 10
	// cloneNoteName is the file in Git's own folder that has a clone's names, and maxCloneNames limits those.
	cloneNoteName = "shoal-deployed-files"
	maxCloneNames = 5000
)

// junkFile matches what desktops, editors and interpreters leave behind, and no service needs.
var junkFile = regexp.MustCompile(`(^|/)(\.DS_Store|Thumbs\.db|desktop\.ini|\.idea|\.vscode|__pycache__|\.\w+_cache)` +
	`(/|$)|(~|\.(sw[op]|pyc|log|bak|orig|tmp))$`)

// Ignored describes the files in a stack's read-only copies that Git ignores.
type Ignored struct {
	// Names has those after this deploy, by source. A folder ends in a slash, and stands for all that is in it.
	Names map[string][]string
	// Missing has the paths of the deployed ones that this clone has never had.
	Missing []string

	clones map[string]*cloneNote // by the note's path
}

// CompareIgnored compares the choices with deployed, which is [Ignored.Names] of the last deploy.
func CompareIgnored(ctx context.Context, stack Stack, choices []Choice, deployed map[string][]string) Ignored {
	found := Ignored{Names: map[string][]string{}, clones: map[string]*cloneNote{}}
	mounts := slices.Concat(slices.Collect(maps.Values(stack.Deployed))...)
	for source, names := range deployed {
		if slices.ContainsFunc(mounts, func(m mount.Mount) bool { return isPlainCopyOf(m, source) }) {
			found.Names[source] = names
		}
	}

	isCompared := map[string]bool{}
	for _, c := range choices {
		isFolderCopy := c.copied != nil && !c.copied.isFile
		isEmpty := c.Mount.Type == mount.TypeTmpfs
		if (isFolderCopy || isEmpty) && !stack.HasNoFolder && !isCompared[c.Bind.Source] {
			isCompared[c.Bind.Source] = true
			found.compareSource(ctx, c, stack.IsCheckout)
		}
	}

	room := maxIgnoredBytes
	for _, source := range slices.Sorted(maps.Keys(found.Names)) {
		size := len(source) + len(strings.Join(found.Names[source], `","`))
		if len(found.Names[source]) == 0 || size > room {
			delete(found.Names, source)
		} else {
			room -= size
		}
	}
	return found
}

// compareSource replaces the deployed names of a bind's source with those on the disk.
func (i *Ignored) compareSource(ctx context.Context, c Choice, isCheckout bool) {
	b := c.Bind
	lasts := func(name string) bool { return c.copied != nil && c.copied.findLeftOut(path.Clean(name)) != "" }
	isAbsent := func(name string) bool { return !hasContentAt(filepath.Join(b.Path, filepath.FromSlash(name))) }
	had := slices.DeleteFunc(slices.Clone(i.Names[b.Source]), lasts)

	var has []string
	if !isCheckout {
		var err error
		has, err = listIgnored(ctx, b.Path)
		if err != nil { // as in a CI job without the repository
			has = slices.Clone(had)
		}
		has = slices.DeleteFunc(has, func(name string) bool {
			return junkFile.MatchString(name) || isAbsent(name) || lasts(name)
		})
	}
	i.Names[b.Source] = has[:min(len(has), maxIgnoredNames)]

	var noted []string
	prefix := ""
	if !isCheckout && len(had)+len(has) > 0 {
		noted, prefix = i.noteInClone(ctx, b.Path, i.Names[b.Source])
	}

	added := slices.DeleteFunc(slices.Clone(has), func(name string) bool { return slices.Contains(had, name) })
	for _, name := range had {
		isRegenerated := slices.ContainsFunc(added, func(other string) bool { return differsInHash(name, other) })
		if isAbsent(name) && !isRegenerated && !slices.Contains(noted, prefix+name) {
			i.Missing = append(i.Missing, compose.FormatPath(path.Join(b.Source, name)))
		}
	}
}

// hasContentAt reports whether there is a file or a link at a path, or a folder that is not empty.
func hasContentAt(file string) bool {
	if _, err := os.Lstat(file); err != nil {
		return false
	}

	entries, err := os.ReadDir(file)
	return err != nil || len(entries) > 0
}

// differsInHash reports whether two names look like builds of one generated file, as app-4f1c.js and app-90be.js do.
func differsInHash(a, b string) bool {
	start := func(name string) string {
		dir, base := path.Split(name)
		return dir + base[:strings.IndexAny(base+".", ".-_")]
	}
	return len(a) == len(b) && start(a) == start(b) && path.Ext(a) == path.Ext(b) && path.Ext(a) != ""
}

// cloneNote holds paths within a clone: those that its note has, and those that this deploy adds.
type cloneNote struct{ noted, added []string }

// noteInClone adds names in a folder to its clone's note, without saving that. It returns the paths that were noted
// before, and the folder's path among them.
func (i *Ignored) noteInClone(ctx context.Context, dir string, names []string) (noted []string, prefix string) {
	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "git", "-C", dir, "rev-parse", "--absolute-git-dir", "--show-prefix")
	cmd.Env = slices.DeleteFunc(cmd.Environ(), selectsRepository)
	out, err := cmd.Output()
	if err != nil {
		return nil, ""
	}

	gitDir, prefix, _ := strings.Cut(strings.TrimSuffix(string(out), "\n"), "\n")
	file := filepath.Join(gitDir, cloneNoteName)
	if i.clones[file] == nil {
		data, _ := os.ReadFile(file) // a new clone has none
		i.clones[file] = &cloneNote{noted: strings.FieldsFunc(string(data), func(r rune) bool { return r == '\n' })}
	}

	note := i.clones[file]
	for _, name := range names {
		if !slices.Contains(note.noted, prefix+name) {
			note.added = append(note.added, prefix+name)
		}
	}
	return note.noted, prefix
}

// SaveInClones notes that the clones have deployed their files. Write errors are ignored: at worst, the next deploy
// asks about a file that was deleted on purpose.
func (i *Ignored) SaveInClones() {
	for file, note := range i.clones {
		if all := slices.Concat(note.noted, note.added); len(note.added) > 0 {
			_ = os.WriteFile(file, []byte(strings.Join(all[max(0, len(all)-maxCloneNames):], "\n")+"\n"), 0o644)
		}
	}
}
