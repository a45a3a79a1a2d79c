package node

import (
	"io"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// connectToSocket returns both ends of a connection to the API's socket.
func connectToSocket(t *testing.T) (server, client net.Conn) {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "s")})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	if client, err = net.Dial("unix", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })

	if server, err = (socketListener{l}).Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })

	return server, client
}

func TestSocketHoldsOutput(t *testing.T) {
	const upgraded, ok, output = "HTTP/1.1 101 UPGRADED\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n", "hello\n"
	tests := []struct {
		name, header  string
		delay         time.Duration // until the client's first read
		first, second string        // what its reads get
	}{
		{"slow client", upgraded, headerReadTimeout / 2, upgraded, output},
		{"stalled client", upgraded, 2 * headerReadTimeout, upgraded + output, ""},
		{"no upgrade", ok, 0, ok + output, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			server, client := connectToSocket(t)
			synctest.Test(t, func(t *testing.T) {
				go func() {
					defer server.Close()
					for _, s := range []string{tt.header, output} {
						if _, err := io.WriteString(server, s); err != nil {
							t.Error(err)
						}
					}
				}()

				time.Sleep(tt.delay)
				synctest.Wait()
				buf := make([]byte, 1024)
				if n, err := client.Read(buf); string(buf[:n]) != tt.first {
					t.Errorf("first read: got %q, %v; want %q", buf[:n], err, tt.first)
				}

				time.Sleep(headerReadTimeout / 4)
				if rest, err := io.ReadAll(client); string(rest) != tt.second {
					t.Errorf("then: got %q, %v; want %q", rest, err, tt.second)
				}
			})
		})
	}
}
