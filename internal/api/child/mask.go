package child

import (
	"bytes"
	"cmp"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	maskText = "***"
	// minMasked is the length of the shortest hidden value. Hiding every "1" or "on" would make a log unreadable.
	minMasked = 4
	// minMaskedWord is the same for one word of a longer value, which a wrapped message puts on another line.
	minMaskedWord = 8
	// maxMaskedLine is in bytes. A longer line is dropped as a whole, since a cut could leave half of a value.
	maxMaskedLine = 256 << 10
)

// mask hides values in what a child prints and reports. It is safe for concurrent use.
type mask struct {
	listValues func() []string

	mu       sync.Mutex
	hidden   []string
	replacer *strings.Replacer
}

func newMask(listValues func() []string) *mask {
	m := &mask{listValues: listValues}
	m.refresh()
	return m
}

// refresh adds the current values. The earlier ones stay hidden, because the child may have read them.
func (m *mask) refresh() {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, value := range m.listValues() {
		m.hidden = append(m.hidden, listPrintedForms(value)...)
	}

	// The replacer takes the first match, so a value must come before those that it begins with.
	slices.SortFunc(m.hidden, func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(a, b)) })
	m.hidden = slices.Compact(m.hidden)

	var pairs []string
	for _, text := range m.hidden {
		pairs = append(pairs, text, maskText)
	}
	m.replacer = strings.NewReplacer(pairs...)
}

// listPrintedForms returns each line of a value as it is, as an error quotes it, and as a URL has it.
func listPrintedForms(value string) (forms []string) {
	for line := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == '\n' || r == '\r' }) {
		line = strings.TrimSpace(line)
		if len(line) < minMasked {
			continue
		}

		quoted := strconv.Quote(line)
		forms = append(forms, line, quoted[1:len(quoted)-1], url.QueryEscape(line))
		for word := range strings.FieldsSeq(line) {
			if len(word) >= minMaskedWord {
				forms = append(forms, word)
			}
		}
	}
	return forms
}

func (m *mask) hide(text string) string {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.replacer.Replace(text)
}

func (m *mask) hideInReport(r shoalapi.ChildReport) shoalapi.ChildReport {
	m.refresh()
	r.Error = m.hide(r.Error)
	for i, warning := range r.Warnings {
		r.Warnings[i] = m.hide(warning)
	}
	return r
}

// maskedWriter passes one stream on by whole lines, so that a value which arrives in two writes is hidden too.
type maskedWriter struct {
	mask *mask
	w    io.Writer
	line []byte
}

// Write implements [io.Writer].
func (m *maskedWriter) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		if len(m.line) <= maxMaskedLine {
			m.line = append(m.line, part...)
		}
		if bytes.HasSuffix(part, []byte("\n")) {
			m.flush()
		}
	}
	return len(p), nil
}

// flush ends the current line, if there is one.
func (m *maskedWriter) flush() {
	if len(m.line) == 0 {
		return
	}

	text := "(a very long line is left out)"
	if len(m.line) <= maxMaskedLine {
		text = m.mask.hide(strings.TrimSuffix(string(m.line), "\n"))
	}

	_, _ = io.WriteString(m.w, text+"\n") // it is in memory
	m.line = m.line[:0]
}
