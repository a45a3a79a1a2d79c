package lab

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
)

// Page is a page of the manual whose commands run as a test.
type Page struct {
	Name string // its subtest of TestPages
	Text string
}

// ReadPages returns the tutorial and the guides of the clone at root, except those without commands to run.
func ReadPages(root string) ([]Page, error) {
	guides, err := filepath.Glob(filepath.Join(root, "docs", "guides", "*.md"))
	if err != nil {
		return nil, err
	}

	var pages []Page
	for _, file := range append([]string{filepath.Join(root, "docs", "tutorial.md")}, guides...) {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}

		if bytes.Contains(text, []byte("```console")) {
			pages = append(pages, Page{strings.TrimSuffix(filepath.Base(file), ".md"), string(text)})
		}
	}

	return pages, nil
}
