// Package history describes what a user does with a Compose project or a Swarm stack, as text with one step on each
// line. The first steps write the project, and the later ones are commands, edits and accidents:
//
//	service web port
//	mount web ./data:/app/a
//	up
//	write web rows.db
//	restart
//
// [State] holds what the steps so far have made of the project, [Draw] makes a history from a seed, and [Shrink] takes
// steps away. Nothing here runs a command. docs/internals/twins.md lists the steps.
package history

import (
	"fmt"
	"strconv"
	"strings"
)

// Step is the words of one line, of which the first is a verb.
type Step []string

// Verb returns the step's first word.
func (s Step) Verb() string { return s[0] }

// Args returns the words after the verb.
func (s Step) Args() []string { return s[1:] }

func (s Step) String() string { return strings.Join(s, " ") }

// History is a list of steps.
type History []Step

func (h History) String() string {
	var text strings.Builder
	for _, step := range h {
		fmt.Fprintln(&text, step)
	}
	return text.String()
}

// Replay returns the state after the last step, or an error for the first step that is not possible.
func (h History) Replay() (*State, error) {
	state := NewState()
	for i, step := range h {
		if err := state.Apply(step); err != nil {
			return nil, fmt.Errorf("step %d, %q: %w", i+1, step, err)
		}
	}
	return state, nil
}

// User is the author of the marks that an edit leaves. A container's marks have its service's name.
const User = "user"

// Mark is a word that a step appends to a file: its author and the step's number, as in "web@7". A file holds nothing
// else, so it shows whose writes it has.
type Mark string

// NewMark returns the mark that an author leaves at a step.
func NewMark(author string, step int) Mark { return Mark(author + "@" + strconv.Itoa(step)) }

// IsEdit reports whether the user has written the mark.
func (m Mark) IsEdit() bool { return strings.HasPrefix(string(m), User+"@") }

// IsWork reports whether a worker has written the mark at its start, and no step has.
func (m Mark) IsWork() bool { return !strings.Contains(string(m), "@") }

// Step returns the number of the step that wrote the mark, or 0 for a worker's.
func (m Mark) Step() int {
	_, number, _ := strings.Cut(string(m), "@")
	step, _ := strconv.Atoi(number)
	return step
}
