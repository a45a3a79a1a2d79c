package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"time"

	"github.com/vishvananda/netns"
)

// Dial connects from a lab namespace to an IP address and port. Any goroutine may use the connection.
func Dial(ctx context.Context, namespace, network, addr string) (net.Conn, error) {
	var conn net.Conn
	err := inNamespace(namespace, func() error {
		// A literal IP address is dialed on the calling thread, so the socket is created in the namespace.
		d := net.Dialer{FallbackDelay: -1}
		var err error
		conn, err = d.DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// Listen listens on a TCP address in a lab namespace.
func Listen(namespace, addr string) (listener net.Listener, err error) {
	err = inNamespace(namespace, func() (err error) {
		listener, err = net.Listen("tcp", addr)
		return err
	})
	return listener, err
}

// HTTPClient returns a client that connects from a lab namespace, with a new connection for every request.
func HTTPClient(namespace string, timeout time.Duration) *http.Client {
	return &http.Client{Timeout: timeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return Dial(ctx, namespace, network, addr)
		},
	}}
}

// getPage returns an error unless url responds with 200.
func getPage(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}

	return nil
}

// inNamespace calls fn in a named namespace; see [Within].
func inNamespace(namespace string, fn func() error) error { return Within(nsPath(namespace), fn) }

// Within calls fn on a thread in the network namespace at file, such as /proc/PID/ns/net. If the thread cannot return
// to its original namespace, it stays locked and exits with its goroutine, so nothing else runs on it.
func Within(file string, fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		original, err := netns.Get()
		if err != nil {
			done <- err
			return
		}
		defer original.Close()

		target, err := netns.GetFromPath(file)
		if err != nil {
			done <- fmt.Errorf("network namespace %s: %w", file, err)
			return
		}
		defer target.Close()

		if err := netns.Set(target); err != nil {
			done <- fmt.Errorf("network namespace %s: %w", file, err)
			return
		}

		err = fn()
		if netns.Set(original) == nil {
			runtime.UnlockOSThread()
		}

		done <- err
	}()
	return <-done
}
