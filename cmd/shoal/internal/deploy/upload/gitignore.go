package upload

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/textfile"
)

// ignoreRule is a line of a .gitignore; see gitignore(5). go-git's matcher differs from Git: after "*.jpg" and
// "!uploads/" it does not ignore uploads/a.jpg, which a deploy would then delete.
type ignoreRule struct {
	folder      string   // of that file, with a slash at its end unless it is the top
	parts       []string // of the pattern, from that folder
	isException bool
	onlyFolders bool
}

// maxIgnoreFileSize is in bytes.
const maxIgnoreFileSize = 1 << 20

// ignoreRules tells what the .gitignore files at and above a folder say of paths in it, which need not exist. It needs
// neither the program git nor a repository, which the checkout of a Git deployment lacks.
type ignoreRules struct {
	// top is the repository's folder on this machine, and prefix the path of the folder in it.
	top, prefix string
	byFolder    map[string][]ignoreRule
}

// newIgnoreRules returns the rules for a folder. Outside a repository there are none.
func (s Stack) newIgnoreRules(f *Folder) *ignoreRules {
	dir := s.localPath(f.Path)
	top := dir
	for !isRepository(top) && filepath.Dir(top) != top {
		top = filepath.Dir(top)
	}

	// The process that reads a checkout is confined to a folder without other files.
	prefix, err := filepath.Rel(top, dir)
	if err != nil || (!isRepository(top) && !s.IsCheckout) {
		return &ignoreRules{}
	}
	return &ignoreRules{top, filepath.ToSlash(prefix), map[string][]ignoreRule{}}
}

// read returns the rules that apply in a folder of the repository. A later one overrides an earlier one.
func (r *ignoreRules) read(folder string) []ignoreRule {
	rules, isKnown := r.byFolder[folder]
	if isKnown {
		return rules
	}
	if folder != "." {
		rules = r.read(path.Dir(folder))
	}

	// Like Git, this follows no link, and skips a file that it cannot read.
	file := filepath.Join(r.top, filepath.FromSlash(folder), ".gitignore")
	if info, err := os.Lstat(file); err == nil && info.Mode().IsRegular() {
		text, _ := textfile.ReadBytes(file, maxIgnoreFileSize)
		rules = slices.Concat(rules, parseIgnoreRules(folder, string(textfile.ToUTF8(text))))
	}

	r.byFolder[folder] = rules
	return rules
}

// parseIgnoreRules returns the rules of a folder's .gitignore.
func parseIgnoreRules(folder, text string) (rules []ignoreRule) {
	for line := range strings.Lines(text) {
		pattern := strings.TrimRight(line, " \r\n")
		if pattern == "" || pattern[0] == '#' {
			continue
		}

		rule := ignoreRule{folder: strings.TrimPrefix(folder+"/", "./")}
		pattern, rule.isException = strings.CutPrefix(pattern, "!")
		pattern, rule.onlyFolders = strings.CutSuffix(pattern, "/")
		if !strings.Contains(pattern, "/") {
			pattern = "**/" + pattern
		}
		if strings.HasSuffix(pattern, "/**") { // what is inside, and not the folder itself
			pattern += "/*"
		}

		rule.parts = strings.Split(strings.TrimPrefix(strings.ReplaceAll(pattern, "[!", "[^"), "/"), "/")
		rules = append(rules, rule)
	}
	return rules
}

func (r ignoreRule) matches(name string, isFolder bool) bool {
	name, isBelow := strings.CutPrefix(name, r.folder)
	if !isBelow || (r.onlyFolders && !isFolder) {
		return false
	}

	// reached[i] means that the parts so far match the first i names. Backtracking could take exponential time.
	names := strings.Split(name, "/")
	reached := make([]bool, len(names)+1)
	reached[0] = true
	for _, part := range r.parts {
		next := make([]bool, len(reached))
		for i := range next {
			if part == "**" {
				next[i] = slices.Contains(reached[:i+1], true)
			} else if i > 0 && reached[i-1] {
				next[i], _ = path.Match(part, names[i-1]) // as in Git, an invalid pattern matches nothing
			}
		}
		reached = next
	}
	return reached[len(names)]
}

// findIgnoredPart returns the first of a relative path's folders that the rules ignore, or else the path if they ignore
// that, or "". No rule can bring back a file from an ignored folder.
func (r *ignoreRules) findIgnoredPart(relative string, isFolder bool) string {
	if r.top == "" {
		return ""
	}

	file, part := path.Join(r.prefix, relative), ""
	for name := range strings.SplitSeq(file, "/") {
		part = path.Join(part, name)
		for _, rule := range slices.Backward(r.read(path.Dir(part))) {
			if !rule.matches(part, part != file || isFolder) {
				continue
			}
			if rule.isException {
				break
			}

			// Below a folder that is ignored as a whole, each path answers for itself.
			if inFolder, isWithin := filelist.Below(r.prefix, part); isWithin && inFolder != "." {
				return inFolder
			}
			return relative
		}
	}
	return ""
}
