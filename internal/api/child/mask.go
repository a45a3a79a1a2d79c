package child

import (
	"bytes"
	"io"
	"strings"
	"sync"

	"shoal.dev/shoal/internal/cluster/mask"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	maskText = "***"
	// minMasked is below [mask.MinLength], since the values include the credentials of a Git host.
	minMasked = 4
	// maxMaskedLine is in bytes. A longer line is dropped as a whole, since a cut could leave half of a value.
	maxMaskedLine = 256 << 10
)

// growingMask hides values in what a child prints and reports. It is safe for concurrent use.
type growingMask struct {
	listValues func() []string

	mu      sync.Mutex
	hidden  map[string]bool
	current mask.Mask
}

func newMask(listValues func() []string) *growingMask {
	m := &growingMask{listValues: listValues, hidden: map[string]bool{}}
	m.refresh()
	return m
}

// refresh adds the current values. The earlier ones stay hidden, because the child may have read them.
func (m *growingMask) refresh() {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, value := range m.listValues() {
		m.hidden[value] = true
	}

	var values []mask.Value
	for value := range m.hidden {
		values = append(values, mask.Value{Text: value, Replacement: maskText})
	}
	m.current = mask.New(minMasked, values, nil)
}

func (m *growingMask) hide(text string) string {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.current.Hide(text)
}

func (m *growingMask) hideInReport(r shoalapi.ChildReport) shoalapi.ChildReport {
	m.refresh()
	r.Error = m.hide(r.Error)
	for i, warning := range r.Warnings {
		r.Warnings[i] = m.hide(warning)
	}
	for i, f := range r.Findings {
		r.Findings[i].Text = m.hide(f.Text)
	}
	return r
}

// maskedWriter passes one stream on by whole lines, so that a value which arrives in two writes is hidden too.
type maskedWriter struct {
	mask *growingMask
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
