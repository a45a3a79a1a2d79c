package httpapi

import (
	"bytes"
	"encoding/json"
	"iter"
	"sync"

	"github.com/moby/moby/api/types/container"
)

// spareEncodings is how many containers' encodings are kept beyond twice those of the last list.
const spareEncodings = 100

// encodings keeps containers as they were last encoded for a list. Of a thousand few change between two lists, and encoding
// them takes most of what a list costs. The zero value is ready; it is safe for concurrent use.
type encodings struct {
	mu   sync.Mutex
	byID map[string]encoding
}

// encoding is the text of a summary. An engine makes new network settings for a container that has changed, so that they tell
// whether the summary is still that one; the rest is what changes by itself.
type encoding struct {
	of                 *container.NetworkSettingsSummary
	status             string
	sizeRw, sizeRootFs int64
	text               []byte
}

// each are the elements of a list, encoded.
func (e *encodings) each(list []container.Summary) iter.Seq[any] {
	e.mu.Lock()
	if len(e.byID) > 2*len(list)+spareEncodings || e.byID == nil { // most are of containers that are gone
		e.byID = make(map[string]encoding, len(list))
	}
	e.mu.Unlock()

	return func(yield func(any) bool) {
		for i := range list {
			if !yield(e.encode(&list[i])) {
				return
			}
		}
	}
}

// encode is the element, or the summary itself where it cannot be kept or encoded: whoever encodes that has the error.
func (e *encodings) encode(s *container.Summary) any {
	if s.NetworkSettings == nil {
		return s
	}

	now := encoding{
		of:         s.NetworkSettings,
		status:     s.Status,
		sizeRw:     s.SizeRw,
		sizeRootFs: s.SizeRootFs,
	}
	e.mu.Lock()
	had := e.byID[s.ID]
	e.mu.Unlock()
	if had.of == now.of && had.status == now.status && had.sizeRw == now.sizeRw && had.sizeRootFs == now.sizeRootFs {
		return encodedJSON(had.text)
	}

	var b bytes.Buffer
	w := json.NewEncoder(&b)
	w.SetEscapeHTML(false)
	if w.Encode(s) != nil {
		return s
	}

	now.text = bytes.TrimSpace(b.Bytes())
	e.mu.Lock()
	e.byID[s.ID] = now
	e.mu.Unlock()
	return encodedJSON(now.text)
}

// encodedJSON is a value that is encoded already; a [json.RawMessage] would be read again.
type encodedJSON []byte
