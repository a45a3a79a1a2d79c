// Package mutants generates the mistakes that a person might make in a project. Each mutant misspells, deletes or
// alters one key or value of a Compose file or an env file, or one CMD, USER or COPY instruction of a Dockerfile.
//
// The package knows the syntax of these files and nothing of their meaning, so it also makes the mistakes that nobody
// has thought of. TestMutations deploys them.
package mutants

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
)

// Mutant is a project with one change.
type Mutant struct {
	// Name gives the place and the change, as in "services.db.image: misspell postgres". It is unique in its project.
	Name string
	// File is the name of the changed file, and Text its new content.
	File, Text string
	// IsMissing means that the whole file is deleted.
	IsMissing bool
	// Clues are the words that the change involves. A message that contains one points to the mistake.
	Clues []string
}

// Generate returns the mutants of a project's files, which are keyed by name, always in the same order. No two have
// the same content. Files of other kinds have no mutants.
func Generate(files map[string]string) ([]Mutant, error) {
	var all []Mutant
	for _, name := range slices.Sorted(maps.Keys(files)) {
		c := collector{file: name, texts: map[string]bool{files[name]: true}, names: map[string]int{}}
		switch {
		case path.Ext(name) == ".yaml":
			if err := c.mutateYAML(files[name]); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		case path.Ext(name) == ".env":
			c.mutateLines(files[name], variableLine)
			c.mutants = append(c.mutants, Mutant{
				Name:      name + ": delete",
				File:      name,
				IsMissing: true,
				Clues:     append(wordPattern.FindAllString(files[name], -1), name),
			})
		case path.Base(name) == "Dockerfile":
			c.mutateLines(files[name], instructionLine)
		}

		all = append(all, c.mutants...)
	}

	return all, nil
}

// collector gathers the mutants of one file.
type collector struct {
	file    string
	mutants []Mutant
	texts   map[string]bool // the contents so far
	names   map[string]int  // how often each name was wanted
}

func (c *collector) add(place, change, text string, clues ...string) {
	if c.texts[text] {
		return
	}
	c.texts[text] = true

	name := place + ": " + change
	c.names[name]++
	if n := c.names[name]; n > 1 {
		name += " #" + strconv.Itoa(n)
	}

	c.mutants = append(c.mutants, Mutant{
		Name:  name,
		File:  c.file,
		Text:  text,
		Clues: clues,
	})
}

// These match a key, a separator and a value.
var (
	variableLine    = regexp.MustCompile(`(?m)^(\w+)(=)(.*)$`)
	instructionLine = regexp.MustCompile(`(?m)^(CMD|USER|COPY)( +)(.*)$`)
)

func (c *collector) mutateLines(text string, line *regexp.Regexp) {
	for _, at := range line.FindAllStringSubmatchIndex(text, -1) {
		before, after := text[:at[0]], text[at[1]:]
		key, separator, value := text[at[2]:at[3]], text[at[4]:at[5]], text[at[6]:at[7]]
		place := c.file + " " + key

		c.add(place, "delete", before+after, key)
		c.add(place, "misspell the key", before+misspell(key)+separator+value+after, key, misspell(key))
		for _, e := range editValue(value) {
			c.add(place, e.change, before+key+separator+e.value+after, append(e.clues, key)...)
		}
	}
}
