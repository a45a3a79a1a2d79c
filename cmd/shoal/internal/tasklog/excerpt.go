package tasklog

import (
	"regexp"
	"slices"
	"strings"
)

const (
	// TailLines is how many of a log's last lines are shown if they hold the error.
	TailLines = 5
	// shortTailLines is how many are shown after errors that stand further up.
	shortTailLines = 2
	// maxErrors is how many different errors are shown. One failure often has several, as Java's "Caused by".
	maxErrors = 4
	// maxLineLength is the number of bytes after which a line is cut.
	maxLineLength = 500

	omission = "…"
)

var (
	// exceptionLine matches the line with which a runtime states an uncaught error.
	exceptionLine = regexp.MustCompile(strings.Join([]string{
		`(^|[\s'"])[\w.$\\]*(Error|Exception|ImproperlyConfigured)( \[\w+\])?(: |\s*$)`, // Python, Node, Java, PHP
		`\([A-Z][\w:]*(Error|Exception|Errno::\w+)\w*\)\s*$`,                            // Ruby
		`(Fatal|Parse) error: `,  // PHP
		`^(panic|fatal error): `, // Go
	}, "|"))
	// errorLine matches a log entry of a high severity.
	errorLine = regexp.MustCompile(`(?i)\b(error|fatal|panic|emerg|crit|critical|severe)\b`)
	// frameLine matches a line of a stack trace, or of the source code in it, which may name errors too.
	frameLine = regexp.MustCompile(`^(\s+(at |from |File "|raise |except |throw )|#\d+ )`)

	digits = regexp.MustCompile(`\d+`)
)

// chooseLines returns the lines of a log that are worth showing: the last ones, and the errors above them. A program
// prints its stack trace or its farewell after the error, so the last lines alone often say nothing.
func chooseLines(lines []string) (chosen []string) {
	errors := findErrors(lines, exceptionLine)
	if len(errors) == 0 {
		errors = findErrors(lines, errorLine)
	}

	tailStart := max(0, len(lines)-TailLines)
	isShown := map[int]bool{}
	if len(errors) > 0 && errors[0] < tailStart {
		tailStart = len(lines) - shortTailLines
		for _, i := range errors {
			isShown[i] = true
			if place := findPlace(lines, i); place >= 0 {
				isShown[place] = true
			}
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

// findErrors returns the ascending indexes of the last lines that match a pattern. A program that tries again repeats
// its error with another time or PID, so of such lines only the last counts.
func findErrors(lines []string, pattern *regexp.Regexp) (indexes []int) {
	isSeen := map[string]bool{}
	for i, line := range slices.Backward(lines) {
		line = line[:min(len(line), maxLineLength)]
		if !pattern.MatchString(line) || frameLine.MatchString(line) {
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

// findPlace returns the index of the innermost frame of the error at index i, or -1. Python prints that frame a few
// lines above the error, and the others right below it.
func findPlace(lines []string, i int) int {
	const pythonFrameLines = 3 // the place, its source and a line of carets

	for j := i - 1; j >= max(0, i-pythonFrameLines); j-- {
		if strings.HasPrefix(lines[j], `  File "`) {
			return j
		}
	}
	if i+1 < len(lines) && frameLine.MatchString(lines[i+1]) {
		return i + 1
	}
	return -1
}
