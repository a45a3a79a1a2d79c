package httpapi

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// singleListener accepts one connection, then fails.
type singleListener struct{ conn net.Conn }

func (l *singleListener) Accept() (net.Conn, error) {
	if l.conn == nil {
		return nil, net.ErrClosed
	}

	conn := l.conn
	l.conn = nil
	return conn, nil
}

func (*singleListener) Close() error   { return nil }
func (*singleListener) Addr() net.Addr { return nil }

func TestBodiesHaveADeadline(t *testing.T) {
	// The handler takes a day to respond, which the deadline must allow.
	handler := LimitBodyTime(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/unread" {
			w.WriteHeader(http.StatusNotFound)
			return
		}

		_, _ = io.Copy(io.Discard, r.Body)
		select {
		case <-time.After(24 * time.Hour):
		case <-r.Context().Done():
			status, _ := explainCancel(r.Context(), r.Context().Err())
			w.WriteHeader(status)
		}
	}))

	for _, tc := range []struct {
		request string
		sent    int           // of ten bytes
		pause   time.Duration // before each
		want    int
	}{
		{"POST /containers/create", 5, 0, 408},
		{"POST /v1.50/services/create", 10, 25 * time.Second, 408},
		{"POST /exec/1/start", 5, 0, 408},
		{"POST /exec/1/start", 10, 0, 200},
		{"POST /unread", 5, 0, 404},
		{"POST /images/load", 5, 0, 408},
		{"POST /images/load", 10, 10 * time.Minute, 200},
		{"POST /images/create", 10, 10 * time.Minute, 200},
		{"POST /v1.50/build", 10, 10 * time.Minute, 200},
		{"PUT /containers/a/archive", 10, 10 * time.Minute, 200},
	} {
		synctest.Test(t, func(t *testing.T) {
			var sender sync.WaitGroup
			defer sender.Wait()

			client, server := net.Pipe()
			defer client.Close()

			_ = http.Serve(&singleListener{server}, handler)
			sender.Go(func() {
				fmt.Fprintf(client, "%s HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n", tc.request)
				for range tc.sent {
					<-time.After(tc.pause)
					fmt.Fprint(client, "x")
				}
			})

			resp, err := http.ReadResponse(bufio.NewReader(client), nil)
			if err != nil || resp.StatusCode != tc.want {
				t.Errorf("%+v: %+v, %v", tc, resp, err)
			}

			<-time.After(time.Second) // the server lingers before it closes
		})
	}
}
