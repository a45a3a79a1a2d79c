package build

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

var (
	// missingSource matches BuildKit's two messages for a source that it does not find: a path, and the folder of a
	// wildcard. They reach the client only as text.
	missingSource = regexp.MustCompile(`"([^"]+)": not found$|lstat (.+): no such file or directory$`)
	// readsOtherStage matches a step that takes its files from a stage or an image, and not from the context.
	readsOtherStage = regexp.MustCompile(`[-,=]from=`)
)

// adviseOnIgnoredPath explains a failure if it is about a path that exists but is excluded from the context. Otherwise
// it returns "".
func (j *Job) adviseOnIgnoredPath(failure *shoalapi.BuildFailure) string {
	match := missingSource.FindStringSubmatch(failure.Message)
	if j.IsRemote() || match == nil || readsOtherStage.MatchString(failure.Step) {
		return ""
	}

	name := path.Clean("/" + match[1] + match[2])[1:]
	if _, err := os.Lstat(filepath.Join(j.folder.dir, name)); err != nil {
		return ""
	}
	if isIgnored, _ := j.folder.ignore.MatchesOrParentMatches(name); !isIgnored { // all patterns have compiled
		return ""
	}

	return fmt.Sprintf("%s is excluded by %s: remove its pattern there, or add the line !%[1]s",
		name, source.ShortPath(j.folder.ignorePath))
}
