package logquery

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The limits of a page.
const (
	DefaultLimit = 100
	MaxLimit     = 5000
	maxPageBytes = 1 << 20 // of text
)

// Source identifies the task that wrote a log.
type Source struct {
	Stack   string `json:",omitempty"`
	Service string
	Slot    string // a replica's number or, in a global service, the node's ID; see also [Access]
	TaskID  string
}

// Line is a line that was found.
type Line struct {
	Time time.Time
	Source
	Node   string `json:",omitempty"` // the hostname; set by the manager
	Stream string
	Text   string // without the line ending
	Offset int64  // in the uncompressed log file; it orders lines with the same time
}

// Cursor is a position in the order of all lines of a swarm. It needs no state on any node. The zero value means none.
type Cursor struct {
	Time   int64 // Unix nanoseconds
	TaskID string
	Offset int64
}

// Cursor returns the position of l.
func (l *Line) Cursor() Cursor { return Cursor{l.Time.UnixNano(), l.TaskID, l.Offset} }

// IsZero reports whether c is the zero value.
func (c Cursor) IsZero() bool { return c == Cursor{} }

// Compare returns a negative number if c is older than d, a positive one if it is newer, and otherwise 0.
func (c Cursor) Compare(d Cursor) int {
	if c.Time != d.Time {
		return cmp.Compare(c.Time, d.Time)
	}

	return cmp.Or(cmp.Compare(c.TaskID, d.TaskID), cmp.Compare(c.Offset, d.Offset))
}

// String returns the form that the API uses, which is empty for the zero value.
func (c Cursor) String() string {
	if c.IsZero() {
		return ""
	}

	return fmt.Sprintf("%d.%d.%s", c.Time, c.Offset, c.TaskID)
}

// MarshalText implements encoding.TextMarshaler.
func (c Cursor) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Cursor) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*c = Cursor{}
		return nil
	}

	if parts := strings.SplitN(string(text), ".", 3); len(parts) == 3 {
		at, timeErr := strconv.ParseInt(parts[0], 10, 64)
		offset, offsetErr := strconv.ParseInt(parts[1], 10, 64)
		if timeErr == nil && offsetErr == nil {
			*c = Cursor{at, parts[2], offset}
			return nil
		}
	}

	return fmt.Errorf("invalid cursor %q: give the value of Before from the previous page", text)
}

// Request asks for a page.
type Request struct {
	Query  []string // see [Parse]
	Limit  int
	Before Cursor // only older lines
	Follow bool   // go on with new lines after the page
}

// Page holds all matches from the request's cursor back to Before, newest first.
type Page struct {
	Lines []Line
	// Before is the cursor for the next page, or zero if there are no older matches. A page that ran out of time may
	// have a cursor and no lines.
	Before Cursor
}

// Continues reports whether all of p is older than the cursor that it was requested with.
func (p *Page) Continues(from Cursor) bool {
	repeats := func(l Line) bool { return l.Cursor().Compare(from) >= 0 }
	return from.IsZero() || (p.Before.IsZero() || p.Before.Compare(from) < 0) && !slices.ContainsFunc(p.Lines, repeats)
}

// Merge adds a page of other logs to p, and keeps at most limit lines. It drops the lines beyond the newer of the two
// cursors, since unread lines may belong between them. The lines of both may be in any order.
func (p *Page) Merge(other Page, limit int) {
	if other.Before.Compare(p.Before) > 0 {
		p.Before = other.Before
	}

	p.Lines = append(p.Lines, other.Lines...)
	p.Lines = slices.DeleteFunc(p.Lines, func(l Line) bool { return l.Cursor().Compare(p.Before) < 0 })
	slices.SortFunc(p.Lines, func(a, b Line) int { return b.Cursor().Compare(a.Cursor()) })

	size := 0
	for i, l := range p.Lines {
		size += len(l.Text)
		if i+1 >= limit || size >= maxPageBytes {
			p.Before = l.Cursor()
			p.Lines = slices.Delete(p.Lines, i+1, len(p.Lines))
			return
		}
	}
}

// Missing names a node whose logs are absent from a result, or incomplete.
type Missing struct {
	Node string
	Why  string
}

// Summary ends a page. While following, further ones report nodes that go missing.
type Summary struct {
	Before  Cursor
	Missing []Missing
}

// Message is one JSON object of a search's response. Exactly one field is set.
type Message struct {
	*Line
	*Summary
}

// Forgotten is the result of deleting kept logs.
type Forgotten struct {
	Bytes int64
	// Containers counts the selected tasks that still have a container, whose own log files stay.
	Containers int
	Missing    []Missing
}
