package httpapi

import (
	"bytes"
	"encoding/json"
	"iter"
	"sync"

	"github.com/moby/moby/api/types/container"
)

// summaryCacheSlack is how many entries the cache may hold beyond twice the length of the list being served.
const spareEncodings = 100

// summaryCache caches the JSON encoding of container summaries. Encoding dominates the cost of a list, and few
// containers change between two requests. The zero value is ready, and it is safe for concurrent use.
type encodings struct {
	mu   sync.Mutex
	byID map[string]encoding
}

// cachedSummary is an encoded summary with the fields that validate it. The engine allocates new NetworkSettings
// whenever a container changes, so that pointer acts as a version. Status and sizes change independently of it.
type encoding struct {
	of                 *container.NetworkSettingsSummary
	status             string
	sizeRw, sizeRootFs int64
	text               []byte
}

// encodeAll yields the encoded elements of list.
func (e *encodings) each(list []container.Summary) iter.Seq[any] {
	e.mu.Lock()
	if len(e.byID) > 2*len(list)+spareEncodings || e.byID == nil { // most entries are for removed containers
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

// encode returns s as [encodedJSON]. If s cannot be cached or encoded, it returns s itself, and the caller's encoder
// reports any error.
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

// encodedJSON is JSON that is written as is. A [json.RawMessage] would be parsed again.
type encodedJSON []byte
