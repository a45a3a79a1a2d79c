package proxy

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"
)

// halfCloseTimeout is how long a task may take to respond after its client has closed its side of the connection.
const halfCloseTimeout = time.Minute

// lifetimeOf returns the context that ends the forwarding of r, and whether that outlasts r's own.
//
// The server of HTTP/1 cancels a request as soon as its client stops sending. Such a client may have left, or may wait
// for the response. A request that changes something must reach its task in either case.
func lifetimeOf(r *http.Request) (ctx context.Context, survivesHalfClose bool) {
	if r.ProtoMajor == 1 && !isRepeatable(r) {
		if client, ok := r.Context().Value(trackedConnKey{}).(*trackedConn); ok {
			return client.open, true
		}
	}
	return r.Context(), false
}

// followClient ends c when r's client leaves, and passes a half-close on. stop ends that, and reports whether c is
// untouched.
func (c *directConn) followClient(r *http.Request) (stop func() bool) {
	lifetime, survivesHalfClose := lifetimeOf(r)
	stopAborting := context.AfterFunc(lifetime, c.abort)
	if !survivesHalfClose {
		return stopAborting
	}

	begun := make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) })
	c.onSent = begin
	stopPassing := context.AfterFunc(r.Context(), func() {
		<-begun
		c.closeWriteAfterRequest()
	})

	return func() bool {
		begin()
		notAborted := stopAborting()
		return stopPassing() && notAborted
	}
}

// closeWriteAfterRequest tells the task that the client has stopped sending. As on a published port, the task decides
// whether it still responds.
func (c *directConn) closeWriteAfterRequest() {
	if u := c.upload.Load(); u != nil {
		<-u.done
	}

	// These calls fail only on a closed connection.
	_ = c.conn.Conn.(*net.TCPConn).CloseWrite()
	_ = c.conn.SetReadDeadline(time.Now().Add(halfCloseTimeout))
}
