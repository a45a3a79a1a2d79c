package logsearch

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/docker/cli/cli"

	"shoal.dev/shoal/internal/lib/logquery"
)

// maxHeldBytes limits the output that is held in memory, because pages come newest first and are printed oldest first.
const maxHeldBytes = 256 << 20

// search is one run of the command.
type search struct {
	query      []string
	tail       int
	follow     bool
	hintAtMore bool // tail is the default, so the user may not expect it
	format     formatter
	get        func(url.Values) (*http.Response, error)
	out, err   io.Writer

	held      []string // formatted lines, newest first
	heldBytes int
	before    logquery.Cursor
	missing   []logquery.Missing
}

func (s *search) run() error {
	first, err := s.request(s.follow)
	if err != nil {
		return err
	}
	defer first.Body.Close()

	stream := json.NewDecoder(first.Body)
	err = s.readPage(stream)
	for err == nil && !s.before.IsZero() && len(s.held) < s.tail {
		err = s.fetchOlder()
	}
	if err != nil {
		return err
	}

	if err := s.printHeld(); err != nil {
		return err
	}

	switch {
	case s.follow:
		s.held = nil
		return s.printNew(stream)
	case len(s.held) > 0:
		return nil
	case len(s.missing) > 0:
		return cli.StatusError{StatusCode: exitTrouble}
	}

	return cli.StatusError{StatusCode: exitNoMatch}
}

func (s *search) request(follow bool) (*http.Response, error) {
	return s.get(url.Values{
		"query":  s.query,
		"limit":  {strconv.Itoa(min(s.tail-len(s.held), logquery.MaxLimit))},
		"before": {s.before.String()},
		"follow": {strconv.FormatBool(follow)},
	})
}

func (s *search) fetchOlder() error {
	if s.heldBytes > maxHeldBytes {
		return fmt.Errorf("more than %d MB of lines match: narrow the search with --since and --until",
			maxHeldBytes>>20)
	}

	resp, err := s.request(false)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	return s.readPage(json.NewDecoder(resp.Body))
}

// next returns the next message of a stream: a summary or else a formatted line.
func (s *search) next(stream *json.Decoder) (string, *logquery.Summary, error) {
	m := logquery.Message{Line: &logquery.Line{}}
	if err := stream.Decode(&m); err != nil {
		return "", nil, fmt.Errorf("the manager broke off the search: %w", err)
	}
	if m.Summary != nil {
		return "", m.Summary, nil
	}

	text, err := s.format(m.Line)
	return text, nil, err
}

// readPage holds the lines of a page, and notes its summary.
func (s *search) readPage(stream *json.Decoder) error {
	for {
		text, summary, err := s.next(stream)
		if err != nil {
			return err
		}

		if summary == nil {
			s.held = append(s.held, text)
			s.heldBytes += len(text) + 16 // and the string's header
			continue
		}

		s.before = summary.Before
		for _, m := range summary.Missing {
			if !slices.ContainsFunc(s.missing, func(known logquery.Missing) bool { return known.Node == m.Node }) {
				s.missing = append(s.missing, m)
			}
		}

		return nil
	}
}

func (s *search) printHeld() error {
	out := bufio.NewWriter(s.out)
	for _, text := range slices.Backward(s.held) {
		fmt.Fprintln(out, text)
	}

	if err := out.Flush(); err != nil {
		return err
	}

	if s.hintAtMore && !s.before.IsZero() {
		fmt.Fprintf(s.err, "These are the newest %d matches. For older ones, use --tail or --until.\n", len(s.held))
	}

	s.warn(s.missing)
	return nil
}

func (s *search) printNew(stream *json.Decoder) error {
	for {
		text, summary, err := s.next(stream)
		if err != nil {
			return err
		}

		if summary != nil {
			s.warn(summary.Missing)
		} else if _, err := fmt.Fprintln(s.out, text); err != nil {
			return err
		}
	}
}

func (s *search) warn(missing []logquery.Missing) {
	for _, m := range missing {
		fmt.Fprintf(s.err, "WARNING: logs of %s are missing: %s\n", printable(m.Node), printable(m.Why))
	}
}
