package tunnel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
)

// connect returns the two ends of a TCP connection.
func connect(t *testing.T) (a, b *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	a, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err == nil {
		b, err = l.AcceptTCP()
	}
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

// fixture is a tunnel whose server dials what the test gives it.
type fixture struct {
	*Client
	t        *testing.T
	targets  chan Conn
	forwards sync.WaitGroup
}

func newFixture(t *testing.T, dialErr error) *fixture {
	near, far := connect(t)
	f := &fixture{Client: NewClient(near), t: t, targets: make(chan Conn)}

	var server sync.WaitGroup
	server.Go(func() {
		Serve(t.Context(), far, func(context.Context) (Conn, error) {
			if dialErr != nil {
				return nil, dialErr
			}
			return <-f.targets, nil
		})
	})

	t.Cleanup(server.Wait)
	return f
}

// open returns the user's and the target's end of a connection through the tunnel.
func (f *fixture) open() (user, target *net.TCPConn) {
	user, local := connect(f.t)
	remote, target := connect(f.t)
	f.forwards.Go(func() { _ = f.Forward(local) })
	f.targets <- remote
	return user, target
}

func TestEitherSideMayCloseItsHalfFirst(t *testing.T) {
	f := newFixture(t, nil)
	text := strings.Repeat("more than a window ", 100_000)

	for _, userFirst := range []bool{true, false} {
		first, second := f.open()
		if !userFirst {
			first, second = second, first
		}

		for _, pair := range [][2]*net.TCPConn{{first, second}, {second, first}} {
			go func() {
				_, _ = io.WriteString(pair[0], text)
				_ = pair[0].CloseWrite()
			}()
			if got, err := io.ReadAll(pair[1]); err != nil || string(got) != text {
				t.Errorf("user first: %t: got %d bytes and %v, want %d", userFirst, len(got), err, len(text))
			}
		}
	}

	f.forwards.Wait()
}

func TestStalledConnectionHoldsUpNoOtherAndEndsWithItsUser(t *testing.T) {
	f := newFixture(t, nil)
	stalled, flooder := f.open()
	flooded := make(chan struct{})
	go func() {
		defer close(flooded)
		for err := error(nil); err == nil; {
			_, err = flooder.Write(make([]byte, 1<<20))
		}
	}()

	for i := range 50 {
		user, target := f.open()
		fmt.Fprint(target, i)
		target.Close()
		if got, err := io.ReadAll(user); err != nil || string(got) != fmt.Sprint(i) {
			t.Fatalf("got %q and %v, want %d", got, err, i)
		}
		user.Close()
	}

	stalled.Close()
	<-flooded
	f.forwards.Wait()
}

func TestLossIsNoEndOfData(t *testing.T) {
	for name, lose := range map[string]func(*fixture, *net.TCPConn){
		"the tunnel": func(f *fixture, _ *net.TCPConn) { f.Close() },
		"the target": func(_ *fixture, target *net.TCPConn) { reset(target) },
	} {
		f := newFixture(t, nil)
		user, target := f.open()
		fmt.Fprint(target, "x")
		_, _ = user.Read(make([]byte, 1))

		lose(f, target)
		if _, err := io.ReadAll(user); err == nil {
			t.Errorf("after the loss of %s, the user read a regular end", name)
		}
	}
}

func TestErrorsOfTheDial(t *testing.T) {
	_, local := connect(t)
	if err := newFixture(t, errors.New("refused")).Forward(local); fmt.Sprint(err) != "refused" {
		t.Errorf("got %v, want the server's text", err)
	}
	if err := newFixture(t, fmt.Errorf("stopped: %w", ErrGone)).Forward(local); !errors.Is(err, ErrGone) {
		t.Errorf("got %v, want ErrGone", err)
	}
}

func FuzzReadFrame(f *testing.F) {
	f.Add([]byte("\x00\x02ab\x00\x00"))
	f.Add([]byte("\xff\xff"))
	f.Fuzz(func(t *testing.T, input []byte) {
		data, err := readFrame(bytes.NewReader(input), make([]byte, maxFrameSize))
		var again bytes.Buffer
		if err == nil && (writeFrame(&again, data) != nil || !bytes.HasPrefix(input, again.Bytes())) {
			t.Errorf("read %q from %q", data, input)
		}
	})
}
