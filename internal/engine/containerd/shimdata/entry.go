package shimdata

import (
	"encoding/json"
	"time"
	"unicode/utf8"
)

// Entry is one line of Docker's json-file log format.
type Entry struct {
	Log    string          `json:"log"` // with its newline, unless it is part of a longer line
	Stream string          `json:"stream"`
	Attrs  json.RawMessage `json:"attrs,omitempty"`
	Time   time.Time       `json:"time"`
}

// appendEntry appends an [Entry] and a newline to b. It is four times as fast as encoding/json, which matters because
// it limits a container's output rate.
func appendEntry(b, line []byte, stream string, attrs json.RawMessage, at time.Time) []byte {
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
	const hex = "0123456789abcdef"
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
			b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		}

		i += size
		copied = i
	}

	return append(append(b, s[copied:]...), '"')
}
