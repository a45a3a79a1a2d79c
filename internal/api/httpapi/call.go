package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/api/httpapi/compat"
)

// call holds the state of one request for its handler.
type call struct {
	*http.Request
	w         *statusWriter
	route     *route
	pathParam string // the value of the variable in the route's pattern
	version   compat.Version
	query     url.Values
}

// versionAtLeast reports whether the client uses API version 1.minor or later.
func (c *call) versionAtLeast(minor int) bool {
	return !c.version.Less(compat.Version{Major: 1, Minor: minor})
}

// queryBool parses a boolean query parameter as Docker does: "", 0, no, false and none are false, and anything else
// is true.
func (c *call) queryBool(name string) bool { return truthy(c.query.Get(name)) }

func truthy(s string) bool {
	switch strings.ToLower(strings.TrimSpace(s)) {
	case "", "0", "no", "false", "none":
		return false
	}
	return true
}

// queryStrictBool parses a boolean query parameter for which Docker rejects malformed values.
func (c *call) queryStrictBool(name string) (bool, error) {
	v := c.query.Get(name)
	if v == "" {
		return false, nil
	}

	b, err := strconv.ParseBool(v)
	if err != nil {
		return false, invalidArgument("invalid value for %s: %s", name, v)
	}

	return b, nil
}

// objectVersion reads the query parameter "version" of an update.
func (c *call) objectVersion(kind string) (uint64, error) {
	v := c.query.Get("version")
	n, err := strconv.ParseUint(v, 10, 64)
	if err != nil {
		return 0, invalidArgument("invalid %s version '%s': %v", kind, v, err)
	}
	return n, nil
}

func (c *call) filters() (map[string][]string, error) { return parseFilters(c.query.Get("filters")) }

// parseFilters parses the "filters" query parameter: {"label":{"a=b":true}}, or {"label":["a=b"]} from old clients.
// It sorts the values and drops those set to false. It returns nil if there are no filters.
func parseFilters(s string) (map[string][]string, error) {
	if s == "" {
		return nil, nil
	}

	out := map[string][]string{}
	var sets map[string]map[string]bool
	if err := json.Unmarshal([]byte(s), &sets); err == nil {
		for k, set := range sets {
			for v, on := range set {
				if on {
					out[k] = append(out[k], v)
				}
			}

			slices.Sort(out[k])
		}
	} else {
		var lists map[string][]string
		if err := json.Unmarshal([]byte(s), &lists); err != nil {
			return nil, invalidArgument("invalid filter")
		}

		for k, list := range lists {
			if len(list) > 0 {
				out[k] = slices.Compact(slices.Sorted(slices.Values(list)))
			}
		}
	}

	if len(out) == 0 {
		return nil, nil
	}

	return out, nil
}

// lastUnixSecond is in the year 9999, after which a time cannot be encoded for other nodes.
const lastUnixSecond = 253_400_000_000

// parseTime parses a time in a query. It accepts Unix seconds with up to nine decimals, which Docker's clients send,
// as well as RFC 3339 and a duration before now. "" and "0" yield the zero time.
func parseTime(name, s string) (time.Time, error) {
	if s == "" || s == "0" {
		return time.Time{}, nil
	}
	if d, err := time.ParseDuration(s); err == nil {
		return time.Now().Add(-d), nil
	}
	if t, err := time.Parse(time.RFC3339Nano, s); err == nil {
		return t, nil
	}

	whole, frac, _ := strings.Cut(s, ".")
	sec, err := strconv.ParseInt(whole, 10, 64)
	if err != nil || len(frac) > 9 || strings.Trim(frac, "0123456789") != "" {
		return time.Time{}, invalidArgument(
			"invalid value for %q: %q is not a Unix timestamp, an RFC 3339 time or a duration", name, s)
	}

	nano, _ := strconv.ParseInt("0"+frac+strings.Repeat("0", 9-len(frac)), 10, 64) // ten digits always fit
	return time.Unix(min(max(sec, time.Time{}.Unix()), lastUnixSecond), nano), nil
}

// registryAuth returns the request's registry credentials, or nil. As in Docker, malformed credentials are ignored,
// so that a client with a broken credential store can still pull public images.
func (c *call) registryAuth() *registry.AuthConfig {
	a, err := authconfig.Decode(c.Header.Get(registry.AuthHeader))
	if err != nil || *a == (registry.AuthConfig{}) {
		return nil
	}
	return a
}

// readJSON decodes the body into v, ignoring unknown fields. A missing body leaves v unchanged.
func (c *call) readJSON(v any) error {
	if err := c.checkJSONContentType(); err != nil {
		return err
	}
	if c.Body == nil || c.ContentLength == 0 {
		return nil
	}
	return c.decodeBody(v)
}

