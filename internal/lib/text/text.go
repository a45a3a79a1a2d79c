// Package text words numbers, sizes and lists for messages, and breaks them into lines. It knows only nouns whose
// plural ends in an added s.
package text

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/docker/go-units"
)

// lineWidth is the number of characters that [Fill] puts on a line.
const lineWidth = 80

// Count returns a number with its noun, as in "1 task" and "2 tasks".
func Count(n int, noun string) string { return strconv.Itoa(n) + " " + Plural(n, noun) }

// Plural returns the form of a noun that goes with n.
func Plural(n int, noun string) string {
	if n == 1 {
		return noun
	}
	return noun + "s"
}

// Size returns a number of bytes as Docker's lists print it, such as "1.5MB".
func Size(bytes int64) string { return units.HumanSizeWithPrecision(float64(bytes), 3) }

// List returns "a, b and c".
func List(names []string) string {
	if n := len(names); n > 1 {
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return strings.Join(names, "")
}

// ListSome returns the first names and counts the others, as in "a, b and 3 more".
func ListSome(names []string, shown int) string {
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// Fits reports whether a line has at most 80 characters, not counting the spaces at its end.
func Fits(line string) bool { return utf8.RuneCountInString(strings.TrimRight(line, " ")) <= lineWidth }

// Fill joins pieces into lines that fit, and breaks none of them. The first line begins with indent, and the others
// with nextIndent.
func Fill(pieces []string, indent, nextIndent string) string {
	var lines []string
	line := indent
	for _, piece := range pieces {
		if !Fits(line+piece) && strings.TrimSpace(line) != "" {
			lines = append(lines, strings.TrimRight(line, " "))
			line = nextIndent
		}
		line += piece
	}

	return strings.Join(append(lines, line), "\n")
}
