package logship

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/internal/engine"
)

var testTime = time.Date(2026, 3, 4, 5, 6, 7, 891234567, time.UTC)

func testContainer() Container {
	return Container{
		ID:      strings.Repeat("ab", 32),
		Name:    "web",
		ImageID: "sha256:1",
		Image:   "hello:1",
		Command: "/hello -v",
		Created: testTime,
		Tag:     "abababababab",
		Extra:   map[string]string{"tier": "front"},
	}
}

func lines(texts ...string) (all []engine.LogLine) {
	for i, s := range texts {
		all = append(all, engine.LogLine{Stream: []string{"stdout", "stderr"}[i%2], Time: testTime, Line: []byte(s)})
	}
	return all
}

// listenPackets starts a datagram server. next returns the next datagram.
func listenPackets(t *testing.T, network, addr string) (boundAddr string, next func() []byte) {
	t.Helper()
	l, err := net.ListenPacket(network, addr)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { l.Close() })
	return l.LocalAddr().String(), func() []byte {
		t.Helper()
		b := make([]byte, 1<<17)
		if err := l.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
			t.Fatal(err)
		}

		n, _, err := l.ReadFrom(b)
		if err != nil {
			t.Fatal(err)
		}

		return b[:n]
	}
}

// listenStreams starts a stream server. next returns the next connection.
func listenStreams(t *testing.T, network, addr string) (boundAddr string, next func() net.Conn) {
	t.Helper()
	l, err := net.Listen(network, addr)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { l.Close() })
	conns := make(chan net.Conn, 4)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			conns <- conn
		}
	}()
	return l.Addr().String(), func() net.Conn {
		t.Helper()
		select {
		case conn := <-conns:
			t.Cleanup(func() { conn.Close() })
			if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
				t.Fatal(err)
			}

			return conn
		case <-time.After(10 * time.Second):
			t.Fatal("nobody connects")
			return nil
		}
	}
}

func send(t *testing.T, driver string, opts map[string]string, l ...engine.LogLine) Sender {
	t.Helper()
	s, err := Open(driver, opts, testContainer())
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { s.Close() })
	if err := s.Send(t.Context(), l); err != nil {
		t.Fatal(err)
	}

	return s
}

func TestSyslog(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}

	stamp := testTime.Local().Format(time.Stamp)
	for format, want := range map[string]string{
		"":        `^<30>` + stamp + ` abababababab\[\d+\]: one$`,
		"rfc3164": `^<30>` + stamp + ` ` + host + ` abababababab\[\d+\]: one$`,
		"rfc5424": `^<30>1 ` + regexp.QuoteMeta(testTime.Local().Format(time.RFC3339)) + ` ` + host +
			` abababababab \d+ abababababab - one$`,
		"rfc5424micro": `^<30>1 2026-03-04T\d\d:06:07\.891234(Z|[+-]\d\d:\d\d) ` + host +
			` abababababab \d+ abababababab - one$`,
	} {
		addr, next := listenPackets(t, "udp", "127.0.0.1:0")
		send(t, "syslog", map[string]string{"syslog-address": "udp://" + addr, "syslog-format": format},
			lines("one\n", "two\n")...)
		if got := next(); !regexp.MustCompile(want).Match(got) {
			t.Errorf("format %q: %q; want %s", format, got, want)
		}

		if got := next(); !bytes.HasPrefix(got, []byte("<27>")) { // stderr has severity "error"
			t.Errorf("format %q: %q", format, got)
		}
	}

	// Over TCP, messages end in a newline and a broken connection is redialed.
	addr, conns := listenStreams(t, "tcp", "127.0.0.1:0")
	s := send(t, "syslog", map[string]string{"syslog-address": "tcp://" + addr, "syslog-facility": "local3"},
		lines("one\n", "two\n")...)
	conn := conns()
	r := bufio.NewReader(conn)
	for _, want := range []string{"<158>", "<155>"} {
		if got, err := r.ReadString('\n'); err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("%q, %v; want %s", got, err, want)
		}
	}

	conn.Close()
	deadline := time.Now().Add(10 * time.Second)
	for s.Send(t.Context(), lines("three\n")) == nil && time.Now().Before(deadline) {
	}

	if err := s.Send(t.Context(), lines("four\n")); err != nil {
		t.Fatal(err)
	}

	if got, err := bufio.NewReader(conns()).ReadString('\n'); err != nil || !strings.HasSuffix(got, ": four\n") {
		t.Errorf("after the connection broke: %q, %v", got, err)
	}

	// A local socket.
	socket := filepath.Join(t.TempDir(), "log")
	_, next := listenPackets(t, "unixgram", socket)
	send(t, "syslog", map[string]string{"syslog-address": "unix://" + socket}, lines("\n", "caf\xe9\n")...) // an empty line is no message
	if got := next(); !bytes.HasSuffix(got, []byte(": caf\xe9")) {
		t.Errorf("%q", got)
	}
}

