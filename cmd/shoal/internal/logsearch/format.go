package logsearch

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"github.com/docker/cli/templates"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/logquery"
)

// formatter returns the output for a line, without a newline.
type formatter func(*logquery.Line) (string, error)

// newFormatter returns the formatter for a value of --format.
func newFormatter(format string) (formatter, error) {
	switch format {
	case "":
		return formatText, nil
	case "json":
		format = "{{json .}}"
	}

	tmpl, err := templates.Parse(format)
	if err != nil {
		return nil, fmt.Errorf("template parsing error: %w", err)
	}

	return func(l *logquery.Line) (string, error) {
		var out strings.Builder
		err := tmpl.Execute(&out, l)
		return out.String(), err
	}, nil
}

func formatText(l *logquery.Line) (string, error) {
	task := l.Service
	isSide := l.Slot == string(cluster.SideRun) || strings.HasPrefix(l.Slot, string(cluster.SidePreStart))
	if _, err := strconv.Atoi(l.Slot); err == nil || isSide || l.IsAccess() { // otherwise it is the node
		task += "." + l.Slot
	}

	at := l.Time.Local().Format("2006-01-02 15:04:05.000")
	return printable(fmt.Sprintf("%s  %s@%s  %s", at, task, l.Node, l.Text)), nil
}

// printable drops colors and escapes other control characters, with which a task could pose as another or command the
// terminal.
func printable(s string) string {
	var out strings.Builder
	for _, r := range string(logquery.StripColors([]byte(s))) {
		if unicode.IsControl(r) && r != '\t' {
			fmt.Fprintf(&out, `\x%02x`, r)
		} else {
			out.WriteRune(r)
		}
	}

	return out.String()
}
