package proxy

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const (
	// maxWholeBodyBytes is the largest body that is read whole, so that its request is sent in one write.
	maxWholeBodyBytes = 64 << 10
	// minReadBytes is the room that a read of it gets at least.
	minReadBytes = 4 << 10
)

var errWrongLength = errors.New("the request's body does not have the announced length")

// messageBuffer is reusable memory for a request or its body.
type messageBuffer struct{ data []byte }

var messageBuffers = sync.Pool{New: func() any { return new(messageBuffer) }}

func getMessageBuffer() *messageBuffer { return messageBuffers.Get().(*messageBuffer) }

func (b *messageBuffer) release() {
	b.data = b.data[:0]
	messageBuffers.Put(b)
}

// wholeBody is a request's body in memory. Only [appendRequest] uses its data, on the request's goroutine.
type wholeBody struct {
	io.ReadCloser // the client's, at its end
	data          []byte
}

// fill reads a body up to its end, which must come after exactly size bytes. It takes memory as the bytes arrive, since
// announcing them costs a client nothing.
func (b *messageBuffer) fill(body io.Reader, size int) error {
	for limit := size + 1; len(b.data) < limit; { // one more byte shows a surplus
		b.data = slices.Grow(b.data, min(limit-len(b.data), minReadBytes))
		n, err := body.Read(b.data[len(b.data):min(cap(b.data), limit)])
		b.data = b.data[:len(b.data)+n]
		if err == io.EOF && len(b.data) == size {
			return nil
		}
		if err != nil {
			break
		}
	}
	return errWrongLength
}

// isDirect reports whether [appendRequest] can write r. It names the methods, since HTTP/2 lets any text be one.
func isDirect(r *http.Request) bool {
	_, inMemory := r.Body.(*wholeBody)
	_, isStreamed := r.Body.(*streamedBody)
	return (r.Body == nil || inMemory || isStreamed) && isCommonMethod(r.Method)
}

func isCommonMethod(method string) bool {
	return isSafe(method) || expectsBody(method) || method == http.MethodDelete
}

func expectsBody(method string) bool {
	return method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch
}

// appendRequest appends r as HTTP/1.1. Its framing comes from the bytes of the body alone, never from a header. Unlike
// [http.Request.Write], it neither sorts the headers nor validates their names, which the servers and package labels
// have done. Of a streamed body, it appends only the announcement.
func appendRequest(b []byte, r *http.Request, host string) []byte {
	b = append(b, r.Method...)
	b = append(b, ' ')
	b = appendUnfolded(b, strings.ReplaceAll(r.URL.RequestURI(), " ", "%20")) // HTTP/2 and 3 let a space into the query
	b = append(b, " HTTP/1.1\r\n"...)

	b = appendField(b, "Host", host)
	for name, values := range r.Header {
		if name == "Host" || name == "Content-Length" || name == "Transfer-Encoding" {
			continue
		}
		for _, value := range values {
			b = appendField(b, name, value)
		}
	}

	var (
		body []byte
		size int64
	)
	switch given := r.Body.(type) {
	case *wholeBody:
		body, size = given.data, int64(len(given.data))
	case *streamedBody:
		size = given.size
		if len(given.trailerNames) > 0 {
			b = appendField(b, "Trailer", strings.Join(given.trailerNames, ", "))
		}
	}

	if size < 0 {
		b = appendField(b, "Transfer-Encoding", "chunked")
	} else if size > 0 || expectsBody(r.Method) {
		b = append(b, "Content-Length: "...)
		b = strconv.AppendInt(b, size, 10)
		b = append(b, "\r\n"...)
	}

	b = append(b, "\r\n"...)
	return append(b, body...)
}

func appendField(b []byte, name, value string) []byte {
	b = appendUnfolded(b, name)
	b = append(b, ": "...)
	b = appendUnfolded(b, value)
	return append(b, "\r\n"...)
}

var unfoldLines = strings.NewReplacer("\r", " ", "\n", " ")

// appendUnfolded appends text with spaces for its line breaks.
func appendUnfolded(b []byte, text string) []byte {
	if strings.IndexByte(text, '\r') >= 0 || strings.IndexByte(text, '\n') >= 0 {
		text = unfoldLines.Replace(text)
	}
	return append(b, text...)
}
