package text

import (
	"strings"
	"unicode"
)

// Printable returns text as one line that cannot steer a terminal: all that is not printable becomes a space.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}
