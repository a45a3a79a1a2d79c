package manual

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/config"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// roffEscaper keeps roff from interpreting characters or replacing them with typographic ones that no shell accepts.
var roffEscaper = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`)

// zeroDefaults lists the default values that a page does not mention.
var zeroDefaults = []string{"", "0", "0s", "false", "[]", "map[]", "<nil>"}

// page builds a man page in roff. cobra's own generator reads help as Markdown, which drops placeholders such as <ip>.
type page struct{ strings.Builder }

// renderPage returns the man page of c. guide is the page of the manual that explains c, or "".
func renderPage(c *cobra.Command, guide string) string {
	var p page
	p.addMacro(fmt.Sprintf(`TH %s 1 "" "Shoal %s" "Shoal Manual"`, strings.ToUpper(pageName(c)), c.Root().Version))
	p.addMacro("nh")   // no hyphenation
	p.addMacro("ad l") // ragged right

	p.addMacro("SH NAME")
	p.addText(pageName(c) + " - " + c.Short)

	p.addMacro("SH SYNOPSIS")
	p.addText(synopsis(c))

	p.addSection("DESCRIPTION", cmp.Or(c.Long, c.Short))
	p.addCommands(c)
	p.addOptions(c)
	p.addSection("EXAMPLES", c.Example)
	if guide != "" {
		p.addSection("GUIDE", "shoal docs "+guide)
	}
	if c.HasParent() {
		p.addSection("SEE ALSO", pageName(c.Parent())+"(1)")
	}

	return p.String()
}

func pageName(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

func synopsis(c *cobra.Command) string {
	line := strings.TrimSuffix(c.UseLine(), " [flags]")
	if c.HasAvailableSubCommands() && !strings.Contains(line, "COMMAND") {
		line += " COMMAND"
	}
	return line
}

func visibleCommands(c *cobra.Command) []*cobra.Command {
	hidden := func(child *cobra.Command) bool { return !child.IsAvailableCommand() }
	return slices.DeleteFunc(slices.Clone(c.Commands()), hidden)
}

func (p *page) addMacro(macro string) { p.WriteString("." + macro + "\n") }

func (p *page) addText(text string) {
	for line := range strings.SplitSeq(roffEscaper.Replace(text), "\n") {
		if strings.HasPrefix(line, ".") {
			p.WriteString(`\&`)
		}

		p.WriteString(line + "\n")
	}
}

// addSection adds a section unless text is empty. Paragraphs with indented lines or prompts keep their layout.
func (p *page) addSection(title, text string) {
	if text == "" {
		return
	}

	p.addMacro("SH " + title)
	for paragraph := range strings.SplitSeq(strings.Trim(text, "\n"), "\n\n") {
		p.addMacro("PP")
		if isPreformatted(paragraph) {
			p.addMacro("nf")
			p.addText(paragraph)
			p.addMacro("fi")
		} else {
			p.addText(paragraph)
		}
	}
}

func isPreformatted(paragraph string) bool {
	return strings.Contains("\n"+paragraph, "\n ") || strings.HasPrefix(paragraph, "$ ")
}

// addItem adds a list item: a bold term, a plain suffix and an indented description.
func (p *page) addItem(term, suffix, description string) {
	p.addMacro("TP")
	fmt.Fprintf(p, "\\fB%s\\fR%s\n", roffEscaper.Replace(term), roffEscaper.Replace(suffix))
	p.addText(description)
}

func (p *page) addCommands(c *cobra.Command) {
	if !c.HasAvailableSubCommands() {
		return
	}

	p.addMacro("SH COMMANDS")
	for _, child := range visibleCommands(c) {
		p.addItem(pageName(child), "(1)", child.Short)
	}
}

func (p *page) addOptions(c *cobra.Command) {
	if !c.HasAvailableLocalFlags() {
		return
	}

	p.addMacro("SH OPTIONS")
	for _, o := range listOptions(c) {
		p.addItem(o.names, o.value, o.usage)
	}
}

// option describes a flag. Its value is the placeholder after the names, with a leading space, or "".
type option struct{ names, value, usage string }

func listOptions(c *cobra.Command) []option {
	var options []option
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}

		names := "--" + f.Name
		if f.Shorthand != "" && f.ShorthandDeprecated == "" {
			names = "-" + f.Shorthand + ", " + names
		}

		value, usage := pflag.UnquoteUsage(f)
		if !slices.Contains(zeroDefaults, f.DefValue) {
			// The page is for all users, not only the one who generates it.
			usage += " (default " + strings.Replace(f.DefValue, config.Dir(), "~/.shoal", 1) + ")"
		}

		options = append(options, option{names, strings.TrimRight(" "+value, " "), usage})
	})
	return options
}
