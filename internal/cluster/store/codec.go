package store

import (
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/fxamacker/cbor/v2"

	"shoal.dev/shoal/internal/cluster"
)

// Records are encoded as CBOR, with field names from the API's json tags. Times keep their nanoseconds (the library's
// default truncates them to seconds), and maps are sorted so that equal records have equal bytes.
var (
	encMode = newEncMode()
	decMode = newDecMode()
)

func newEncMode() cbor.EncMode {
	o := cbor.CoreDetEncOptions()
	o.Time = cbor.TimeRFC3339Nano
	o.TextMarshaler = cbor.TextMarshalerTextString
	m, err := o.EncMode()
	if err != nil {
		panic("store: encoding options: " + err.Error())
	}
	return m
}

func newDecMode() cbor.DecMode {
	m, err := cbor.DecOptions{
		TextUnmarshaler:  cbor.TextUnmarshalerTextString,
		MaxArrayElements: 1 << 20,
		MaxMapPairs:      1 << 20,
		MaxNestedLevels:  64,
		DefaultMapType:   reflect.TypeFor[map[string]any](),
	}.DecMode()
	if err != nil {
		panic("store: decoding options: " + err.Error())
	}

	return m
}

// Marshal encodes a record, or a message that carries records.
func Marshal(v any) ([]byte, error) { return encMode.Marshal(v) }

// Unmarshal decodes what Marshal encoded.
func Unmarshal(data []byte, v any) error { return decMode.Unmarshal(data, v) }

// entryFormat is the version of an entry's encoding.
const entryFormat = 1

// The wire format of an entry. Encoding uses wireChangeOut, which holds the record. Decoding uses wireChangeIn, which
// holds its raw bytes, because the record's type depends on Kind.
type (
	wireEntry[C any] struct {
		Format int
		Entry  wireGroups[C]
	}
	wireGroups[C any] struct {
		At      time.Time
		Request string `json:",omitempty"`
		Groups  []wireGroup[C]
	}
	wireGroup[C any] struct{ Changes []C } // Group.Why is not stored

	// wireChangeHeader is a change without its record.
	wireChangeHeader struct {
		Kind        cluster.Kind
		ID          string
		Delete      bool   `json:",omitempty"`
		Parts       Part   `json:",omitempty"`
		Expect      uint64 `json:",omitempty"`
		ExpectState uint64 `json:",omitempty"`
	}
	wireChangeOut struct {
		wireChangeHeader
		Value any `json:",omitempty"`
	}
	wireChangeIn struct {
		wireChangeHeader
		Value rawView `json:",omitempty"`
	}
)

// rawView is like [cbor.RawMessage] but aliases the input instead of copying it. It is valid only while that input is
// being decoded.
type rawView []byte

// UnmarshalCBOR implements [cbor.Unmarshaler].
func (v *rawView) UnmarshalCBOR(data []byte) error {
	*v = data
	return nil
}

// encodeEntry returns the encoding of e, along with the entry that decodeEntry would produce from it. It rejects
// entries that Apply could not apply.
func encodeEntry(e *decodedEntry, in *interner) (data []byte, decoded *decodedEntry, err error) {
	w := wireEntry[wireChangeOut]{
		Format: entryFormat,
		Entry: wireGroups[wireChangeOut]{
			At:      e.At,
			Request: e.Request,
			Groups:  make([]wireGroup[wireChangeOut], len(e.Groups)),
		},
	}
	decoded = &decodedEntry{At: e.At, Request: e.Request, Groups: make([]Group, len(e.Groups))}

	specs := specCache{}
	for i, g := range e.Groups {
		out := make([]wireChangeOut, len(g.Changes))
		changes := make([]Change, len(g.Changes))
		for k, c := range g.Changes {
			out[k].wireChangeHeader = wireChangeHeader{c.Kind, c.ID, c.Delete, c.Parts, c.Expect, c.ExpectState}
			changes[k], out[k].Value, err = specs.prepareChange(c, in)
			if err != nil {
				return nil, nil, err
			}
		}

		w.Entry.Groups[i].Changes = out
		decoded.Groups[i].Changes = changes
	}

	data, err = encMode.Marshal(w)
	if err != nil {
		return nil, nil, err
	}
	if !validUTF8Strings(data) {
		return nil, nil, errors.New("the change contains a string that is not valid UTF-8")
	}
	if err := decMode.Wellformed(data); err != nil { // only the decoder limits lengths and nesting
		return nil, nil, fmt.Errorf("%w: %w", ErrTooLarge, err)
	}

	return data, decoded, nil
}

// decodeEntry reverses encodeEntry. It rejects entries that Apply could not apply.
func decodeEntry(data []byte, in *interner) (*decodedEntry, error) {
	var w wireEntry[wireChangeIn]
	if err := decMode.Unmarshal(data, &w); err != nil {
		return nil, err
	}
	if w.Format != entryFormat {
		return nil, fmt.Errorf("format %d; this version of Shoal reads format %d", w.Format, entryFormat)
	}

	e := &decodedEntry{At: w.Entry.At, Request: w.Entry.Request, Groups: make([]Group, len(w.Entry.Groups))}
	for i, g := range w.Entry.Groups {
		changes := make([]Change, len(g.Changes))
		for k := range g.Changes {
			if err := changes[k].decodeFrom(&g.Changes[k], in); err != nil {
				return nil, err
			}
		}

		e.Groups[i].Changes = changes
	}

	return e, nil
}

func (c *Change) decodeFrom(w *wireChangeIn, in *interner) (err error) {
	*c = Change{
		Kind:        w.Kind,
		ID:          w.ID,
		Delete:      w.Delete,
		Parts:       w.Parts,
		Expect:      w.Expect,
		ExpectState: w.ExpectState,
	}
	if cluster.New(w.Kind) != nil && !w.Delete {
		c.Value, err = in.decode(w.Kind, w.Value)
		if err != nil {
			return fmt.Errorf("%s %q: %w", w.Kind, w.ID, err)
		}
	}

	return c.validate()
}

// validate returns an error if the change is malformed.
func (c *Change) validate() error {
	switch {
	case cluster.New(c.Kind) == nil:
		return fmt.Errorf("unknown kind of record %q", c.Kind)
	case c.Delete && c.Expect == 0:
		return fmt.Errorf("deletion of %s %q without a version", c.Kind, c.ID)
	case !c.Delete && (c.Value.Key() != c.ID || c.ID == "" || c.Parts == 0 || c.Parts > PartSpec|PartState):
		return fmt.Errorf("change of %s %q with record %q and parts %d", c.Kind, c.ID, c.Value.Key(), c.Parts)
	}

	return nil
}
