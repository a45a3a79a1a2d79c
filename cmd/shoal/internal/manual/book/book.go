// Package book reads the manual's Markdown pages, searches them, and renders them for a terminal or as a static site.
// It knows no command line and no daemon, and does no work until [Load] is called.
package book

import (
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"slices"
	"strings"
)

// homeFile is the table of contents, from which the navigation is derived.
const homeFile = "README.md"

// Book is a set of pages that link to each other. It is not safe for concurrent use.
type Book struct {
	files fs.FS
	pages []*page
}

// Load reads all Markdown files in files. They must include README.md.
func Load(files fs.FS) (*Book, error) {
	b := &Book{files: files}
	err := fs.WalkDir(files, ".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(file) != ".md" {
			return err
		}

		source, err := fs.ReadFile(files, file)
		if err != nil {
			return err
		}
		b.pages = append(b.pages, parsePage(file, source))
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("reading the manual: %w", err)
	}

	if b.findFile(homeFile) == nil {
		return nil, fmt.Errorf("the manual has no %s", homeFile)
	}
	return b, nil
}

// AddGenerated adds a page that the site shows, but that is left out of the search and the list of pages. If the file
// is a folder's README.md, the site's navigation links to it.
func (b *Book) AddGenerated(file, markdown string) {
	p := parsePage(file, []byte(markdown))
	p.isGenerated = true
	b.pages = append(b.pages, p)
}

// Names returns the names of all pages.
func (b *Book) Names() []string {
	var names []string
	for _, p := range b.pages {
		names = append(names, p.name())
	}
	return names
}

// LinkTo returns FILE or FILE#SECTION for a reference, which is PAGE or PAGE#SECTION. It returns "" if there is no such
// page.
func (b *Book) LinkTo(reference string) string {
	name, _, _ := strings.Cut(reference, "#")
	if p := b.findPage(name); p != nil {
		return p.file + strings.TrimPrefix(reference, name)
	}
	return ""
}

// Has reports whether a reference, which is PAGE or PAGE#SECTION, names a page. It does not check the section.
func (b *Book) Has(reference string) bool {
	name, _, _ := strings.Cut(reference, "#")
	return b.findPage(name) != nil
}

// findPage accepts a page's name, its path in the repository, or the last part of its name. A guide goes before a
// reference page of the same name.
func (b *Book) findPage(name string) *page {
	name = normalizeName(name)

	var inFolder *page
	for _, p := range b.pages {
		if p.name() == name || p.file == name+".md" {
			return p
		}
		if inFolder == nil && !p.isGenerated && path.Base(p.name()) == name {
			inFolder = p
		}
	}
	return inFolder
}

func normalizeName(name string) string {
	return strings.TrimSuffix(strings.TrimPrefix(strings.ToLower(name), "docs/"), ".md")
}

func (b *Book) findFile(file string) *page {
	if i := slices.IndexFunc(b.pages, func(p *page) bool { return p.file == file }); i >= 0 {
		return b.pages[i]
	}
	return nil
}

// findSections returns a whole page, or one section with its subsections.
func (b *Book) findSections(reference string) ([]*section, error) {
	name, anchor, _ := strings.Cut(reference, "#")
	p := b.findPage(name)
	if p == nil {
		return nil, fmt.Errorf("the manual has no page %q: run 'shoal docs' for a list", name)
	}
	if anchor == "" {
		return p.sections, nil
	}

	first := slices.IndexFunc(p.sections, func(s *section) bool { return s.anchor == anchor })
	if first < 0 {
		var choices strings.Builder
		for _, s := range p.sections {
			choices.WriteString("\n  shoal docs " + p.name() + s.fragment())
		}
		return nil, fmt.Errorf("page %s has no section %q; try one of these:%s", p.name(), anchor, &choices)
	}

	end := first + 1
	for end < len(p.sections) && p.sections[end].level > p.sections[first].level {
		end++
	}
	return p.sections[first:end], nil
}

// target is where a link or an image points.
type target struct {
	file     string // relative to the manual's root; "" for another website
	page     *page  // nil unless the file is a page of this book
	fragment string // with its "#"
}

func (b *Book) resolveLink(from *page, destination string) target {
	link, err := url.Parse(destination)
	if err != nil || link.IsAbs() {
		return target{}
	}

	t := target{file: from.file}
	if link.Path != "" {
		t.file = path.Join(path.Dir(from.file), link.Path)
	}
	if link.Fragment != "" {
		t.fragment = "#" + link.Fragment
	}
	t.page = b.findFile(t.file)
	return t
}

// sourceNote returns the text that follows the label of a link to a file that is only in the repository.
func (t target) sourceNote(label string) string {
	file := path.Join("docs", t.file)
	if strings.Trim(label, "`") == file {
		return " (in Shoal's source)"
	}
	return " (" + file + " in Shoal's source)"
}
