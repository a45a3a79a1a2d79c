package build

import (
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// maxKeySize is more than the largest usual key takes with its chain of certificates, in bytes.
	maxKeySize = 32 << 10
	// shownSecrets limits the list in a warning.
	shownSecrets = 10
)

var (
	// privateKey matches the start of a key in PEM, also inside a JSON string, or in PuTTY's format. It demands the
	// key's first characters or a header, so that a text about keys does not match.
	privateKey = regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY( BLOCK)?-----(\s|\\r|\\n)+([\w+/]{40}|[\w-]+: )` +
		`|^PuTTY-User-Key-File-\d`)
	// keyExtensions limits the search for keys, because reading all files would slow a large build down.
	keyExtensions = []string{"", ".pem", ".key", ".priv", ".p8", ".ppk", ".asc", ".txt", ".json"}
	// foreignFolders hold the files of libraries and tests, whose keys are examples, and Git's compressed objects.
	foreignFolders = []string{"node_modules", "vendor", "site-packages", "testdata", "fixtures", ".git"}

	// repositoryKey matches a key file of a restic repository, whose folder also has a file "config".
	repositoryKey = regexp.MustCompile(`^(.*/)?keys/[0-9a-f]{64}$`)
)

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

// findSecrets describes the tree's backup repositories, its .env, the files of the project's secrets, and private keys.
func (f *folder) findSecrets(tree *source.Tree, secretFiles []string) (secrets []string) {
	repositories := findRepositories(tree)
	for _, dir := range repositories {
		secrets = append(secrets, "the backup repository "+f.show(dir))
	}

	private := []string{".env"}
	for _, file := range secretFiles {
		private = append(private, f.relative(file))
	}

	for _, e := range tree.Entries {
		switch {
		case !e.Mode.IsRegular():
		case slices.Contains(private, e.Path):
			secrets = append(secrets, f.show(e.Path))
		case mayHoldKey(e) && privateKey.Match(readHead(filepath.Join(f.dir, e.Path), maxKeySize)):
			secrets = append(secrets, "the private key "+f.show(e.Path))
		}
	}
	return secrets
}

// findRepositories returns the folders of the tree that are restic repositories, each with a slash, or "" for
// the top. It leaves out those inside another, such as the one with the cluster state.
func findRepositories(tree *source.Tree) (outermost []string) {
	var candidates []string
	hasConfig := map[string]bool{}
	for _, e := range tree.Entries {
		switch dir, name := path.Split(e.Path); {
		case name == "config":
			hasConfig[dir] = true
		case strings.HasSuffix(dir, "keys/"):
			if match := repositoryKey.FindStringSubmatch(e.Path); match != nil {
				candidates = append(candidates, match[1])
			}
		}
	}

	slices.Sort(candidates) // a folder comes before what it contains
	for _, dir := range candidates {
		isInside := slices.ContainsFunc(outermost, func(outer string) bool { return strings.HasPrefix(dir, outer) })
		if hasConfig[dir] && !isInside {
			outermost = append(outermost, dir)
		}
	}
	return outermost
}

// mayHoldKey reports whether a file's name and size are worth a look for a private key of the project's own.
func mayHoldKey(e source.Entry) bool {
	dir, name := path.Split(e.Path)
	extension := strings.ToLower(path.Ext(strings.TrimPrefix(name, "."))) // a hidden file's first dot begins none
	if e.Size > maxKeySize || !slices.Contains(keyExtensions, extension) {
		return false
	}
	return !slices.ContainsFunc(strings.Split(dir, "/"), func(part string) bool {
		return slices.Contains(foreignFolders, part)
	})
}

// readHead returns the first bytes of a file. The upload reports a file that cannot be read.
func readHead(name string, size int64) []byte {
	f, err := os.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()

	head, _ := io.ReadAll(io.LimitReader(f, size))
	return head
}
