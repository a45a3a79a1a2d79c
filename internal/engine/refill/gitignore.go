package refill

import (
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"shoal.dev/shoal/internal/lib/datafile"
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

// parseIgnoreRules returns the rules of [datafile.SeedNote.IgnoreFiles]. A later one overrides an earlier one.
func parseIgnoreRules(files map[string]string) (rules []ignoreRule) {
	texts := map[string]string{}
	for folder, text := range files {
		texts[strings.TrimPrefix(folder+"/", "./")] = string(textfile.ToUTF8([]byte(text)))
	}

	for _, folder := range slices.Sorted(maps.Keys(texts)) {
		for line := range strings.Lines(texts[folder]) {
			pattern := strings.TrimRight(line, " \r\n")
			if pattern == "" || pattern[0] == '#' {
				continue
			}

			rule := ignoreRule{folder: folder}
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

// findIgnoredPart returns the first of a file's folders that the rules ignore, or else the file if they ignore that, or
// "". It also returns the index of the rule. No rule can bring back a file from an ignored folder.
func findIgnoredPart(rules []ignoreRule, file string) (part string, ruleIndex int) {
	for name := range strings.SplitSeq(file, "/") {
		part = path.Join(part, name)
		for i, rule := range slices.Backward(rules) {
			if !rule.matches(part, part != file) {
				continue
			}
			if !rule.isException {
				return part, i
			}
			break
		}
	}
	return "", -1
}

// libraryExtensions name compiled code, which a program may load only because it is in a folder.
var libraryExtensions = strings.Fields(".jar .war .so .dll")

// ignoredKind stands for the files with one extension that one rule ignores.
type ignoredKind struct {
	ruleIndex int
	extension string
}

// spareIgnoredFiles marks the files that have left the seed and that Git ignores. The user has told Git to forget them,
// as with uploads that were committed by mistake, so a clone lacks them although nobody has deleted them.
func (f *filler) spareIgnoredFiles(next map[string]string, note *datafile.SeedNote) {
	rules := parseIgnoreRules(note.IgnoreFiles)
	fromTop := func(name string) string { return path.Join(".", note.Path, strings.TrimPrefix(name, Subpath)) }
	listTrackedKinds := sync.OnceValue(func() map[ignoredKind]bool {
		kinds := map[ignoredKind]bool{}
		for name := range next {
			if ignored, ruleIndex := findIgnoredPart(rules, fromTop(name)); ignored == fromTop(name) {
				kinds[ignoredKind{ruleIndex, path.Ext(name)}] = true
			}
		}
		return kinds
	})

	for name, sum := range f.last.Sums {
		if next[name] != "" || sum == sumOfFolder {
			continue
		}

		file := fromTop(name)
		ignored, ruleIndex := findIgnoredPart(rules, file)
		if ignored == "" {
			continue
		}

		// A folder such as vendor, or files such as *.jar, may be committed in spite of a rule, and deleted code must
		// not go on running. But a committed logo.jpg says nothing of the uploads that *.jpg covers.
		isCode := datafile.IsCode(name) || slices.Contains(libraryExtensions, path.Ext(name))
		ignoredInVolume, isInSeed := strings.CutSuffix(name, strings.TrimPrefix(file, ignored))
		isStillTracked := !isInSeed || next[ignoredInVolume] != ""
		if isCode && ignored == file {
			isStillTracked = listTrackedKinds()[ignoredKind{ruleIndex, path.Ext(name)}]
		}
		if !isStillTracked || !isCode {
			f.unvouched[name] = true
		}
	}
}