func TestGELF(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}

	want := func(text string, level int) string {
		b, _ := json.Marshal(map[string]any{"version": "1.1", "host": host, "short_message": text, "level": level, "timestamp": json.Number("1772600767.891"),
			"_container_id": testContainer().ID, "_container_name": "web", "_image_id": "sha256:1", "_image_name": "hello:1", "_command": "/hello -v",
			"_tag": "abababababab", "_created": "2026-03-04T05:06:07.891234567Z", "_tier": "front"})
		return string(b)
	}
	unzip := func(b []byte) string {
		t.Helper()
		z, err := gzip.NewReader(bytes.NewReader(b))
		if err != nil {
			t.Fatal(err)
		}

		text, err := io.ReadAll(z)
		if err != nil {
			t.Fatal(err)
		}

		return string(text)
	}
	addr, next := listenPackets(t, "udp", "127.0.0.1:0")
	send(t, "gelf", map[string]string{"gelf-address": "udp://" + addr}, lines("one\n", "\n", "three\n")...)
	for _, text := range []string{"one", "three"} { // the empty line is skipped
		if d := cmp.Diff(want(text, 6), unzip(next())); d != "" {
			t.Error(d)
		}
	}

	// A message larger than a datagram is chunked.
	long := strings.Repeat("long ", 1000)
	send(t, "gelf", map[string]string{"gelf-address": "udp://" + addr, "gelf-compression-type": "none"},
		lines(long+"\n")...)
	var whole []byte
	for i, count := 0, 1; i < count; i++ {
		b := next()
		if len(b) > 1420 || b[0] != 0x1e || b[1] != 0x0f || int(b[10]) != i {
			t.Fatalf("chunk %d: %d bytes, %x", i, len(b), b[:12])
		}

		count = int(b[11])
		whole = append(whole, b[12:]...)
	}

	if d := cmp.Diff(want(long, 6), string(whole)); d != "" {
		t.Error(d)
	}

	boundAddr, conns := listenStreams(t, "tcp", "127.0.0.1:0")
	send(t, "gelf", map[string]string{"gelf-address": "tcp://" + boundAddr}, lines("one\n", "two\n")...)
	r := bufio.NewReader(conns())
	for i, text := range []string{"one", "two"} {
		if got, err := r.ReadString(0); err != nil || got != want(text, 6-3*i)+"\x00" {
			t.Errorf("%q, %v", got, err)
		}
	}
}

