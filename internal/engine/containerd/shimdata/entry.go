package shimdata

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"
)

// Entry is one line of Docker's json-file log format.
type Entry struct {
	Log    string          `json:"log"` // with its newline, unless it is part of a longer line
	Stream string          `json:"stream"`
	Attrs  json.RawMessage `json:"attrs,omitempty"`
	Time   time.Time       `json:"time"`

	// Only extended logs have these fields; see [Target].
	Raw     []byte  `json:"raw,omitempty"` // the exact bytes of Log, if they are not UTF-8
	Partial Partial `json:"partial,omitzero"`
}

// Partial identifies a piece of a line that was split. It is zero for a whole line.
type Partial struct {
	ID      string `json:"id"`      // shared by the pieces of one line
	Ordinal int    `json:"ordinal"` // counts from 1
	Last    bool   `json:"last"`
}

// next returns the Partial of line, given that p belongs to the previous entry of the same stream.
func (p Partial) next(line []byte) Partial {
	complete := line[len(line)-1] == '\n'
	if p.ID != "" && !p.Last {
		return Partial{ID: p.ID, Ordinal: p.Ordinal + 1, Last: complete}
	}
	if complete {
		return Partial{}
	}

	var id [32]byte
	rand.Read(id[:]) // never fails
	return Partial{ID: hex.EncodeToString(id[:]), Ordinal: 1}
}

// Line returns the bytes that the container wrote.
func (e *Entry) Line() []byte {
	if e.Raw != nil {
		return e.Raw
	}
	return []byte(e.Log)
}

// extendEntry adds Raw and Partial, if line needs them, to the entry at the end of b.
func extendEntry(b, line []byte, p Partial) []byte {
	const end = "}\n"
	b = b[:len(b)-len(end)]
	if !utf8.Valid(line) {
		b = append(b, `,"raw":"`...)
		b = append(base64.StdEncoding.AppendEncode(b, line), '"')
	}

	if p.ID != "" {
		b = fmt.Appendf(b, `,"partial":{"id":%q,"ordinal":%d,"last":%t}`, p.ID, p.Ordinal, p.Last)
	}

	return append(b, end...)
}

// AppendEntry appends an [Entry] and a newline to b. It is four times as fast as encoding/json, which matters because
// it limits a container's output rate.
func AppendEntry(b, line []byte, stream string, attrs json.RawMessage, at time.Time) []byte {
	b = append(b, `{"log":`...)
	b = appendString(b, line)
	b = append(b, `,"stream":"`...)
	b = append(b, stream...)
	if len(attrs) > 0 {
		b = append(b, `","attrs":`...)
		b = append(b, attrs...)
		b = append(b, `,"time":"`...)
	} else {
		b = append(b, `","time":"`...)
	}

	b = at.AppendFormat(b, time.RFC3339Nano)
	return append(b, '"', '}', '\n')
}

// appendString appends s as a JSON string. Invalid UTF-8 becomes U+FFFD.
func appendString(b, s []byte) []byte {
	const digits = "0123456789abcdef"
	b = append(b, '"')
	copied := 0 // bytes of s already in b
	for i := 0; i < len(s); {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' && c < utf8.RuneSelf {
			i++
			continue
		}

		size := 1
		if c >= utf8.RuneSelf {
			var r rune
			r, size = utf8.DecodeRune(s[i:])
			if r != utf8.RuneError || size > 1 {
				i += size
				continue
			}
		}

		b = append(b, s[copied:i]...)
		switch {
		case c >= utf8.RuneSelf:
			b = append(b, `\ufffd`...)
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		case c == '\n':
			b = append(b, '\\', 'n')
		case c == '\r':
			b = append(b, '\\', 'r')
		case c == '\t':
			b = append(b, '\\', 't')
		default:
			b = append(b, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
		}

		i += size
		copied = i
	}

	return append(append(b, s[copied:]...), '"')
}
