package build

import (
	"context"
	"path"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
)

// unreadableContext is the hash of a context that cannot be built. Users of a published image often have only the
// Compose file.
const unreadableContext = "unreadable"

// HashContext returns a hash of the code that a section builds: its Dockerfile and the files that it can use, or its
// URL. Unlike a Source, it leaves out the arguments and the environment files, in which users choose an image's tag.
func HashContext(ctx context.Context, stack *compose.Stack, section *compose.Build) string {
	files, dockerfile := "", section.Recipe.Dockerfile
	if section.Context != "" {
		f, err := openFolder(section, composeFiles(stack))
		if err != nil {
			return unreadableContext
		}

		tree, err := f.scan(ctx)
		if err != nil {
			return unreadableContext
		}

		tree.Entries = slices.DeleteFunc(tree.Entries, func(e source.Entry) bool { return !isCode(e.Path) })
		files, err = tree.Hash(ctx)
		if err != nil {
			return unreadableContext
		}
		dockerfile = f.dockerfile
	}

	hash, _ := source.Of(files, []string{dockerfile, section.Recipe.Remote}) // strings always encode
	return hash
}

// isCode reports whether a path of a context is neither an environment file nor one of Git's own files.
func isCode(file string) bool {
	isEnvFile := path.Ext(file) == ".env" || strings.HasPrefix(path.Base(file), ".env.")
	return !isEnvFile && !slices.Contains(strings.Split(file, "/"), ".git")
}
