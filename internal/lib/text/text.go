// Package text words numbers of things for messages. It knows only nouns whose plural ends in an added s.
package text

import "strconv"

// Count returns a number with its noun, as in "1 task" and "2 tasks".
func Count(n int, noun string) string { return strconv.Itoa(n) + " " + Plural(n, noun) }

// Plural returns the form of a noun that goes with n.
func Plural(n int, noun string) string {
	if n == 1 {
		return noun
	}
	return noun + "s"
}
