// Package previewcall carries a preview's calls to its own address from a node without the edge, through a manager, to
// a node with the edge. See docs/internals/design/git-and-previews.md.
package previewcall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

// Path takes a POST with the parameters "stack" and "tls", and upgrades it to the task's connection. Managers serve it
// to nodes, and nodes to managers.
const Path = "/preview/v1/call"

const (
	// maxCalls leaves most of a link's streams to the swarm itself.
	maxCalls    = 128
	openTimeout = 15 * time.Second
)

// Sender is the end on the task's node.
type Sender struct {
	Log  *slog.Logger
	open atomic.Int32
}

// Send relays a copy of conn in the background, until either end or the link closes. The caller closes its copy.
func (s *Sender) Send(manager http.RoundTripper, conn *net.TCPConn, stack string, hasTLS bool) error {
	if s.open.Load() >= maxCalls {
		return fmt.Errorf("this node already relays %d connections of previews", maxCalls)
	}

	file, err := conn.File()
	if err != nil {
		return err
	}
	task, err := toConn(file)
	if err != nil {
		return err
	}

	s.open.Add(1)
	go func() {
		defer s.open.Add(-1)
		defer task.Close()

		edge, err := openStream(manager, stack, hasTLS)
		if err != nil {
			s.Log.Debug("failed to relay a preview's connection to the edge", "stack", stack, "error", err)
			return
		}
		join(task, edge)
	}()
	return nil
}

func openStream(manager http.RoundTripper, stack string, hasTLS bool) (io.ReadWriteCloser, error) {
	ctx, cancel := context.WithTimeout(context.Background(), openTimeout)
	defer cancel()

	query := url.Values{"stack": {stack}, "tls": {strconv.FormatBool(hasTLS)}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://manager"+Path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}

	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	resp, err := manager.RoundTrip(req)
	if err != nil {
		return nil, err
	}

	stream, isUpgraded := resp.Body.(io.ReadWriteCloser)
	if !isUpgraded {
		resp.Body.Close()
		return nil, errors.New("the manager answered " + resp.Status)
	}
	return stream, nil
}

// Receive is the end on the edge's node. pass gives the edge a copy of a socket. After an error, the caller responds.
func Receive(w http.ResponseWriter, r *http.Request, pass func(conn net.Conn, stack string, hasTLS bool) error) error {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}

	edge, err := toConn(os.NewFile(uintptr(pair[0]), "edge"))
	if err != nil {
		return errors.Join(err, syscall.Close(pair[1]))
	}
	defer edge.Close()

	passed, err := toConn(os.NewFile(uintptr(pair[1]), "preview"))
	if err != nil {
		return err
	}

	err = pass(passed, r.URL.Query().Get("stack"), r.URL.Query().Get("tls") == "true")
	passed.Close()
	if err != nil {
		return err
	}

	task, _, err := http.NewResponseController(w).Hijack() // the sender waits for the response, so nothing is buffered
	if err != nil {
		return err
	}

	// If this fails, join ends at once.
	_, _ = io.WriteString(task, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
	join(task, edge)
	return nil
}

func toConn(socket *os.File) (net.Conn, error) {
	defer socket.Close()
	return net.FileConn(socket)
}

// join copies in both directions until one ends, and closes both connections.
func join(task, edge io.ReadWriteCloser) {
	defer task.Close()
	defer edge.Close()

	go func() {
		_, _ = io.Copy(edge, task) // the ends notice a broken connection
		edge.Close()
	}()
	_, _ = io.Copy(task, edge)
}
