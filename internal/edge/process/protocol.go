// Package process runs the edge as a process of its own, so that clients notice neither a restart of shoald nor an
// upgrade. It has both ends: the [Supervisor] in shoald, and [Run] in shoal-edge. It owns the listening sockets and
// never looks at a request.
//
// The two exchange JSON over a Unix socket that only root can open. A new edge gets its first configuration on stdin.
// If an older one runs, the new one takes over its sockets, so that no connection is refused or lost in a backlog:
//
//	new: opSockets   old: sends its sockets, and still serves
//	new: opRetire    old: stops accepting, and responds
//	                 old: closes the connection when it is done with the UDP socket, which two cannot read at once
//
// Every version must understand this exchange.
package process

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/usage"
)

const (
	// callTimeout bounds one request on the control socket, and startTimeout the start of an edge.
	callTimeout  = 5 * time.Second
	startTimeout = 20 * time.Second
	// maxMessageBytes limits a request or response.
	maxMessageBytes = 256 << 20
)

// The operations of a request.
const (
	opSync    = "sync"    // applies Config or Change, if there is one
	opLog     = "log"     // has no response: the connection carries the access log from then on
	opTraffic = "traffic" // likewise: it carries the use of the services that may sleep
	opCounts  = "counts"
	opPreview = "preview" // after the response, the supervisor sends the socket of a preview's connection
	opSockets = "sockets"
	opRetire  = "retire"
	opStop    = "stop"
)

type request struct {
	Op     string
	Config *httproute.Config `json:",omitempty"`
	Change *httproute.Change `json:",omitempty"`
	// Stack and HasTLS describe the connection of opPreview.
	Stack  string `json:",omitempty"`
	HasTLS bool   `json:",omitempty"`
}

type response struct {
	Error   string `json:",omitempty"`
	Program string // see identifyProgram
	Health  httproute.Health
	// Extended is false for an edge that ignores the middlewares which it does not know.
	Extended bool `json:",omitempty"`
	// Instance identifies the edge's process. One that sends it knows request.Change and opLog.
	Instance string `json:",omitempty"`
	// BusyTasks lists the removed tasks that still have open requests.
	BusyTasks []string `json:",omitempty"`
	// Counts is the response to opCounts.
	Counts *usage.EdgeCounts `json:",omitempty"`
}

func (r *response) err() error {
	if r.Error == "" {
		return nil
	}
	return errors.New(r.Error)
}

func writeMessage(w io.Writer, message any) error { return json.NewEncoder(w).Encode(message) }

// readMessage may read ahead, so the peer must wait for a response before it sends another message.
func readMessage(r io.Reader, message any) error {
	return json.NewDecoder(io.LimitReader(r, maxMessageBytes)).Decode(message)
}

var errNotRunning = errors.New("shoal-edge is not running")

// dialControl connects to the running edge, for at most callTimeout.
func dialControl(path string) (*net.UnixConn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path})
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return nil, errNotRunning
	}
	if err != nil {
		return nil, err
	}

	_ = conn.SetDeadline(time.Now().Add(callTimeout)) // fails only on a closed connection
	return conn, nil
}

func call(conn net.Conn, req request) (response, error) {
	var resp response
	err := writeMessage(conn, req)
	if err == nil {
		err = readMessage(conn, &resp)
	}
	if err != nil {
		return resp, fmt.Errorf("shoal-edge does not respond: %w", err)
	}

	return resp, resp.err()
}

// identifyProgram returns a text that changes when the file is replaced.
func identifyProgram(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(info.Sys().(*syscall.Stat_t).Ino, info.Size(), info.ModTime().UnixNano()), nil
}
