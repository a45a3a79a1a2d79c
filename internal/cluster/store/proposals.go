package store

import (
	"encoding/binary"
	"fmt"
	"sync"
	"unicode/utf8"

	"github.com/fxamacker/cbor/v2"

	"shoal.dev/shoal/internal/cluster"
)

// The leader already holds the records of the entries it proposes, so it skips decoding them, which halves the cost
// of its replica. It must apply exactly what followers decode; a property test in proposals_test.go checks that.

// proposalCache holds the entries that this manager has proposed but not yet applied. They are keyed by the address
// of their encoding, since the log hands back the same slice. It is safe for concurrent use.
type proposalCache struct {
	mu      sync.Mutex
	entries map[*byte]*decodedEntry
}

func newProposalCache() *proposalCache { return &proposalCache{entries: map[*byte]*decodedEntry{}} }

func (p *proposalCache) add(data []byte, e *decodedEntry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.entries[&data[0]] = e
}

// take removes and returns the entry encoded in data, or nil if it is not cached. The store then owns its records.
func (p *proposalCache) take(data []byte) *decodedEntry {
	if len(data) == 0 {
		return nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	e := p.entries[&data[0]]
	delete(p.entries, &data[0])
	return e
}

// prepareChange returns c as a follower would decode it, and the value to encode for its record. Tasks and claims
// come by the thousand, so they are shallow-copied. Other records make a round trip through the encoding.
func (cache specCache) prepareChange(c Change, in *interner) (decoded Change, value any, err error) {
	if err := c.validate(); err != nil || c.Delete {
		return c, nil, err
	}

	switch o := c.Value.(type) {
	case *cluster.Task:
		// The time comes from a node. The encoder would write one that RFC 3339 cannot express, halting every reader.
		if _, err := o.Status.Timestamp.MarshalText(); err != nil {
			return c, nil, fmt.Errorf("the status of task %s: %w", o.ID, err)
		}

		clone := *o
		c.Value = &clone
		if c.Parts == PartState {
			in.internStrings(&clone)               // a status brings fresh strings from a node; plans reuse stored ones
			o = cluster.StateOf(o).(*cluster.Task) // the rest is not written
		}

		value, err = cache.encodable(o)
		return c, value, err
	case *cluster.Claim:
		clone := *o
		c.Value = &clone
		return c, o, nil
	}

	o := c.Value
	if c.Parts == PartState {
		o = cluster.StateOf(o)
	}

	data, err := encMode.Marshal(o)
	if err != nil {
		return c, nil, err
	}

	c.Value, err = in.decode(c.Kind, data)
	return c, cbor.RawMessage(data), err
}

// validUTF8Strings reports whether all text strings in a CBOR encoding are valid UTF-8. The decoder checks this but
// the encoder does not, and the leader must not apply an entry that followers reject.
func validUTF8Strings(data []byte) bool {
	for len(data) > 0 {
		major, n := data[0]>>5, uint64(data[0]&31)
		size := 0
		if n >= 24 { // the argument follows in 1, 2, 4 or 8 bytes
			size = 1 << (n - 24)
			if n > 27 || len(data) <= size {
				return false
			}

			var b [8]byte
			copy(b[8-size:], data[1:])
			n = binary.BigEndian.Uint64(b[:])
		}

		data = data[1+size:]
		if major != 2 && major != 3 { // only byte strings (2) and text strings (3) have a payload
			continue
		}
		if n > uint64(len(data)) || major == 3 && !utf8.Valid(data[:n]) {
			return false
		}

		data = data[n:]
	}

	return true
}
