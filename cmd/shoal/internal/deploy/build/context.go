package build

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/textfile"
)

const (
	// maxContextSize limits the files that are sent for one build, in bytes.
	maxContextSize = 1_000_000_000
	// maxTextSize limits a Dockerfile and a .dockerignore, in bytes.
	maxTextSize = 1 << 20
)

// folder is a build's context on this machine, with the rules that choose the files to send.
type folder struct {
	dir        string
	dockerfile string // its text
	// These are the files that were read, or "".
	dockerfilePath, ignorePath string

	needs  *needs
	ignore *patternmatcher.PatternMatcher
	// composeFiles holds the paths of the stack's own files, relative to dir. They describe how the image runs, so a
	// change of them is no reason for another image.
	composeFiles []string
}

// openFolder reads the Dockerfile and the .dockerignore of a build.
func openFolder(b *compose.Build, composeFiles []string) (*folder, error) {
	if info, err := os.Stat(b.Context); err != nil || !info.IsDir() {
		return nil, errorAt(b.Position("context"), b, "the context %s is not a folder", source.ShortPath(b.Context))
	}

	f := &folder{dir: b.Context, dockerfile: b.Recipe.Dockerfile}
	if f.dockerfile == "" {
		if err := f.readDockerfile(b.Recipe.DockerfilePath); err != nil {
			return nil, errorAt(b.Position("dockerfile"), b, "%v", err)
		}
	}

	if err := f.readIgnoreFile(); err != nil {
		return nil, errorAt(b.Position("context"), b, "%s: %v", source.ShortPath(f.ignorePath), err)
	}

	f.needs = readNeeds(string(textfile.ToUTF8([]byte(f.dockerfile))), b.Recipe.Args)
	for _, file := range composeFiles {
		f.composeFiles = append(f.composeFiles, f.relative(file))
	}

	return f, nil
}

// dockerfilePath returns where a build's Dockerfile is, given its `dockerfile`.
func dockerfilePath(dir, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, cmp.Or(name, "Dockerfile"))
}

func (f *folder) readDockerfile(name string) (err error) {
	f.dockerfilePath = dockerfilePath(f.dir, name)
	if lower := filepath.Join(f.dir, "dockerfile"); name == "" && !isFile(f.dockerfilePath) && isFile(lower) {
		f.dockerfilePath = lower // as in Docker
	}

	text, err := readDockerfileText(f.dockerfilePath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s does not exist: write it, or name another file in build.dockerfile",
			source.ShortPath(f.dockerfilePath))
	case err == nil && len(text) == 0:
		return fmt.Errorf("%s is empty", source.ShortPath(f.dockerfilePath))
	case bytes.IndexByte(text, 0) >= 0:
		return fmt.Errorf("%s is not text in UTF-8: save it as that", source.ShortPath(f.dockerfilePath))
	}

	f.dockerfile = string(text)
	return err
}

// readIgnoreFile reads the Dockerfile's own list of ignored files or, without one, that of the context.
func (f *folder) readIgnoreFile() error {
	f.ignorePath = f.dockerfilePath + ".dockerignore"
	if f.dockerfilePath == "" || !isFile(f.ignorePath) {
		f.ignorePath = filepath.Join(f.dir, ".dockerignore")
	}

	text, err := textfile.Read(f.ignorePath, maxTextSize)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if strings.ContainsRune(text, 0) {
		return errors.New("it is not text in UTF-8: save it as that")
	}

	patterns, err := ignorefile.ReadAll(strings.NewReader(text))
	if err != nil {
		return err
	}

	// A pattern is compiled only at its first use.
	for _, pattern := range patterns {
		alone := []string{strings.TrimPrefix(pattern, "!")}
		if _, err := patternmatcher.MatchesOrParentMatches("x", alone); err != nil {
			return fmt.Errorf("%q: %w", pattern, err)
		}
	}

	f.ignore, err = patternmatcher.New(patterns)
	return err
}

func isFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && !info.IsDir()
}

// readDockerfileText decodes only a Dockerfile that the builder could not read. Any other stays as it is, since a change
// of its line ends would cause a new build.
func readDockerfileText(name string) ([]byte, error) {
	text, err := textfile.ReadBytes(name, maxTextSize)
	if bytes.ContainsRune(text, 0) || !bytes.ContainsRune(text, '\n') {
		text = []byte(textfile.Decode(text))
	}
	return text, err
}

// relative returns the path that a local file would have in the context.
func (f *folder) relative(name string) string {
	name, _ = filepath.Abs(name)
	name, _ = filepath.Rel(f.dir, name) // "" on another drive
	return filepath.ToSlash(name)
}

// scan lists the files that are sent.
func (f *folder) scan(ctx context.Context) (*source.Tree, error) {
	limit := source.Limit{Size: maxContextSize, Entries: shoalapi.MaxBuildFiles}
	tree, err := source.Scan(ctx, f.dir, f.newFilter(), limit)
	if err != nil || f.needs.allPaths || !slices.ContainsFunc(tree.Entries, f.isFollowed) {
		return tree, err
	}

	f.needs.allPaths = true
	return f.scan(ctx)
}

// isFollowed reports whether an entry is a link that the Dockerfile names, or goes through. It can lead anywhere.
func (f *folder) isFollowed(e source.Entry) bool {
	if e.Link == "" {
		return false
	}

	parts := strings.Split(e.Path, "/")
	return slices.ContainsFunc(f.needs.paths, func(p pathPattern) bool {
		return len(p) >= len(parts) && p.overlaps(parts)
	})
}

func (f *folder) newFilter() source.Filter {
	var exceptions []pathPattern
	for _, p := range f.ignore.Patterns() {
		if p.Exclusion() {
			exceptions = append(exceptions, strings.Split(filepath.ToSlash(p.String()), "/"))
		}
	}

	matches := map[string]patternmatcher.MatchInfo{} // by folder
	return func(name string, isDir bool) source.Choice {
		parts := strings.Split(name, "/")
		overlaps := func(p pathPattern) bool { return p.overlaps(parts) }
		names := func(p pathPattern) bool { return len(p) == len(parts) && p.overlaps(parts) }
		if !f.needs.allPaths && !slices.ContainsFunc(f.needs.paths, overlaps) {
			return source.Skip
		}

		isNamed := slices.ContainsFunc(f.needs.paths, names) || slices.ContainsFunc(exceptions, names)
		if !isNamed && slices.Contains(f.composeFiles, name) {
			return source.Skip
		}

		isIgnored, match, _ := f.ignore.MatchesUsingParentResults(name, matches[path.Dir(name)]) // all have compiled
		if isDir {
			matches[name] = match
		}

		switch {
		case !isIgnored:
			return source.Take
		case slices.ContainsFunc(exceptions, overlaps):
			return source.Search
		}
		return source.Skip
	}
}

// checkWithheld refuses a tree with one of the files that a preview must not get.
func (f *folder) checkWithheld(tree *source.Tree, withheld []string) error {
	for _, file := range withheld {
		name := f.relative(file)
		for _, e := range tree.Entries {
			if e.Path == name && e.Mode.IsRegular() {
				return fmt.Errorf("the build would give %s to the preview: list it in %s",
					source.ShortPath(file), source.ShortPath(f.ignorePath))
			}
		}
	}
	return nil
}
