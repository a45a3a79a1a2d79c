// Command generate writes the parts of docs/reference that come from the code: the tables of labels.md and api.md,
// compose.schema.json and openapi.json. It keeps the text around the tables. Run it with `go generate ./docs`.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
)

// outputs lists the generated files, by their paths below docs.
var outputs = []struct {
	file     string
	generate func() ([]byte, error)
}{
	{labelsPage, generateLabelsPage},
	{"reference/compose.schema.json", generateComposeSchema},
	{apiPage, generateAPIPage},
	{"reference/openapi.json", generateOpenAPI},
}

func main() {
	log.SetFlags(0)
	for _, output := range outputs {
		content, err := output.generate()
		if err != nil {
			log.Fatalf("%s: %v", output.file, err)
		}
		if err := os.WriteFile(output.file, content, 0o644); err != nil {
			log.Fatal(err)
		}
	}
}

func encodeJSON(v any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	err := encoder.Encode(v)
	return text.Bytes(), err
}

// table holds the rows of a Markdown table. The first row has the headings.
type table [][]string

// format returns the table as Markdown, without the columns that are empty in all rows.
func (t table) format() string {
	lines := make([]string, len(t))
	rule := ""
	for column := range t[0] {
		if !slices.ContainsFunc(t[1:], func(row []string) bool { return row[column] != "" }) {
			continue
		}

		rule += "|---"
		for i, row := range t {
			lines[i] += "| " + strings.ReplaceAll(row[column], "|", `\|`) + " "
		}
	}
	return strings.Join(slices.Insert(lines, 1, rule), "|\n") + "|\n"
}

// replaceTables returns the text of a page in which each table replaces the first table below its heading.
func replaceTables(page string, byHeading map[string]table) ([]byte, error) {
	text, err := os.ReadFile(page)
	if err != nil {
		return nil, err
	}

	var out bytes.Buffer
	pending := maps.Clone(byHeading)
	heading, inOldTable := "", false
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			heading = strings.Trim(line, "# \n")
		}

		if !strings.HasPrefix(line, "|") {
			inOldTable = false
		} else if rows, ok := pending[heading]; ok {
			out.WriteString(rows.format())
			delete(pending, heading)
			inOldTable = true
		}

		if !inOldTable {
			out.WriteString(line)
		}
	}

	if len(pending) > 0 {
		return nil, fmt.Errorf("add the headings %q, each followed by a line with only \"|\"",
			slices.Sorted(maps.Keys(pending)))
	}
	return out.Bytes(), nil
}

func formatCode(text string) string { return "`" + text + "`" }
