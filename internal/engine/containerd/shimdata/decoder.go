package shimdata

import (
	"bytes"
	"encoding/hex"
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
}

// Decode reads an entry with its newline. It reports false for a malformed one.
func (d *Decoder) Decode(entry []byte) bool {
	rest, ok := bytes.CutPrefix(entry, []byte(`{"log":"`))
	if !ok || !bytes.HasSuffix(rest, []byte("}\n")) {
		return false
	}

	d.rest, ok = bytes.CutPrefix(d.unquote(rest), []byte(`,"stream":"std`))
	d.Stderr = bytes.HasPrefix(d.rest, []byte("err"))
	d.Text = bytes.TrimSuffix(bytes.TrimSuffix(d.buf, []byte("\n")), []byte("\r"))
	return ok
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

// Time returns the time of the decoded entry in Unix nanoseconds, or false if it has none.
func (d *Decoder) Time() (int64, bool) {
	const key = `,"time":"`
	i := len(`out"`)
	if len(d.rest) < i || !bytes.HasPrefix(d.rest[i:], []byte(key)) {
		i = bytes.LastIndex(d.rest, []byte(key)) // attributes come first, and may have the same key
	}
	if i < 0 {
		return 0, false
	}

	var t time.Time
	stamp, _, _ := bytes.Cut(d.rest[i+len(key):], []byte(`"`))
	err := t.UnmarshalText(stamp)
	return t.UnixNano(), err == nil
}
