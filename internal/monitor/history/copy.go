package history

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

// maxChunkSize is above the JSON of a whole file, and of all kills.
const maxChunkSize = 16 << 20

// chunk is a line of an export: one series or, in the last line, the kills.
type chunk struct {
	Kind    usage.Kind    `json:",omitempty"`
	Subject usage.Subject `json:",omitzero"`
	Rings   [][]byte      `json:",omitempty"` // rows in format 1
	Kills   []usage.Kill  `json:",omitempty"`
	Last    bool          `json:",omitempty"`
}

// Export writes the history of all but tasks between since and now, for [Store.Import] on another manager.
func (st *Store) Export(w io.Writer, since, now time.Time) error {
	enc := json.NewEncoder(w)
	from := max(since.Unix(), 0)
	for _, kind := range []usage.Kind{usage.Nodes, usage.Services, serviceRequests, usage.Canaries} {
		for _, key := range st.keys(kind, from, func(usage.Subject) bool { return true }) {
			c := chunk{Kind: kind}
			if err := st.read(key, func(s *series) error { return s.export(&c, from, now.Unix()) }); err != nil {
				return err
			}
			if err := enc.Encode(c); err != nil {
				return err
			}
		}
	}

	var last chunk // not marked as such if the store was closed meanwhile
	st.locked(func() { last = chunk{Kills: slices.Clone(st.journal.Kills), Last: true} })
	last.Last = last.Last || !st.Enabled()
	return enc.Encode(last)
}

func (s *series) export(c *chunk, from, to int64) error {
	c.Subject = s.subject
	c.Rings = make([][]byte, len(s.rings))
	for i, r := range s.rings {
		if err := s.readRows(r, from, to, func(row *row) { c.Rings[i] = s.appendRow(c.Rings[i], row) }); err != nil {
			return err
		}
	}
	return nil
}

// Import takes the rows of an export that this store lacks, or that rest on more measurements than its own. Importing
// twice changes nothing.
func (st *Store) Import(r io.Reader) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxChunkSize)
	for lines.Scan() {
		var c chunk
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			return fmt.Errorf("reading another manager's history: %w", err)
		}
		if c.Last {
			st.AddKills(c.Kills)
			return nil
		}

		var err error
		st.locked(func() { err = st.importSeries(&c) })
		if err != nil {
			return err
		}
	}

	return errors.Join(lines.Err(), io.ErrUnexpectedEOF)
}

func (st *Store) importSeries(c *chunk) error {
	if l := layouts[c.Kind]; l == nil || len(c.Rings) != len(l.rings) {
		return nil
	}

	activeBefore := st.active
	s := st.activate(c.Kind, c.Subject)
	if s == nil {
		return nil
	}
	if st.active > activeBefore {
		defer st.deactivate(s)
	}
	defer st.flush(s)

	if err := errors.Join(s.flush(), s.open()); err != nil {
		return err
	}
	for i, r := range s.rings {
		if err := s.importRing(r, c.Rings[i]); err != nil {
			return err
		}
	}

	return s.open() // for the header
}

func (s *series) importRing(r ring, rows []byte) error {
	buf := make([]byte, s.rowSize)
	for data := range slices.Chunk(rows, len(buf)) {
		theirs, ok := s.decodeRow(data)
		if !ok || !isStorable(theirs.at) {
			return fmt.Errorf("another manager's history of %s has a damaged row", s.subject.ID)
		}

		pos := s.position(r, theirs.at)
		n, _ := s.file.ReadAt(buf, pos) // an unreadable row is replaced
		if ours, ok := s.decodeRow(buf[:n]); ok && !theirs.supersedes(&ours) {
			continue
		}
		if _, err := s.file.WriteAt(data, pos); err != nil {
			return err
		}

		s.newest = max(s.newest, theirs.at)
		s.last = max(s.last, theirs.at+r.step)
	}

	return nil
}

// supersedes reports whether r should replace the row in its place. A manager that was down has fewer measurements,
// and one that was cut off has seen fewer tasks. That one adds the requests that it has missed by itself.
func (r *row) supersedes(old *row) bool {
	if r.at != old.at {
		return r.at > old.at
	}
	if r.counts != nil {
		return r.count > old.count
	}

	seen := func(x *row) usage.Value { return usage.Value(x.count) * (1 + x.values[usage.TaskCount]) }
	return seen(r) > seen(old)
}
