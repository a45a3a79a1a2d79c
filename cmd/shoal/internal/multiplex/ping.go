package multiplex

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"regexp"
	"sync"
)

// headerPing carries the daemon's answer to a ping in the acceptance, in hex. Every command begins with one, and so
// gets back the round trip that the acceptance has cost.
const headerPing = "Ping"

// plainPing matches a ping without a header that could change its answer.
var plainPing = regexp.MustCompile(`^HEAD /_ping HTTP/1\.1\r\n((Host|User-Agent): .*\r\n)*\r\n$`)

// fetchPing returns the daemon's answer, or nil. The client's own ping then finds the error.
func fetchPing(conn net.Conn) []byte {
	_, _ = io.WriteString(conn, "HEAD /_ping HTTP/1.1\r\n"+requestRest)
	resp, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: http.MethodHead})
	if err != nil || resp.StatusCode != http.StatusOK {
		return nil
	}

	answer, _ := httputil.DumpResponse(resp, false)
	return answer
}

// firstStream answers its first request itself, if that is a plain ping.
type firstStream struct {
	stream
	answer  *bytes.Buffer
	once    sync.Once
	decided chan struct{}
}

// decide reports whether request is the first, and gets the answer.
func (s *firstStream) decide(request []byte) (isAnswered bool) {
	s.once.Do(func() {
		isAnswered = plainPing.Match(request)
		if !isAnswered {
			s.answer.Reset()
		}
		close(s.decided)
	})
	return isAnswered
}

func (s *firstStream) Write(p []byte) (int, error) {
	if s.decide(p) {
		return len(p), nil
	}
	return s.stream.Write(p)
}

func (s *firstStream) Read(p []byte) (int, error) {
	<-s.decided
	if s.answer.Len() > 0 {
		return s.answer.Read(p)
	}
	return s.stream.Read(p)
}

func (s *firstStream) CloseWrite() error {
	s.decide(nil)
	return s.stream.CloseWrite()
}

func (s *firstStream) Close() error {
	s.decide(nil)
	return s.stream.Close()
}