// decodeMsgpack decodes the subset of MessagePack that Fluentd clients send. It follows the specification and shares
// no code with the encoder.
func decodeMsgpack(t *testing.T, r *bufio.Reader) any {
	t.Helper()
	take := func(n int) []byte {
		b := make([]byte, n)
		if _, err := io.ReadFull(r, b); err != nil {
			t.Fatal(err)
		}

		return b
	}
	list := func(n int) []any {
		all := []any{}
		for range n {
			all = append(all, decodeMsgpack(t, r))
		}

		return all
	}
	dict := func(n int) map[string]any {
		all := map[string]any{}
		for range n {
			k := fmt.Sprint(decodeMsgpack(t, r))
			all[k] = decodeMsgpack(t, r)
		}

		return all
	}
	switch c := take(1)[0]; {
	case c>>4 == 0x8:
		return dict(int(c & 0xf))
	case c>>4 == 0x9:
		return list(int(c & 0xf))
	case c>>5 == 0x5:
		return string(take(int(c & 0x1f)))
	case c == 0xd9:
		return string(take(int(take(1)[0])))
	case c == 0xda:
		return string(take(int(binary.BigEndian.Uint16(take(2)))))
	case c == 0xdc:
		return list(int(binary.BigEndian.Uint16(take(2))))
	case c == 0xde:
		return dict(int(binary.BigEndian.Uint16(take(2))))
	case c == 0xce:
		return time.Unix(int64(binary.BigEndian.Uint32(take(4))), 0).UTC()
	case c == 0xd7:
		b := take(9)
		return time.Unix(int64(binary.BigEndian.Uint32(b[1:])), int64(binary.BigEndian.Uint32(b[5:]))).UTC()
	default:
		t.Fatalf("byte %x", c)
		return nil
	}
}

func TestFluentd(t *testing.T) {
	record := func(source, text string) map[string]any {
		return map[string]any{
			"container_id":   testContainer().ID,
			"container_name": "/web",
			"source":         source,
			"log":            text,
			"tier":           "front",
		}
	}
	addr, conns := listenStreams(t, "tcp", "127.0.0.1:0")
	send(t, "fluentd", map[string]string{"fluentd-address": addr}, lines("one\n", "two\n")...)
	second := testTime.Truncate(time.Second)
	want := []any{"abababababab", []any{[]any{second, record("stdout", "one")}, []any{second, record("stderr", "two")}},
		map[string]any{}}
	if d := cmp.Diff(want, decodeMsgpack(t, bufio.NewReader(conns()))); d != "" {
		t.Error(d)
	}

	// With acks enabled, Send succeeds only once the server acknowledges the batch.
	s, err := Open("fluentd", map[string]string{
		"fluentd-address":              "tcp://" + addr,
		"fluentd-request-ack":          "true",
		"fluentd-sub-second-precision": "true",
	},
		testContainer())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	many := make([]string, 40)
	for i := range many {
		many[i] = strings.Repeat("x", 400*i) + "\n"
	}

	many[39] = "cut off"
	for _, acknowledge := range []bool{false, true} {
		sent := make(chan error, 1)
		go func() { sent <- s.Send(t.Context(), lines(many...)) }()
		conn := conns()
		got := decodeMsgpack(t, bufio.NewReader(conn)).([]any)
		events := got[1].([]any)
		if len(events) != 40 || events[39].([]any)[0] != testTime ||
			events[39].([]any)[1].(map[string]any)["partial_message"] != "true" {
			t.Errorf("%d events, the last %v", len(events), events[len(events)-1])
		}

		chunk := got[2].(map[string]any)["chunk"].(string)
		if acknowledge {
			fmt.Fprintf(conn, "\x81\xa3ack\xb8%s", chunk) // 24 characters
		} else {
			conn.Close()
		}

		if err := <-sent; (err == nil) != acknowledge {
			t.Errorf("confirmed: %v; error %v", acknowledge, err)
		}
	}
}

func TestJournald(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "journal")
	_, next := listenPackets(t, "unixgram", socket)
	j := newJournald(socket, Container{
		ID:    testContainer().ID,
		Name:  "web",
		Tag:   "t",
		Image: "i",
		Extra: map[string]string{"com.example.a-b": "two\nlines", "_": "x"},
	})
	defer j.Close()
	if err := j.Send(t.Context(), lines("one\n")); err != nil {
		t.Fatal(err)
	}

	want := "COM_EXAMPLE_A_B\n\x09\x00\x00\x00\x00\x00\x00\x00two\nlines\nCONTAINER_ID=abababababab\nCONTAINER_ID_FULL=" + testContainer().ID +
		"\nCONTAINER_NAME=web\nCONTAINER_TAG=t\n" +
		"IMAGE_NAME=i\nMESSAGE=one\nPRIORITY=6\nSYSLOG_IDENTIFIER=t\nSYSLOG_TIMESTAMP=2026-03-04T05:06:07.891234567Z\n"
	if d := cmp.Diff(want, string(next())); d != "" {
		t.Error(d)
	}
}

