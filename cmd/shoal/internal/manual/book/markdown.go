package book

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/yuin/goldmark/v2/ast"
	"github.com/yuin/goldmark/v2/extension"
	tables "github.com/yuin/goldmark/v2/extension/ast"
	"github.com/yuin/goldmark/v2/parser"
)

// page is a parsed Markdown file.
type page struct {
	file        string
	source      []byte
	document    ast.Node
	sections    []*section // at least one; the first has the title and the introduction
	isGenerated bool
}

// section is a heading, and the blocks up to the next heading of any level.
type section struct {
	page    *page
	heading string
	anchor  string
	level   int
	blocks  []ast.Node // beginning with the heading
}

func parsePage(file string, source []byte) *page {
	p := &page{file: file, source: source}
	p.document = parser.New(parser.WithExtensions(extension.NewTableParser())).Parse(source)

	// The pages use HTML only for comments that instruct their tests.
	for _, n := range findAll[ast.Node](p.document) {
		if n.Kind() == ast.KindHTMLBlock || n.Kind() == ast.KindRawHTML {
			n.Parent().RemoveChild(n)
		}
	}

	p.splitSections()
	return p
}

func (p *page) splitSections() {
	current := &section{page: p}
	p.sections = []*section{current}
	repeats := map[string]int{}

	for block := range p.document.Children() {
		if heading, ok := block.(*ast.Heading); ok {
			if len(current.blocks) > 0 {
				current = &section{page: p}
				p.sections = append(p.sections, current)
			}
			current.heading, current.level = p.plainText(heading), heading.Level
			current.anchor = makeAnchor(current.heading, repeats)
		}

		current.blocks = append(current.blocks, block)
	}
}

// makeAnchor returns the anchor that GitHub gives a heading, so that a link works both there and here.
func makeAnchor(heading string, repeats map[string]int) string {
	anchor := strings.Map(func(r rune) rune {
		switch {
		case r == ' ', r == '-':
			return '-'
		case isWordCharacter(r):
			return unicode.ToLower(r)
		}
		return -1
	}, heading)

	earlier := repeats[anchor]
	repeats[anchor]++
	if earlier > 0 {
		return fmt.Sprintf("%s-%d", anchor, earlier)
	}
	return anchor
}

func isWordCharacter(r rune) bool { return unicode.IsLetter(r) || unicode.IsNumber(r) || r == '_' }

// name returns what a user types to read the page.
func (p *page) name() string {
	return strings.ToLower(strings.TrimSuffix(strings.TrimPrefix(p.file, "guides/"), ".md"))
}

func (p *page) title() string { return cmp.Or(p.sections[0].heading, p.name()) }

func (s *section) isIntroduction() bool { return s == s.page.sections[0] }

// fragment returns what follows the page's name or address in a reference to the section.
func (s *section) fragment() string {
	if s.isIntroduction() {
		return ""
	}
	return "#" + s.anchor
}

// plainText returns the words of nodes on one line, without markup.
func (p *page) plainText(nodes ...ast.Node) string {
	var out strings.Builder
	for _, n := range findAll[ast.Node](nodes...) {
		switch n := n.(type) {
		case *ast.Text:
			out.WriteString(p.textOf(n))
		case *ast.CodeSpan:
			out.WriteString(n.Value.Value(p.source))
		case *ast.AutoLink:
			out.WriteString(n.Label.Value(p.source))
		case *ast.CodeBlock:
			out.WriteString(" " + n.Value.Str(p.source))
		case *ast.Paragraph, *ast.Heading, *tables.TableCell:
			out.WriteString(" ")
		}
	}

	return strings.Join(strings.Fields(out.String()), " ")
}

func (p *page) textOf(n *ast.Text) string {
	if n.SoftLineBreak() || n.HardLineBreak() {
		return n.Value.Value(p.source) + " "
	}
	return n.Value.Value(p.source)
}

// fileNameOf returns the name in a code block's title="NAME", or "".
func (p *page) fileNameOf(block *ast.CodeBlock) string {
	_, rest, _ := strings.Cut(block.Info.Value(p.source), `title="`)
	name, _, _ := strings.Cut(rest, `"`)
	return name
}

// findAll returns the nodes of type T in and below roots, in reading order.
func findAll[T ast.Node](roots ...ast.Node) []T {
	var found []T
	var visit func(n ast.Node)
	visit = func(n ast.Node) {
		if match, ok := n.(T); ok {
			found = append(found, match)
		}
		for child := n.FirstChild(); child != nil; child = child.NextSibling() {
			visit(child)
		}
	}

	for _, root := range roots {
		visit(root)
	}
	return found
}

// listRows returns a table's cells by row, beginning with the header.
func listRows(table *tables.Table) [][]*tables.TableCell {
	columns := len(findAll[*tables.TableCell](table.FirstChild()))
	return slices.Collect(slices.Chunk(findAll[*tables.TableCell](table), max(columns, 1)))
}
