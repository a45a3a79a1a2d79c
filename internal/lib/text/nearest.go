package text

import (
	"slices"

	"github.com/agext/levenshtein"
)

// Nearest returns the first of the candidates that the fewest edits of single characters make of word, or "" if there
// are none.
func Nearest(word string, candidates []string) string {
	const longest = 64 // bounds the work; the rest of a longer word is no typing slip
	word = word[:min(len(word), longest)]
	if slices.Contains(candidates, word) {
		return word
	}

	best, fewest := "", 0
	for i, c := range candidates {
		if n := levenshtein.Distance(word, c, nil); i == 0 || n < fewest {
			best, fewest = c, n
		}
	}

	return best
}

// IsNear reports whether a word is the other, but for at most two slips.
func IsNear(word, other string) bool {
	return len(word) <= len(other)+2 && levenshtein.Distance(word, other, nil) <= 2
}
