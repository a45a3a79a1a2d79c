package build

import (
	"fmt"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/lib/text"
)

// shownSecrets limits the list in a warning.
const shownSecrets = 10

// describeSecrets returns a warning about the secrets that the build can copy into its image, or "".
func (f *folder) describeSecrets(tree *source.Tree, secretFiles []string) string {
	secrets := f.findSecrets(tree, secretFiles)
	if len(secrets) == 0 {
		return ""
	}

	return fmt.Sprintf("the Dockerfile can copy %s into the image, which lies on the nodes' disks: "+
		"list files with secrets in %s", text.ListSome(secrets, shownSecrets), source.ShortPath(f.ignorePath))
}

// show returns a path of the context as the user would type it.
func (f *folder) show(name string) string { return source.ShortPath(filepath.Join(f.dir, name)) }

// findSecrets returns the tree's .env, and the files of the project's secrets.
func (f *folder) findSecrets(tree *source.Tree, secretFiles []string) (secrets []string) {
	private := []string{".env"}
	for _, file := range secretFiles {
		private = append(private, f.relative(file))
	}

	for _, e := range tree.Entries {
		if e.Mode.IsRegular() && slices.Contains(private, e.Path) {
			secrets = append(secrets, f.show(e.Path))
		}
	}
	return secrets
}
