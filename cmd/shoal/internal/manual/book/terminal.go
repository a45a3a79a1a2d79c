package book

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/yuin/goldmark/v2/ast"
	tables "github.com/yuin/goldmark/v2/extension/ast"

	"shoal.dev/shoal/internal/lib/text"
)

// FormatContents returns the names and titles of all pages, by chapter.
func (b *Book) FormatContents() string {
	width := 0
	for _, name := range b.Names() {
		width = max(width, len(name))
	}

	var out strings.Builder
	for _, c := range b.listChapters() {
		fmt.Fprintf(&out, "%s:\n", c.title)
		for _, e := range c.entries {
			name := fmt.Sprintf("  %-*s  ", width, e.page.name())
			fmt.Fprintln(&out, wrap(e.page.title(), name, blank(name)))
		}
		fmt.Fprintln(&out)
	}
	return out.String()
}

// FormatPage returns PAGE or PAGE#SECTION as text of 80 columns. Code is never wrapped, so that it can be pasted.
func (b *Book) FormatPage(reference string) (string, error) {
	sections, err := b.findSections(reference)
	if err != nil {
		return "", err
	}

	var blocks []ast.Node
	for _, s := range sections {
		blocks = append(blocks, s.blocks...)
	}
	return formatter{b, sections[0].page}.formatBlocks(blocks, "") + "\n", nil
}

// FormatResults returns each result with its summary and the command that prints it.
func FormatResults(results []Result) string {
	var parts []string
	for _, r := range results {
		part := wrap(r.Title, "", "") + "\n"
		if r.Summary != "" {
			part += wrap(r.Summary, "    ", "    ") + "\n"
		}
		parts = append(parts, part+"    shoal docs "+r.Reference+"\n")
	}
	return strings.Join(parts, "\n")
}

// formatter turns the nodes of one page into text.
type formatter struct {
	book *Book
	page *page
}

func (f formatter) formatBlocks(blocks []ast.Node, indent string) string {
	var parts []string
	for _, block := range blocks {
		if part := f.formatBlock(block, indent); strings.TrimSpace(part) != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, "\n\n")
}

func (f formatter) formatBlock(block ast.Node, indent string) string {
	switch block := block.(type) {
	case *ast.Heading:
		marker := indent + strings.Repeat("#", block.Level) + " "
		return wrap(f.formatInline(block), marker, blank(marker))
	case *ast.CodeBlock:
		code := indentLines(block.Value.Str(f.page.source), indent+"    ")
		if name := f.page.fileNameOf(block); name != "" {
			return indent + "  File " + name + ":\n" + code
		}
		return code
	case *ast.Blockquote:
		return f.formatBlocks(slices.Collect(block.Children()), indent+"> ")
	case *ast.List:
		return f.formatList(block, indent)
	case *tables.Table:
		return f.formatTable(block, indent)
	}

	return wrap(f.formatInline(block), indent, indent)
}

func (f formatter) formatList(list *ast.List, indent string) string {
	var items []string
	for item := range list.Children() {
		marker := "- "
		if list.IsOrdered() {
			marker = fmt.Sprintf("%d. ", list.Start+len(items))
		}

		inner := indent + blank(marker)
		body := f.formatBlocks(slices.Collect(item.Children()), inner)
		items = append(items, indent+marker+strings.TrimPrefix(body, inner))
	}

	if list.IsTight {
		return strings.Join(items, "\n")
	}
	return strings.Join(items, "\n\n")
}

// formatTable returns aligned columns if they fit, and otherwise a paragraph for each row.
func (f formatter) formatTable(table *tables.Table, indent string) string {
	var rows [][]string
	var aligned strings.Builder
	columns := tabwriter.NewWriter(&aligned, 0, 0, 3, ' ', 0)
	for _, cells := range listRows(table) {
		var row []string
		for _, cell := range cells {
			row = append(row, f.formatInline(cell))
		}
		rows = append(rows, row)
		fmt.Fprintln(columns, strings.Join(row, "\t"))
	}
	_ = columns.Flush() // a strings.Builder does not fail

	lines := indentLines(aligned.String(), indent+"  ")
	for line := range strings.SplitSeq(lines, "\n") {
		if !text.Fits(line) {
			return formatRecords(rows[0], rows[1:], indent+"  ")
		}
	}
	return lines
}

// formatRecords puts each cell on its own line, after the heading of its column.
func formatRecords(header []string, rows [][]string, indent string) string {
	var records []string
	for _, row := range rows {
		var lines []string
		for i, cell := range row {
			if cell == "" {
				continue
			}
			if header[i] != "" {
				cell = header[i] + ": " + cell
			}
			lines = append(lines, wrap(cell, indent, indent+"    "))
		}

		records = append(records, strings.Join(lines, "\n"))
	}
	return strings.Join(records, "\n\n")
}

func (f formatter) formatInline(parent ast.Node) string {
	var out strings.Builder
	for n := range parent.Children() {
		switch n := n.(type) {
		case *ast.Text:
			out.WriteString(f.page.textOf(n))
		case *ast.CodeSpan:
			out.WriteString("`" + n.Value.Value(f.page.source) + "`")
		case *ast.AutoLink:
			out.WriteString(f.page.plainText(n))
		case *ast.Link:
			out.WriteString(f.formatLink(n))
		case *ast.Image: // a terminal cannot show it
		default:
			out.WriteString(f.formatInline(n))
		}
	}

	return out.String()
}

// formatLink returns a link's label, and how to follow the link from a terminal.
func (f formatter) formatLink(link *ast.Link) string {
	label, destination := f.formatInline(link), link.Destination.Value(f.page.source)
	switch t := f.book.resolveLink(f.page, destination); {
	case t.page != nil:
		return label + " (shoal docs " + t.page.name() + t.fragment + ")"
	case t.file != "":
		return label + t.sourceNote(label)
	}
	return label + " (" + destination + ")"
}

func wrap(words, indent, nextIndent string) string {
	return text.Fill(strings.SplitAfter(strings.TrimSpace(words), " "), indent, nextIndent)
}

func blank(marker string) string { return strings.Repeat(" ", len(marker)) }

func indentLines(block, indent string) string {
	var lines []string
	for line := range strings.Lines(block) {
		lines = append(lines, strings.TrimRight(indent+line, " \r\n"))
	}
	return strings.Join(lines, "\n")
}
