package proxy

import (
	"io"
	"maps"
	"net/http"

	"golang.org/x/net/http/httpguts"
)

// isSimple reports whether r can take the direct path. A DELETE of unknown length cannot: over HTTP/3 it usually has no
// body, which [http.Transport] finds out before it announces chunks.
func isSimple(r *http.Request) bool {
	hasClearFraming := r.ContentLength >= 0 || expectsBody(r.Method)
	return hasClearFraming && isCommonMethod(r.Method) && r.Header["Upgrade"] == nil
}

// forwardSimple forwards a request as [httputil.ReverseProxy] would. Nothing refers to its headers once it has its
// response, so neither needs to be copied.
func (u *upstream) forwardSimple(w http.ResponseWriter, r *http.Request, onError errorHandler) {
	for name, values := range r.Header {
		if name == "Te" && httpguts.HeaderValuesContainsToken(values, "trailers") {
			r.Header.Set(name, "trailers")
		} else if isHopByHop(name) {
			delete(r.Header, name)
		}
	}

	if u.spec.ReplaceHost {
		r.Host = ""
	}

	resp, err := u.sendSimple(r)
	if err == errWrongLength {
		respond(w, http.StatusBadRequest)
		return
	}
	if err != nil {
		onError(w, r, err)
		return
	}
	defer resp.Body.Close()

	h := w.Header()
	copyResponseHeader(h, resp)
	w.WriteHeader(resp.StatusCode)
	if copyBody(w, resp) != nil {
		panic(http.ErrAbortHandler) // or the client would take a part for the whole
	}

	if len(resp.Trailer) > 0 {
		flush(w) // or a short body would get a length, and no trailers
	}
	for name, values := range resp.Trailer {
		h[http.TrailerPrefix+name] = values
	}
}

// sendSimple sends r to a task. It reads a short body first, so no task sees one that its client breaks off.
func (u *upstream) sendSimple(r *http.Request) (*http.Response, error) {
	if r.ContentLength == 0 {
		r.Body = nil
		return u.RoundTrip(r)
	}

	// A client that expects 100 Continue leaves it to the task whether the body is sent at all.
	if r.ContentLength < 0 || r.ContentLength > maxWholeBodyBytes || r.Header["Expect"] != nil {
		r.Body = exchangeOf(r).newStreamedBody(r)
		return u.RoundTrip(r)
	}

	buf := getMessageBuffer()
	defer buf.release()

	if err := buf.fill(r.Body, int(r.ContentLength)); err != nil {
		return nil, err
	}

	r.Body = &wholeBody{r.Body, buf.data}
	return u.RoundTrip(r)
}

// inform passes an informational response on to the client, with none of the headers of the final one.
func (x *exchange) inform(resp *http.Response) {
	h := x.Header()
	final := maps.Clone(h)
	clear(h)
	copyResponseHeader(h, resp)
	x.WriteHeader(resp.StatusCode)

	clear(h)
	maps.Copy(h, final)
}

// isHopByHop reports whether a header describes one connection rather than the message (RFC 9110, section 7.6.1).
func isHopByHop(name string) bool {
	switch name {
	case "Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer",
		"Transfer-Encoding", "Upgrade":
		return true
	}
	return false
}

func copyResponseHeader(h http.Header, resp *http.Response) {
	dropConnectionHeaders(resp.Header)
	for name, values := range resp.Header {
		if own := h[name]; own != nil {
			values = append(own, values...)
		}
		if !isHopByHop(name) {
			h[name] = values
		}
	}

	for name := range resp.Trailer {
		h.Add("Trailer", name)
	}
}

// copyBody copies a response's body, and flushes it whenever the task pauses. Where a middleware hides the pauses, what
// may be a stream is flushed before each read.
func copyBody(w http.ResponseWriter, resp *http.Response) error {
	buf := copyBuffers.Get()
	defer copyBuffers.Put(buf)

	body := resp.Body
	if watched, ok := body.(*judgedBody); ok {
		body = watched.ReadCloser
	}

	direct, seesPauses := body.(*directBody)
	if seesPauses {
		direct.conn.client = w
	}

	flushAlways := !seesPauses && (resp.ContentLength < 0 || isEventStream(resp))
	for {
		if flushAlways {
			flush(w)
		}

		n, err := resp.Body.Read(buf)
		if n > 0 {
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func flush(w http.ResponseWriter) {
	_ = http.NewResponseController(w).Flush() // the next write fails too
}
