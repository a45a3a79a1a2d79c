package store

import (
	"encoding/binary"
	"sync"
	"unicode/utf8"

	"github.com/fxamacker/cbor/v2"

	"shoal.dev/shoal/internal/cluster"
)

// The leader has the records of the entries that it proposes itself, and need not read them from their encoding: that is
// half of what its replica costs. What it applies is what the others read, which a property test holds (own_test.go).

// proposalCache are entries that were proposed here and are not applied yet, by where their encoding is in memory: whoever owns the
// log gives it back as it got it. It is safe for concurrent use.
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

// take returns the entry of the encoding, once: its records are the store's from then on. It is nil for those of others.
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

// prepareChange is the change as whoever decodes its entry has it, and the value to encode for its record. Tasks and claims, which come by
// the thousand, are copied and share what their fields refer to; other records are read from their encoding.
func (cache specCache) prepareChange(c Change, in *interner) (decoded Change, value any, err error) {
	if err := c.validate(); err != nil || c.Delete {
		return c, nil, err
	}

	switch o := c.Value.(type) {
	case *cluster.Task:
		clone := *o
		c.Value = &clone
		if c.Parts == PartState {
			in.internStrings(&clone)               // its texts come from a node, those of a plan from records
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

// validUTF8Strings says whether all texts of an encoding are ones that a decoder takes. The encoder takes any, and an entry that others refuse
// must not be applied here.
func validUTF8Strings(data []byte) bool {
	for len(data) > 0 {
		major, n := data[0]>>5, uint64(data[0]&31)
		size := 0
		if n >= 24 { // the number follows, in 1, 2, 4 or 8 bytes
			size = 1 << (n - 24)
			if n > 27 || len(data) <= size {
				return false
			}

			var b [8]byte
			copy(b[8-size:], data[1:])
			n = binary.BigEndian.Uint64(b[:])
		}

		data = data[1+size:]
		if major != 2 && major != 3 { // neither bytes nor a text: a number, or the head of what follows
			continue
		}
		if n > uint64(len(data)) || major == 3 && !utf8.Valid(data[:n]) {
			return false
		}

		data = data[n:]
	}

	return true
}
