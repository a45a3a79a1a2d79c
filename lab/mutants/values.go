package mutants

import (
	"regexp"
	"strconv"
	"strings"
)

var (
	// wordPattern matches a number, a version, an address, a name or a path.
	wordPattern   = regexp.MustCompile(`\w[\w./-]*`)
	lastNumber    = regexp.MustCompile(`^((?:\d+\.)*)(\d+)(.*)$`)
	wildcardBind  = regexp.MustCompile(`(^|[" =])(?:0\.0\.0\.0)?(:\d+)`)
	currentFolder = regexp.MustCompile(`(^| )\.$`)
)

// edit is one change of a value.
type edit struct {
	change string
	value  string
	clues  []string
}

// editValue returns the changes of a value as a whole, and of each of its words.
func editValue(value string) []edit {
	edits := []edit{{change: "empty"}}
	if _, err := strconv.Atoi(value); err == nil {
		edits = append(edits, edit{change: "alter to 0", value: "0"})
	}
	if wildcardBind.MatchString(value) {
		bound := wildcardBind.ReplaceAllString(value, "${1}127.0.0.1$2")
		edits = append(edits, edit{"alter to loopback", bound, []string{"127.0.0.1"}})
	}
	if currentFolder.MatchString(value) {
		edits = append(edits, edit{"alter the folder", value + "/other/", []string{"other"}})
	}

	for _, at := range wordPattern.FindAllStringIndex(value, -1) {
		word := value[at[0]:at[1]]
		replace := func(verb, with string) {
			edits = append(edits, edit{verb + " " + word, value[:at[0]] + with + value[at[1]:], []string{word, with}})
		}

		replace("misspell", misspell(word))
		if parts := lastNumber.FindStringSubmatch(word); parts != nil {
			n, _ := strconv.Atoi(parts[2]) // out of range, it still gives another number
			replace("alter", parts[1]+strconv.Itoa(n+1)+parts[3])
		}
	}

	return edits
}

// misspell adds a letter to a word. It does so before the first dot, so that a host name stays in its domain.
func misspell(word string) string {
	if name, rest, hasDot := strings.Cut(word, "."); hasDot {
		return name + "x." + rest
	}
	return word + "x"
}
