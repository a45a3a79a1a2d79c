// Package manual adds the hidden command `shoal manuals`, which generates man pages and shell completion from the
// command tree. Packages and `make install` use it.
package manual

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"
)

// AddCommands adds `manuals` to root. It calls prepare to put the tree's help texts into their final form.
func AddCommands(root *cobra.Command, prepare func()) {
	root.AddCommand(&cobra.Command{
		Use:    "manuals DIRECTORY",
		Short:  "Write man pages and shell completion below a directory such as ~/.local/share",
		Args:   cli.ExactArgs(1),
		Hidden: true,
		RunE: func(_ *cobra.Command, args []string) error {
			prepare()
			if err := writeCompletions(root, args[0]); err != nil {
				return err
			}

			return writePages(root, filepath.Join(args[0], "man", "man1"))
		},
	})
}

func writeCompletions(root *cobra.Command, dir string) error {
	scripts := map[string]func(io.Writer) error{
		"bash-completion/completions/shoal":    func(w io.Writer) error { return root.GenBashCompletionV2(w, true) },
		"fish/vendor_completions.d/shoal.fish": func(w io.Writer) error { return root.GenFishCompletion(w, true) },
		"zsh/site-functions/_shoal":            root.GenZshCompletion,
	}
	for name, generate := range scripts {
		if err := writeFile(filepath.Join(dir, name), generate); err != nil {
			return err
		}
	}

	return nil
}

// writePages writes a compressed man page for c and for each visible command below it.
func writePages(c *cobra.Command, dir string) error {
	err := writeFile(filepath.Join(dir, pageName(c)+".1.gz"), func(w io.Writer) error {
		z := gzip.NewWriter(w)
		_, err := io.WriteString(z, renderPage(c))
		return errors.Join(err, z.Close())
	})
	if err != nil {
		return err
	}

	for _, child := range visibleCommands(c) {
		if err := writePages(child, dir); err != nil {
			return err
		}
	}

	return nil
}

// writeFile writes generated content to name, and creates its directory.
func writeFile(name string, generate func(io.Writer) error) error {
	var content bytes.Buffer
	if err := generate(&content); err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}

	return os.WriteFile(name, content.Bytes(), 0o644)
}
