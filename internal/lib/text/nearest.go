package text

// Nearest returns the first of the candidates that the fewest edits of single bytes make of word, or "" if there are
// none.
func Nearest(word string, candidates []string) string {
	const longest = 64 // bounds the work; the rest of a longer word is no typing slip
	word = word[:min(len(word), longest)]

	best, fewest := "", 0
	for i, c := range candidates {
		if n := countEdits(word, c); i == 0 || n < fewest {
			best, fewest = c, n
		}
	}

	return best
}

// countEdits returns the Levenshtein distance of a and b.
func countEdits(a, b string) int {
	row := make([]int, len(b)+1) // from the part of a read so far to each prefix of b
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replaced := diagonal
			if a[i] != b[j] {
				replaced++
			}

			diagonal = row[j+1]
			row[j+1] = min(replaced, row[j]+1, row[j+1]+1)
		}
	}

	return row[len(b)]
}

// IsNear reports whether a word is the other, but for at most two slips.
func IsNear(word, other string) bool {
	return len(word) <= len(other)+2 && countEdits(word, other) <= 2
}
