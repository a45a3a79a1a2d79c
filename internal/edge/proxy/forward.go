package proxy

import (
	"io"
	"net/http"

	"golang.org/x/net/http/httpguts"
)

// isSimple reports whether r can take the direct path.
func isSimple(r *http.Request) bool {
	return r.ContentLength == 0 && isSafe(r.Method) && r.Header["Upgrade"] == nil
}

// forwardSimple forwards a GET or HEAD without a body or an upgrade, as [httputil.ReverseProxy] would. Nothing refers
// to such a request once it has its response, so neither needs to be copied.
func (u *upstream) forwardSimple(w http.ResponseWriter, r *http.Request, onError errorHandler) {
	for name, values := range r.Header {
		if name == "Te" && httpguts.HeaderValuesContainsToken(values, "trailers") {
			r.Header.Set(name, "trailers")
		} else if isHopByHop(name) {
			delete(r.Header, name)
		}
	}

	r.Body = nil
	if u.spec.ReplaceHost {
		r.Host = ""
	}

	resp, err := u.RoundTrip(r)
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

	for name, values := range resp.Trailer {
		h[http.TrailerPrefix+name] = values
	}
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

// copyBody copies a response's body. One of unknown length may be a stream, so it is flushed before each read.
// Any other is flushed when the task pauses.
func copyBody(w http.ResponseWriter, resp *http.Response) error {
	buf := copyBuffers.Get()
	defer copyBuffers.Put(buf)

	stream := resp.ContentLength < 0 || isEventStream(resp)
	direct, _ := resp.Body.(*directBody)
	for {
		if stream || direct != nil && direct.isPausing() {
			_ = http.NewResponseController(w).Flush() // the next write fails too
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
