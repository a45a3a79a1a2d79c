package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/compat/twin/history"
)

// Case is a history with what it does under Docker. As text, each step is followed by the facts that it has changed,
// and by the signatures of the faults that Shoal is known to show there:
//
//	# The comment names the cause of those faults.
//	service web
//	up
//	    web running = 1
//	    web starts = 1
//	crash web
//	    web running =
//	    => started: a service after crash
type Case struct {
	Comment string
	History history.History
	// Docker has the facts after each step.
	Docker []Facts
	// Faults has only their steps and signatures.
	Faults []Difference
	// EndsAt is the number of the last step that Shoal takes, if the sides diverge before the end. Otherwise it is 0.
	EndsAt int
}

const (
	indent      = "    "
	faultPrefix = "=> "
	endLine     = "The sides have diverged, so the comparison ends here."
)

// ParseCase reads a case. A bare history is a case too, in which Docker shows nothing.
func ParseCase(text string) (Case, error) {
	var c Case
	for i, line := range strings.Split(text, "\n") {
		if err := c.addLine(line); err != nil {
			return Case{}, fmt.Errorf("line %d: %w", i+1, err)
		}
	}

	_, err := c.History.Replay()
	return c, err
}

func (c *Case) addLine(line string) error {
	words := strings.Fields(line)
	text := strings.Join(words, " ")
	switch {
	case text == "":
	case strings.HasPrefix(text, "#"):
		c.Comment += text + "\n"
	case !strings.HasPrefix(line, " ") && !strings.HasPrefix(line, "\t"):
		c.History = append(c.History, words)
		c.Docker = append(c.Docker, c.factsBefore(len(c.Docker)))
	case len(c.History) == 0:
		return fmt.Errorf("%q is indented, and follows no step", text)
	case text == endLine:
		c.EndsAt = len(c.History)
	case strings.HasPrefix(text, faultPrefix):
		c.Faults = append(c.Faults, Difference{Step: len(c.History), Signature: strings.TrimPrefix(text, faultPrefix)})
	default:
		return c.addFact(words)
	}
	return nil
}

func (c *Case) addFact(words []string) error {
	equals := slices.Index(words, "=")
	if equals < 1 {
		return fmt.Errorf("%q is neither FACT = VALUE nor %sSIGNATURE", strings.Join(words, " "), faultPrefix)
	}

	facts, fact := c.Docker[len(c.Docker)-1], NewFact(words[:equals]...)
	facts[fact] = strings.Join(words[equals+1:], " ")
	if facts[fact] == "" {
		delete(facts, fact)
	}
	return nil
}

// factsBefore returns the facts that the step with an index finds.
func (c *Case) factsBefore(index int) Facts {
	if index == 0 {
		return Facts{}
	}
	return c.Docker[index-1].Lasting()
}

func (c Case) String() string {
	var text strings.Builder
	text.WriteString(c.Comment)
	for i, step := range c.History {
		fmt.Fprintln(&text, step)

		before, after := c.factsBefore(i), c.Docker[i]
		either := maps.Clone(before)
		maps.Copy(either, after)
		for _, fact := range slices.Sorted(maps.Keys(either)) {
			if before[fact] != after[fact] {
				fmt.Fprintln(&text, indent+strings.TrimSpace(string(fact)+" = "+after[fact]))
			}
		}

		for _, d := range c.Faults {
			if d.Step == i+1 {
				fmt.Fprintln(&text, indent+faultPrefix+d.Signature)
			}
		}
		if c.EndsAt == i+1 {
			fmt.Fprintln(&text, indent+endLine)
		}
	}
	return text.String()
}
