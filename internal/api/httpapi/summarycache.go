package httpapi

import (
	"bytes"
	"encoding/json"
	"iter"
	"sync"

	"github.com/moby/moby/api/types/container"
)

// summaryCacheSlack is how many entries the cache may hold beyond twice the length of the list being served.
const summaryCacheSlack = 100

// summaryCache caches the JSON encoding of container summaries. Encoding dominates the cost of a list, and few
// containers change between two requests. The zero value is ready, and it is safe for concurrent use.
type summaryCache struct {
	mu   sync.Mutex
	byID map[string]cachedSummary
}

// cachedSummary is an encoded summary with the fields that validate it. The engine allocates new NetworkSettings
// whenever a container changes, so that pointer acts as a version. Status and sizes change independently of it.
type cachedSummary struct {
	settings   *container.NetworkSettingsSummary
	status     string
	sizeRw     int64
	sizeRootFs int64
	text       []byte
}

// encodeAll yields the encoded elements of list.
func (c *summaryCache) encodeAll(list []container.Summary) iter.Seq[any] {
	c.mu.Lock()
	if len(c.byID) > 2*len(list)+summaryCacheSlack || c.byID == nil { // most entries are for removed containers
		c.byID = make(map[string]cachedSummary, len(list))
	}
	c.mu.Unlock()

	return func(yield func(any) bool) {
		for i := range list {
			if !yield(c.encode(&list[i])) {
				return
			}
		}
	}
}

// encode returns s as [encodedJSON]. If s cannot be cached or encoded, it returns s itself, and the caller's encoder
// reports any error.
func (c *summaryCache) encode(s *container.Summary) any {
	if s.NetworkSettings == nil {
		return s
	}

	entry := cachedSummary{
		settings:   s.NetworkSettings,
		status:     s.Status,
		sizeRw:     s.SizeRw,
		sizeRootFs: s.SizeRootFs,
	}

	c.mu.Lock()
	cached := c.byID[s.ID]
	c.mu.Unlock()

	if cached.settings == entry.settings && cached.status == entry.status &&
		cached.sizeRw == entry.sizeRw && cached.sizeRootFs == entry.sizeRootFs {
		return encodedJSON(cached.text)
	}

	var b bytes.Buffer
	w := json.NewEncoder(&b)
	w.SetEscapeHTML(false)
	if w.Encode(s) != nil {
		return s
	}

	entry.text = bytes.TrimSpace(b.Bytes())
	c.mu.Lock()
	c.byID[s.ID] = entry
	c.mu.Unlock()
	return encodedJSON(entry.text)
}

// encodedJSON is JSON that is written as is. A [json.RawMessage] would be parsed again.
type encodedJSON []byte