func TestBadOptions(t *testing.T) {
	for _, test := range []struct{ driver, option, value, message string }{
		{"awslogs", "a", "b", "logger: no log driver named 'awslogs' is registered"},
		{"syslog", "gelf-address", "udp://a:1", "unknown log opt 'gelf-address' for syslog log driver"},
		{"syslog", "syslog-address", "http://a", "syslog-address should be in form proto://address"},
		{"syslog", "syslog-address", "tcp://a/b", "has a path"},
		{"syslog", "syslog-facility", "nonsense", "invalid syslog facility"},
		{"syslog", "syslog-format", "nonsense", "invalid syslog format"},
		{"gelf", "tag", "x", "gelf-address is a required parameter"},
		{"gelf", "gelf-address", "udp://a", "names no port"},
		{"fluentd", "fluentd-request-ack", "maybe", "neither true nor false"},
		{"fluentd", "fluentd-address", "udp://a:1", "fluentd-address should be in form proto://address"},
	} {
		_, err := Open(test.driver, map[string]string{test.option: test.value}, testContainer())
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), test.message) {
			t.Errorf("%s %s=%s: %v; want %q", test.driver, test.option, test.value, err, test.message)
		}
	}
}

// Canceling a send that fails at the same moment must not touch the closed connection.
func TestCancelDuringAFailingSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, _ := net.Pipe()
		lc := lazyConn{conn: conn}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		err := lc.withConn(ctx, func(net.Conn) error { cancel(); return io.ErrClosedPipe })
		synctest.Wait()
		if !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("error %v", err)
		}
	})
}

func TestCheckTuning(t *testing.T) {
	for option, values := range map[string]struct{ good, bad string }{
		"fluentd-buffer-limit":             {"8m", "much"},
		"fluentd-max-retries":              {"3", "2147483648"},
		"fluentd-retry-wait":               {"1s", "5"},
		"fluentd-write-timeout":            {"", "-1s"},
		"fluentd-async-reconnect-interval": {"0", "1ms"},
	} {
		if err := CheckTuning(map[string]string{option: values.good}); err != nil {
			t.Error(err)
		}
		if err := CheckTuning(map[string]string{option: values.bad}); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s=%s: %v", option, values.bad, err)
		}
	}
}

func TestLastPieceOfALine(t *testing.T) {
	piece := lines("caf\xe9\n")
	piece[0].Partial = engine.PartialLine{ID: "p", Ordinal: 2, Last: true}

	addr, conns := listenStreams(t, "tcp", "127.0.0.1:0")
	send(t, "fluentd", map[string]string{"fluentd-address": addr}, piece...)
	got := fmt.Sprint(decodeMsgpack(t, bufio.NewReader(conns())))
	if !strings.Contains(got, "log:caf\xe9 partial_id:p partial_last:true partial_message:true partial_ordinal:2") {
		t.Errorf("fluentd got %q", got)
	}

	socket := filepath.Join(t.TempDir(), "journal")
	_, next := listenPackets(t, "unixgram", socket)
	j := newJournald(socket, testContainer())
	defer j.Close()
	if err := j.Send(t.Context(), piece); err != nil {
		t.Fatal(err)
	}

	if got := string(next()); !strings.Contains(got, "CONTAINER_PARTIAL_ID=p\nCONTAINER_PARTIAL_LAST=true\nCONTAINER_PARTIAL_ORDINAL=2\n") {
		t.Errorf("journald got %q", got)
	}
}
