package images

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// slowServer takes pause for its response and for each byte of its endless body.
type slowServer struct {
	pause time.Duration
	ctx   context.Context // of the request
}

func (s *slowServer) RoundTrip(r *http.Request) (*http.Response, error) {
	s.ctx = r.Context()
	if _, err := s.Read(nil); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(s)}, nil
}

func (s *slowServer) Read(b []byte) (int, error) {
	select {
	case <-time.After(s.pause):
		return min(len(b), 1), nil
	case <-s.ctx.Done():
		return 0, s.ctx.Err()
	}
}

func TestOnlyASilentServerStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = time.Minute
		server := &slowServer{pause: limit / 2}
		client := &http.Client{Transport: stallTransport{server, limit}}
		resp, err := client.Get("http://registry.test")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		buf := make([]byte, 10)
		if _, err := io.ReadFull(resp.Body, buf); err != nil {
			t.Fatalf("a slow body: %v", err)
		}

		<-time.After(2 * limit)
		if _, err := resp.Body.Read(buf); err != nil {
			t.Fatalf("a slow reader: %v", err)
		}

		server.pause = 2 * limit
		if _, err := resp.Body.Read(buf); !errors.Is(err, errStalled) {
			t.Errorf("silence in the body: %v", err)
		}
		if _, err := client.Get("http://registry.test"); !errors.Is(err, errStalled) {
			t.Errorf("silence before the response: %v", err)
		}
	})
}