// checkJSONContentType requires a JSON Content-Type. A request without a body may omit the header.
func (c *call) checkJSONContentType() error {
	ct := c.Header.Get("Content-Type")
	if ct == "" && (c.Body == nil || c.ContentLength == 0) {
		return nil
	}

	t, _, err := mime.ParseMediaType(ct)
	if err != nil {
		return invalidArgument("malformed Content-Type header (%s): %v", ct, err)
	}
	if t != "application/json" {
		return invalidArgument("unsupported Content-Type header (%s): must be 'application/json'", ct)
	}

	return nil
}

// decodeBody decodes the body into v, applying the size limit and the rules for the client's API version.
func (c *call) decodeBody(v any) error {
	if c.ContentLength > maxJSONSize {
		// Drain the body, up to a limit. A client that is cut off while still writing would see a broken pipe instead
		// of the response.
		_, _ = io.CopyN(io.Discard, c.Body, maxDrainSize)
		return errTooLarge
	}

	var body io.Reader = &objectLimiter{Reader: http.MaxBytesReader(c.w, c.Body, maxJSONSize)}
	if compat.HasRequestRules(c.route.key(), c.version) {
		var raw json.RawMessage
		if err := decodeOne(body, &raw); err != nil {
			return err
		}

		b, err := compat.Request(c.route.key(), c.version, raw)
		if err != nil {
			return invalidArgument("invalid JSON: %v", err)
		}

		body = bytes.NewReader(b)
	}

	return decodeOne(body, v)
}

func decodeOne(r io.Reader, v any) error {
	d := json.NewDecoder(r)
	if err := d.Decode(v); err != nil {
		if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
			return errTooLarge
		}
		if errors.Is(err, io.EOF) {
			return invalidArgument("invalid JSON: got EOF while reading request body")
		}

		return invalidArgument("invalid JSON: %v", err)
	}

	if d.More() {
		return invalidArgument("unexpected content after JSON")
	}

	return nil
}

// writeJSON responds with v in the format of the client's API version.
func (c *call) writeJSON(status int, v any) error {
	body, err := c.encodeJSON(v)
	if err != nil {
		return err
	}

	c.w.Header().Set("Content-Type", "application/json")
	c.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	c.w.WriteHeader(status)
	_, _ = c.w.Write(body) // a disconnected client is not an error
	return nil
}

func (c *call) encodeJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(fillEmpty(v)); err != nil {
		return nil, err
	}
	return compat.Response(c.route.key(), c.version, b.Bytes())
}

// listChunkSize is how many bytes of a list are buffered before a write. It is small enough for the client to start
// reading early, and large enough to make writing cheap compared to encoding.
const listChunkSize = 32 << 10

// writeJSONList responds with a JSON array in the format of the client's API version. A long list is streamed in
// chunks, so its JSON is never fully buffered. An encoding error in the first chunk becomes an error response; a later
// one aborts the connection.
func (c *call) writeJSONList(values iter.Seq[any]) error {
	var b bytes.Buffer // each chunk is a complete array, so that package compat can rewrite it
	b.WriteByte('[')
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	h := c.w.Header()

	for v := range values {
		if b.Len() >= listChunkSize {
			text, err := c.finishChunk(&b)
			if err != nil {
				return err
			}

			h.Set("Content-Type", "application/json")
			if _, err := c.w.Write(text[:len(text)-1]); err != nil {
				return nil // a disconnected client is not an error
			}

			b.Reset()
			b.WriteByte('[')
		}

		if b.Len() > 1 {
			b.WriteByte(',')
		}

		if text, ok := v.(encodedJSON); ok {
			b.Write(text)
			continue
		}

		if err := e.Encode(fillEmpty(v)); err != nil {
			return err
		}

		b.Truncate(b.Len() - 1) // drop the encoder's newline
	}

	text, err := c.finishChunk(&b)
	if err != nil {
		return err
	}

	if c.w.status == 0 {
		h.Set("Content-Type", "application/json")
		h.Set("Content-Length", strconv.Itoa(len(text)+1))
	}

	_, _ = c.w.Write(append(text, '\n'))
	return nil
}

// finishChunk closes the array in b and converts it to the client's API version. In all chunks but the first, it
// replaces the opening bracket with a comma.
func (c *call) finishChunk(b *bytes.Buffer) ([]byte, error) {
	b.WriteByte(']')
	text, err := compat.Response(c.route.key(), c.version, b.Bytes())
	if err != nil {
		return nil, err
	}

	text = bytes.TrimSpace(text)
	if c.w.status != 0 {
		text[0] = ','
	}

	return text, nil
}

// elements yields pointers to the elements of s.
func elements[T any](s []T) iter.Seq[any] {
	return func(yield func(any) bool) {
		for i := range s {
			if !yield(&s[i]) {
				return
			}
		}
	}
}

// nonNil returns s, or an empty slice if s is nil. The API encodes empty lists as [], not null.
func nonNil[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
