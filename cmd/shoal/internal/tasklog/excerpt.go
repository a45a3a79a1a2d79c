package tasklog

import (
	"regexp"
	"slices"
	"strings"
)

const (
	// tailLines is how many of a log's last lines are shown if they hold the error.
	tailLines = 5
	// shortTailLines is how many are shown after errors that stand further up.
	shortTailLines = 2
	// maxErrors is how many different errors are shown. One failure often has several, as Java's "Caused by".
	maxErrors = 4
	// maxLineLength is the number of bytes after which a line is cut.
	maxLineLength = 500

	omission = "…"
)

var (
	// errorLine matches a line that reports an error. It skips indented lines, which belong to a stack trace.
	errorLine = regexp.MustCompile(`(?i)^(\S.*)?(error|exception|fatal|panic|emerg|crit|critical|severe)\b`)

	digits = regexp.MustCompile(`\d+`)
)

// chooseLines returns the lines of a log that are worth showing: the last ones, and the errors above them. A program
// prints its stack trace or its farewell after the error, so the last lines alone often say nothing.
func chooseLines(lines []string) (chosen []string) {
	errors := findErrors(lines)

	tailStart := max(0, len(lines)-tailLines)
	isShown := map[int]bool{}
	if len(errors) > 0 && errors[0] < tailStart {
		tailStart = len(lines) - shortTailLines
		for _, i := range errors {
			isShown[i] = true
		}
	}

	previous := -1
	for i, line := range lines {
		if !isShown[i] && i < tailStart {
			continue
		}
		if previous >= 0 && i > previous+1 {
			chosen = append(chosen, omission)
		}

		if len(line) > maxLineLength {
			line = strings.ToValidUTF8(line[:maxLineLength], "") + omission
		}
		chosen, previous = append(chosen, line), i
	}
	return chosen
}

// findErrors returns the ascending indexes of the last lines that report errors. A program that tries again repeats
// its error with another time or PID, so of such lines only the last counts.
func findErrors(lines []string) (indexes []int) {
	isSeen := map[string]bool{}
	for i, line := range slices.Backward(lines) {
		line = line[:min(len(line), maxLineLength)]
		if !errorLine.MatchString(line) {
			continue
		}

		if key := digits.ReplaceAllString(line, ""); !isSeen[key] && len(indexes) < maxErrors {
			isSeen[key] = true
			indexes = append(indexes, i)
		}
	}

	slices.Reverse(indexes)
	return indexes
}
