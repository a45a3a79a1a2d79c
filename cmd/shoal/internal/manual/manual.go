// Package manual adds `shoal docs`, which shows the manual, and the hidden command `shoal manuals`, which generates man
// pages, shell completion and the manual's static site. Packages, `make install` and `make docs` use the latter.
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

	"shoal.dev/shoal/cmd/shoal/internal/manual/book"
	"shoal.dev/shoal/docs"
)

// Tree is the command tree that the man pages and the command reference describe.
type Tree struct {
	Root *cobra.Command
	// Prepare puts the help texts into their final form.
	Prepare func()
	// FindGuide returns the PAGE or PAGE#SECTION that explains a command, or "".
	FindGuide func(*cobra.Command) string
}

// AddCommands adds `docs` and `manuals` to the tree's root.
func AddCommands(tree Tree) {
	tree.Root.AddCommand(newDocsCommand(tree), newManualsCommand(tree))
}

func newManualsCommand(tree Tree) *cobra.Command {
	var asSite bool
	cmd := &cobra.Command{
		Use:    "manuals DIRECTORY",
		Short:  "Write man pages and shell completion below a directory such as ~/.local/share",
		Args:   cli.ExactArgs(1),
		Hidden: true,
		RunE: func(_ *cobra.Command, args []string) error {
			if asSite {
				return tree.writeSite(args[0])
			}

			tree.Prepare()
			if err := writeCompletions(tree.Root, args[0]); err != nil {
				return err
			}

			return tree.writePages(tree.Root, filepath.Join(args[0], "man", "man1"))
		},
	}

	cmd.Flags().BoolVar(&asSite, "site", false, "Write the manual as a static website instead")
	return cmd
}

func (t Tree) writeSite(dir string) error {
	pages, err := book.Load(docs.Pages)
	if err != nil {
		return err
	}
	site, err := t.buildSite(pages)
	if err != nil {
		return err
	}

	for name, content := range site {
		err := writeFile(filepath.Join(dir, name), func(w io.Writer) error {
			_, err := w.Write(content)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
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
func (t Tree) writePages(c *cobra.Command, dir string) error {
	err := writeFile(filepath.Join(dir, pageName(c)+".1.gz"), func(w io.Writer) error {
		z := gzip.NewWriter(w)
		_, err := io.WriteString(z, renderPage(c, t.FindGuide(c)))
		return errors.Join(err, z.Close())
	})
	if err != nil {
		return err
	}

	for _, child := range visibleCommands(c) {
		if err := t.writePages(child, dir); err != nil {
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
