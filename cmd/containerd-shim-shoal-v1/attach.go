package main

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// attachServer serves a container's streams on a Unix socket. The daemon connects once per attached client. Without
// clients, output never blocks.
type attachServer struct {
	listener *net.UnixListener // nil if attaching is disabled
	stdin    io.WriteCloser    // nil if the container has no input

	mu      sync.Mutex
	clients map[*attachClient]struct{}
	exited  bool           // the container has exited, so slow clients no longer block output
	closed  bool           // all output was sent
	writers sync.WaitGroup // one writeLoop per client

	stdinMu sync.Mutex // serializes writes to stdin
}

type attachClient struct {
	conn  *net.UnixConn
	queue *shimdata.Queue
}

// startAttachServer listens at path, unless that is empty.
func startAttachServer(path string, stdin io.WriteCloser) (*attachServer, error) {
	srv := &attachServer{stdin: stdin, clients: map[*attachClient]struct{}{}}
	if path == "" {
		return srv, nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}

	srv.listener = l
	go srv.acceptLoop()
	return srv, nil
}

func (srv *attachServer) acceptLoop() {
	for {
		conn, err := srv.listener.AcceptUnix()
		if err != nil {
			return // the server was closed
		}

		client := &attachClient{conn: conn, queue: shimdata.NewQueue()}
		srv.mu.Lock()
		if srv.closed {
			srv.mu.Unlock()
			conn.Close()
			return
		}

		if srv.exited {
			client.queue.LiftLimit()
		}

		client.queue.Push(shimdata.AppendFrame(nil, shimdata.FrameHello, shimdata.EncodeHello(time.Now())))
		srv.clients[client] = struct{}{}
		srv.writers.Go(func() { srv.writeLoop(client) })
		srv.mu.Unlock()

		go srv.readLoop(client)
	}
}

// writeLoop sends frames to a client until it disconnects or the container exits.
func (srv *attachServer) writeLoop(client *attachClient) {
	defer func() {
		client.queue.Drop()
		srv.mu.Lock()
		delete(srv.clients, client)
		srv.mu.Unlock()
		client.conn.Close()
	}()

	for {
		b, more := client.queue.Pop()
		if !more {
			_, _ = client.conn.Write(shimdata.AppendFrame(nil, shimdata.FrameEnd, nil)) // the client may be gone
			return
		}

		if _, err := client.conn.Write(b); err != nil {
			return
		}
	}
}

// readLoop forwards a client's input until it disconnects.
func (srv *attachServer) readLoop(client *attachClient) {
	defer func() {
		client.queue.Drop()
		client.conn.Close()
	}()

	buf := make([]byte, shimdata.MaxFrameSize)
	for {
		kind, data, err := shimdata.ReadFrame(client.conn, buf)
		if err != nil {
			return
		}

		switch kind {
		case shimdata.FrameStdin:
			if srv.stdin == nil {
				continue
			}

			srv.stdinMu.Lock()
			_, _ = srv.stdin.Write(data) // fails when the input was closed
			srv.stdinMu.Unlock()
		case shimdata.FrameEnd:
			if srv.stdin != nil {
				srv.stdinMu.Lock()
				srv.stdin.Close()
				srv.stdinMu.Unlock()
			}
		}
	}
}

// broadcast queues output for all clients. It blocks on clients that are far behind.
func (srv *attachServer) broadcast(kind byte, data []byte) {
	srv.mu.Lock()
	if len(srv.clients) == 0 {
		srv.mu.Unlock()
		return
	}

	clients := make([]*attachClient, 0, len(srv.clients))
	for client := range srv.clients {
		clients = append(clients, client)
	}
	srv.mu.Unlock()

	b := shimdata.AppendFrame(nil, kind, data)
	for _, client := range clients {
		client.queue.Push(b) // dropped if the client is gone
	}
}

// disableBackpressure stops slow clients from blocking the final output of an exited container.
func (srv *attachServer) disableBackpressure() {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	srv.exited = true
	for client := range srv.clients {
		client.queue.LiftLimit()
	}
}

// shutdown closes the server after the last broadcast. It waits up to timeout for clients to receive their output.
func (srv *attachServer) shutdown(timeout time.Duration) {
	if srv.listener != nil {
		srv.listener.Close() // also removes the socket
	}

	srv.mu.Lock()
	srv.closed = true
	for client := range srv.clients {
		client.queue.Finish()
		_ = client.conn.SetWriteDeadline(time.Now().Add(timeout))
	}
	srv.mu.Unlock()

	srv.writers.Wait()
}

// broadcastReader broadcasts everything that is read through it.
type broadcastReader struct {
	src    io.Reader
	server *attachServer
	kind   byte
}

func (r broadcastReader) Read(p []byte) (int, error) {
	n, err := r.src.Read(p)
	if n > 0 {
		r.server.broadcast(r.kind, p[:n])
	}
	return n, err
}

// copyOutput copies a stream to the log and to attached clients until EOF.
func (c *container) copyOutput(stream string, r io.Reader) error {
	from := broadcastReader{src: r, server: c.attach, kind: shimdata.FrameStdout}
	if stream == "stderr" {
		from.kind = shimdata.FrameStderr
	}

	if c.log == nil {
		_, err := io.Copy(io.Discard, struct{ io.Reader }{from})
		return err
	}

	return c.log.Copy(stream, from)
}
