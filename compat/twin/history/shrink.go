package history

import (
	"slices"
	"strings"
)

// Shrink returns a history from which no single step or option can be taken away, and for which fails is still true.
// A call of fails takes many seconds, so Shrink tries large cuts first, and asks only about possible histories.
func Shrink(h History, fails func(History) bool) History {
	passed := map[string]bool{}
	try := func(smaller History) bool {
		text := smaller.String()
		if _, err := smaller.Replay(); err != nil || passed[text] || text == h.String() {
			return false
		}
		if !fails(smaller) {
			passed[text] = true
			return false
		}

		h = smaller
		return true
	}

	for _, step := range h {
		if step.Verb() == "service" {
			try(h.withoutService(step[1]))
		}
	}
	try(h.withoutOptions(func(int, string) bool { return true }))

	for size := 4; size > 1; size /= 2 {
		for end := len(h) - 1; end >= size; end -= size {
			try(h.withoutSteps(end-size, end))
		}
	}

	// One cut can make another possible: a commit can go only after the clone that needs it.
	for isShrinking := true; isShrinking; {
		isShrinking = false
		for i := len(h) - 1; i >= 0; i-- {
			isShrinking = try(h.withoutSteps(i, i+1)) || isShrinking
		}

		for i, step := range h {
			for _, word := range step {
				cut := h.withoutOptions(func(at int, option string) bool { return at == i && option == word })
				isShrinking = try(cut) || isShrinking
			}
		}
	}
	return h
}

func (h History) withoutSteps(from, to int) History { return slices.Concat(h[:from], h[to:]) }

// withoutService returns the history without the steps that name a service, and without the need for it.
func (h History) withoutService(name string) History {
	rest := slices.DeleteFunc(slices.Clone(h), func(step Step) bool { return len(step) > 1 && step[1] == name })
	return rest.withoutOptions(func(_ int, option string) bool { return option == "needs="+name })
}

// withoutOptions returns the history without those options of its service steps for which drops is true.
func (h History) withoutOptions(drops func(step int, option string) bool) History {
	rest := slices.Clone(h)
	for i, step := range h {
		if step.Verb() != "service" {
			continue
		}

		// A job without its option would be a server, which is no simpler.
		options := slices.DeleteFunc(slices.Clone(step[2:]), func(option string) bool {
			return !strings.HasPrefix(option, "job") && drops(i, option)
		})
		rest[i] = slices.Concat(step[:2], options)
	}
	return rest
}
