package book

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/yuin/goldmark/v2/ast"
	"github.com/yuin/goldmark/v2/extension"
	tables "github.com/yuin/goldmark/v2/extension/ast"
	"github.com/yuin/goldmark/v2/renderer/html"
	"github.com/yuin/goldmark/v2/text"
)

const indexFile = "index.html"

var (
	//go:embed web/page.html
	pageTemplate string
	//go:embed web/style.css
	styleSheet string
	//go:embed web/search.js
	searchScript string
)

// Site holds the files of a static site by their paths. All links are relative, so it works below any address.
type Site map[string][]byte

// ServeHTTP serves the site's files.
func (s Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, "/")
	if strings.HasSuffix(r.URL.Path, "/") {
		name += indexFile
	}

	content, ok := s[name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
}

// pageView is the data of web/page.html.
type pageView struct {
	Title, Version string
	Root           string // the way from the page to the site's root, such as "../"
	Address        string
	Body           template.HTML
	Menus          []menu
	Outline        []menuItem
}

type menu struct {
	Title string
	Items []menuItem
}

type menuItem struct{ Title, Address string }

// BuildSite renders all pages, and copies the pictures that they show.
func (b *Book) BuildSite(version string) (Site, error) {
	layout, err := template.New("page").Parse(pageTemplate)
	if err != nil {
		return nil, err
	}
	index, err := json.Marshal(b.BuildIndex())
	if err != nil {
		return nil, err
	}

	site := Site{"style.css": []byte(styleSheet), "search.js": []byte(searchScript), "search.json": index}
	menus := b.listMenus()
	for _, original := range b.pages {
		p := parsePage(original.file, original.source) // a copy, because the next steps change the tree
		if err := b.copyPictures(p, site); err != nil {
			return nil, fmt.Errorf("page %s: %w", p.file, err)
		}
		b.rewriteLinks(p)

		site[p.address()], err = renderHTML(p, layout, pageView{Version: version, Menus: menus})
		if err != nil {
			return nil, fmt.Errorf("page %s: %w", p.file, err)
		}
	}
	return site, nil
}

// AddressOf returns the address of PAGE or PAGE#SECTION below the site's root.
func (b *Book) AddressOf(reference string) (string, error) {
	sections, err := b.findSections(reference)
	if err != nil {
		return "", err
	}
	return sections[0].page.address() + sections[0].fragment(), nil
}

// SearchAddress returns the address of a query's results below the site's root.
func SearchAddress(query string) string { return "?q=" + url.QueryEscape(query) }

func (p *page) address() string {
	if dir, file := path.Split(p.file); file == homeFile {
		return dir + indexFile
	}
	return strings.TrimSuffix(p.file, ".md") + ".html"
}

func (p *page) pathToRoot() string { return strings.Repeat("../", strings.Count(p.file, "/")) }

func (b *Book) listMenus() []menu {
	var top menu
	for _, p := range b.pages {
		if path.Base(p.file) == homeFile {
			top.Items = append(top.Items, menuItem{p.title(), p.address()})
		}
	}

	menus := []menu{top}
	for _, c := range b.listChapters() {
		m := menu{Title: c.title}
		for _, e := range c.entries {
			m.Items = append(m.Items, menuItem{e.page.title(), e.page.address()})
		}
		menus = append(menus, m)
	}
	return menus
}

func (b *Book) copyPictures(p *page, site Site) error {
	for _, picture := range findAll[*ast.Image](p.document) {
		file := b.resolveLink(p, picture.Destination.Value(p.source)).file
		content, err := fs.ReadFile(b.files, file)
		if err != nil {
			return err
		}
		site[file] = content
	}
	return nil
}

// rewriteLinks points links at the site's pages. A link to a file that is only in the repository becomes text.
func (b *Book) rewriteLinks(p *page) {
	for _, link := range findAll[*ast.Link](p.document) {
		switch t := b.resolveLink(p, link.Destination.Value(p.source)); {
		case t.page != nil:
			link.Destination = literal(p.pathToRoot() + t.page.address() + t.fragment)
		case t.file != "":
			parent, note := link.Parent(), t.sourceNote(p.plainText(link))
			for _, child := range slices.Collect(link.Children()) {
				parent.InsertBefore(link, child)
			}
			parent.ReplaceChild(link, ast.NewText(literal(note)))
		}
	}
}

func renderHTML(p *page, layout *template.Template, view pageView) ([]byte, error) {
	view.Title, view.Root, view.Address = p.title(), p.pathToRoot(), p.address()
	for _, s := range p.sections {
		if s.anchor != "" {
			setAttribute(s.blocks[0], "id", s.anchor)
		}
		if s.level == 2 {
			view.Outline = append(view.Outline, menuItem{s.heading, s.fragment()})
		}
	}
	addLabels(p)

	var body, out bytes.Buffer
	renderer := html.New(html.WithExtensions(extension.NewTableHTMLRenderer()))
	if err := renderer.Render(&body, p.source, p.document); err != nil {
		return nil, err
	}

	// A keyboard must reach what scrolls sideways. The renderer has escaped all text, so only tags match.
	focusable := strings.NewReplacer("<pre>", `<pre tabindex="0">`, "<table>", `<table tabindex="0">`)
	view.Body = template.HTML(focusable.Replace(body.String()))
	err := layout.Execute(&out, view)
	return out.Bytes(), err
}

// addLabels puts a file's name above its code block. It also gives each table cell the heading of its column, which a
// narrow screen shows in place of the header row.
func addLabels(p *page) {
	for _, block := range findAll[*ast.CodeBlock](p.document) {
		if name := p.fileNameOf(block); name != "" {
			caption := ast.NewParagraph()
			caption.AppendChild(ast.NewText(literal(name)))
			setAttribute(caption, "class", "file-name")
			block.Parent().InsertBefore(block, caption)
		}
	}

	for _, table := range findAll[*tables.Table](p.document) {
		rows := listRows(table)
		for _, row := range rows[1:] {
			for i, cell := range row {
				setAttribute(cell, "data-column", p.plainText(rows[0][i]))
			}
		}
	}
}

func literal(s string) text.SingleLineValue { return text.NewSingleLineValue(s, text.IdentityDecoder) }

func setAttribute(n ast.Node, name, value string) {
	n.SetAttribute(name, text.NewMultiLineValue(value, text.IdentityDecoder))
}
