package shimdata

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"iter"
	"time"
	"unicode/utf8"
)

// Decoder reads the entries that a [LogWriter] wrote, without allocating. It relies on their order of fields, which
// makes it fast enough to search with. The zero value is ready for use.
type Decoder struct {
	Text   []byte // without the line ending; valid until the next Decode
	Stderr bool

	buf  []byte
	rest []byte // the entry after its text

	unended [2]pieces // of stdout and stderr
}

// pieces is the start of a line that was split into several entries.
type pieces struct {
	text   []byte
	last   []byte // the latest entry, or nil if there is none
	offset int    // of that
}

// Lines decodes the lines of a block one after another, and yields the offset of each. A line that was split is joined
// as far as its pieces are in the block, and has the offset and the time of the last.
func (d *Decoder) Lines(block []byte) iter.Seq[int] {
	return func(yield func(int) bool) {
		d.unended[0].last, d.unended[1].last = nil, nil

		offset := 0
		for entry := range bytes.Lines(block) {
			if d.Decode(entry) && d.join(entry, offset) && !yield(offset) {
				return
			}
			offset += len(entry)
		}

		for _, p := range d.unended {
			if p.last != nil && d.Decode(p.last) {
				d.Text = p.text
				if !yield(p.offset) {
					return
				}
			}
		}
	}
}

// join reports whether the decoded entry ends a line, which is then in Text.
func (d *Decoder) join(entry []byte, offset int) bool {
	p := &d.unended[0]
	if d.Stderr {
		p = &d.unended[1]
	}

	ends := bytes.HasSuffix(d.buf, []byte("\n"))
	if p.last == nil {
		if ends {
			return true
		}
		p.text = p.text[:0]
	}

	p.text = append(p.text, d.buf...)
	p.last, p.offset = entry, offset
	if ends {
		d.Text, p.last = trimLineEnd(p.text), nil
	}
	return ends
}

func trimLineEnd(text []byte) []byte {
	return bytes.TrimSuffix(bytes.TrimSuffix(text, []byte("\n")), []byte("\r"))
}

// EndOfLines returns the length of the longest start of a block that ends with an entry and cuts no line that was split
// into pieces. If there is none, it returns the length of the block's complete entries.
func EndOfLines(block []byte) int {
	var (
		d           Decoder
		offset, end int
	)
	for entry := range bytes.Lines(block[:bytes.LastIndexByte(block, '\n')+1]) {
		isCut := func() bool { return d.unended[0].last != nil || d.unended[1].last != nil }
		if (len(entry) >= maxChunk || isCut()) && d.Decode(entry) {
			d.join(entry, offset)
		}

		offset += len(entry)
		if !isCut() {
			end = offset
		}
	}

	return cmp.Or(end, offset)
}

// Decode reads an entry with its newline. It reports false for a malformed one.
func (d *Decoder) Decode(entry []byte) bool {
	rest, ok := bytes.CutPrefix(entry, []byte(`{"log":"`))
	if !ok || !bytes.HasSuffix(rest, []byte("}\n")) {
		return false
	}

	d.rest, ok = bytes.CutPrefix(d.unquote(rest), []byte(`,"stream":"`))
	d.Stderr = bytes.HasPrefix(d.rest, []byte("stderr"))
	d.Text = trimLineEnd(d.buf)
	return ok
}

// Entry returns an entry with all its fields, or false if it is malformed.
func (d *Decoder) Entry(entry []byte) (Entry, bool) {
	if e, ok := d.plainEntry(entry); ok {
		return e, true
	}

	var e Entry
	err := json.Unmarshal(entry, &e)
	return e, err == nil
}

// plainEntry decodes an entry that ends with its time, as nearly all do. Its Attrs are a part of entry.
func (d *Decoder) plainEntry(entry []byte) (e Entry, ok bool) {
	if !d.Decode(entry) || bytes.IndexByte(entry, 0) >= 0 { // a power failure can leave zeros anywhere
		return e, false
	}

	e.Stream = "stdout"
	if d.Stderr {
		e.Stream = "stderr"
	}

	rest, hasStream := bytes.CutPrefix(d.rest, []byte(e.Stream+`"`))
	between, stamp, _ := bytes.Cut(rest, []byte(timeKey))
	if len(between) > 0 {
		e.Attrs, ok = bytes.CutPrefix(between, []byte(`,"attrs":`))
		if !ok || !json.Valid(e.Attrs) {
			return e, false
		}
	}

	e.Log = string(d.buf)
	return e, hasStream && e.Time.UnmarshalText(bytes.TrimSuffix(stamp, []byte("\"}\n"))) == nil
}

// unquote undoes appendString into d.buf. It returns what follows the closing quote, or nil if s is malformed.
func (d *Decoder) unquote(s []byte) []byte {
	d.buf = d.buf[:0]
	for {
		quote := bytes.IndexByte(s, '"')
		if quote < 0 {
			return nil
		}

		escape := bytes.IndexByte(s[:quote], '\\')
		if escape < 0 {
			d.buf = append(d.buf, s[:quote]...)
			return s[quote+1:]
		}

		d.buf = append(d.buf, s[:escape]...)
		r := rune(s[escape+1])
		s = s[escape+2:]
		switch r {
		case 'n':
			r = '\n'
		case 'r':
			r = '\r'
		case 't':
			r = '\t'
		case 'u':
			var code [2]byte
			if n, _ := hex.Decode(code[:], s[:min(4, len(s))]); n != len(code) {
				return nil
			}

			r = rune(code[0])<<8 | rune(code[1])
			s = s[4:]
		}

		d.buf = utf8.AppendRune(d.buf, r)
	}
}

const timeKey = `,"time":"`

// Time returns the time of the decoded entry in Unix nanoseconds, or false if it has none.
func (d *Decoder) Time() (int64, bool) {
	i := len(`stdout"`)
	if len(d.rest) < i || !bytes.HasPrefix(d.rest[i:], []byte(timeKey)) {
		i = bytes.LastIndex(d.rest, []byte(timeKey)) // attributes come first, and may have the same key
	}
	if i < 0 {
		return 0, false
	}

	var t time.Time
	stamp, _, _ := bytes.Cut(d.rest[i+len(timeKey):], []byte(`"`))
	err := t.UnmarshalText(stamp)
	return t.UnixNano(), err == nil
}
