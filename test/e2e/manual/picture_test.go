package manual_test

import (
	"fmt"
	"html"
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestPicture records the README's picture. Its log has the time of each command.
func TestPicture(t *testing.T) {
	path := os.Getenv("SHOAL_PICTURE")
	if path == "" {
		t.Skip("make picture runs this")
	}

	const up = "shoal up root@198.18.0.1 root@198.18.0.2 root@198.18.0.3"
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 3, Off: true}).BootBare(3)

	var session []string
	for _, command := range []string{
		up,
		"shoal service create -q --name web --replicas 3 --publish 8080:80 hello:1",
		"shoal service ls",
		"curl -s 198.18.0.2:8080 | head -3",
	} {
		// they concern the machine that runs the lab
		output := lt.Run(command + " 2>warnings || { cat warnings; false; }")
		session = append(session, "$ "+command+"\n"+output)
	}

	lt.Run(up, "already a manager")
	if err := os.WriteFile(path, drawTerminal(strings.Split(strings.Join(session, "\n\n"), "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
}

// drawTerminal returns an SVG image of lines in a terminal, with the commands highlighted.
func drawTerminal(lines []string) []byte {
	const margin, cellWidth, cellHeight = 20, 9, 21

	var text strings.Builder
	columns := 80
	for i, line := range lines {
		color := "#d0d7de"
		if strings.HasPrefix(line, "$ ") {
			color = "#7ee7c7"
		}

		columns = max(columns, utf8.RuneCountInString(line))
		fmt.Fprintf(&text, `<text x="%d" y="%d" fill="%s" xml:space="preserve">%s</text>`+"\n",
			margin, margin+i*cellHeight+15, color, html.EscapeString(line))
	}

	return fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d"
 font-family="Menlo, Consolas, DejaVu Sans Mono, monospace" font-size="15">
<rect width="100%%" height="100%%" rx="8" fill="#0d1b2a"/>
%[3]s</svg>
`, 2*margin+columns*cellWidth, 2*margin+len(lines)*cellHeight, text.String())
}
