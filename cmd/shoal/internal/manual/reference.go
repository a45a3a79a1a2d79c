package manual

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/manual/book"
)

// buildSite adds the command reference to pages, and returns them as a static site. The reference has a page for each
// top-level command, with a section for each of its subcommands.
func (t Tree) buildSite(pages *book.Book) (book.Site, error) {
	t.Prepare()

	overview := referencePage{tree: t, pages: pages}
	overview.addBlock("# Command reference")
	overview.addDetails(t.Root)
	pages.AddGenerated("commands/README.md", overview.String())

	for _, c := range visibleCommands(t.Root) {
		p := referencePage{tree: t, pages: pages}
		p.addCommand(c, "#")
		pages.AddGenerated("commands/"+c.Name()+".md", p.String())
	}
	return pages.BuildSite(t.Root.Version)
}

// referencePage builds a page of the command reference in Markdown.
type referencePage struct {
	strings.Builder
	tree  Tree
	pages *book.Book
}

func (p *referencePage) addBlock(markdown string) { p.WriteString("\n" + markdown + "\n") }

func (p *referencePage) addCode(code string) {
	p.addBlock("```\n" + strings.Trim(code, "\n") + "\n```")
}

func (p *referencePage) addCommand(c *cobra.Command, headingMarker string) {
	p.addBlock(headingMarker + " " + c.CommandPath())
	for paragraph := range strings.SplitSeq(strings.Trim(cmp.Or(c.Long, c.Short), "\n"), "\n\n") {
		if isPreformatted(paragraph) {
			p.addCode(paragraph)
		} else {
			p.addBlock(escapeMarkdown(paragraph))
		}
	}
	p.addDetails(c)

	for _, child := range visibleCommands(c) {
		p.addCommand(child, "##")
	}
}

// addDetails adds the usage, the examples, the subcommands, the options and the guide of c.
func (p *referencePage) addDetails(c *cobra.Command) {
	p.addCode(synopsis(c))
	if c.Example != "" {
		p.addBlock("Examples:")
		p.addCode(strings.ReplaceAll("\n"+c.Example, "\n  ", "\n"))
	}

	if c.HasAvailableSubCommands() {
		p.addBlock("| Command | |\n|---|---|")
	}
	for _, child := range visibleCommands(c) {
		link := child.Name() + ".md"
		if c.HasParent() {
			link = "#" + pageName(child)
		}
		fmt.Fprintf(p, "| [%s](%s) | %s |\n", child.Name(), link, escapeMarkdown(child.Short))
	}

	options := listOptions(c)
	if len(options) > 0 {
		p.addBlock("| Option | |\n|---|---|")
	}
	for _, o := range options {
		fmt.Fprintf(p, "| `%s`%s | %s |\n", o.names, escapeMarkdown(o.value), escapeMarkdown(o.usage))
	}

	if guide := p.tree.FindGuide(c); guide != "" {
		p.addBlock(fmt.Sprintf("Guide: [%s](../%s)", guide, p.pages.LinkTo(guide)))
	}
}

// escapeMarkdown returns help text as one line in which nothing is markup, so that placeholders such as <ip> stay.
func escapeMarkdown(help string) string {
	var out strings.Builder
	for _, r := range strings.ReplaceAll(help, "\n", " ") {
		if strings.ContainsRune("\\`*_[]<>|#&+-~", r) {
			out.WriteByte('\\')
		}
		out.WriteRune(r)
	}
	return out.String()
}
