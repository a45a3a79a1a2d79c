package book

import (
	"slices"

	"github.com/yuin/goldmark/v2/ast"
	tables "github.com/yuin/goldmark/v2/extension/ast"
)

// chapter is a group of pages in the navigation.
type chapter struct {
	title   string
	entries []entry
}

// entry is a page, and what the table of contents says about it.
type entry struct {
	page        *page
	description string
}

// listChapters returns a chapter for each list or table of pages in README.md. A last chapter has the pages that
// README.md does not list, so that no page is out of reach.
func (b *Book) listChapters() []chapter {
	home := b.findFile(homeFile)
	isListed := map[*page]bool{home: true}

	var chapters []chapter
	for _, s := range home.sections {
		for _, block := range s.blocks {
			c := b.readChapter(s, block)
			for _, e := range c.entries {
				isListed[e.page] = true
			}
			chapters = append(chapters, c)
		}
	}

	others := chapter{title: "Other pages"}
	for _, p := range b.pages {
		if !isListed[p] && !p.isGenerated {
			others.entries = append(others.entries, entry{page: p})
		}
	}

	return slices.DeleteFunc(append(chapters, others), func(c chapter) bool { return len(c.entries) == 0 })
}

// readChapter returns the pages that the items of a list, or the first column of a table, link to.
func (b *Book) readChapter(s *section, block ast.Node) chapter {
	home := s.page
	c := chapter{title: s.heading}
	if s.isIntroduction() {
		c.title = "Start here"
	}

	addLinks := func(holder, description ast.Node) {
		for _, link := range findAll[*ast.Link](holder) {
			if p := b.resolveLink(home, link.Destination.Value(home.source)).page; p != nil && p != home {
				c.entries = append(c.entries, entry{p, home.plainText(description)})
			}
		}
	}

	switch block := block.(type) {
	case *ast.List:
		for item := range block.Children() {
			addLinks(item, item)
		}
	case *tables.Table:
		rows := listRows(block)
		// A header with only its first cell filled names the table, and not a column.
		if header := rows[0]; len(header) == 2 && header[0].HasChildren() && !header[1].HasChildren() {
			c.title = home.plainText(header[0])
		}
		for _, row := range rows[1:] {
			addLinks(row[0], row[0].Parent())
		}
	}
	return c
}
