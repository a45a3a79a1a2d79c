package follow

import (
	"bytes"
	"strings"
	"sync"
	"unicode/utf8"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// maxLog is how much is kept of the end of an attempt's log, in bytes.
	maxLog = 2 << 20
	// maxOutput is how much of that a stack's description has, and stays in memory after the attempt.
	maxOutput = 16 << 10
)

// output keeps the end of what is written to it. It is safe for concurrent use.
type output struct {
	run   string
	limit int

	mu      sync.Mutex
	text    []byte
	skipped int
}

func newOutput(limit int) *output { return &output{run: cluster.NewID(), limit: limit} }

// Write implements [io.Writer].
func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.text = append(o.text, p...)
	if len(o.text) > o.limit+o.limit/4 { // the slack saves a copy at each write
		o.keepLast(o.limit)
	}
	return len(p), nil
}

func (o *output) keepLast(size int) {
	excess := max(len(o.text)-size, 0)
	o.text = bytes.Clone(o.text[excess:])
	o.skipped += excess
}

// shrink frees all but the last maxOutput bytes.
func (o *output) shrink() {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.keepLast(maxOutput)
}

// read returns the text from an offset to the end of the last whole line, or the last size bytes of that. Each byte
// that is no UTF-8 becomes a "?", so that offsets hold in JSON.
func (o *output) read(offset, size int) shoalapi.FollowOutput {
	o.mu.Lock()
	defer o.mu.Unlock()

	end := bytes.LastIndexByte(o.text, '\n') + 1
	start := min(max(offset-o.skipped, end-size, 0), end)
	text := bytes.Clone(o.text[start:end])
	for i := 0; i < len(text); {
		r, size := utf8.DecodeRune(text[i:])
		if r == utf8.RuneError && size == 1 {
			text[i] = '?'
		}
		i += size
	}
	return shoalapi.FollowOutput{Run: o.run, Skipped: o.skipped + start, Text: string(text)}
}

// tail returns the last whole lines that fit into a number of bytes.
func (o *output) tail(limit int) string {
	text := o.read(0, maxOutput).Text
	if len(text) > limit {
		_, text, _ = strings.Cut(text[len(text)-limit-1:], "\n")
	}
	return text
}
