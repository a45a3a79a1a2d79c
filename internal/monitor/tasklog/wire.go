// Package tasklog collects the logs of tasks from across the swarm. Each node serves its own containers' logs, and a
// manager merges them by timestamp: [Reader] for one service or task, [Searcher] for a query.
//
// The package orders lines, resumes after broken connections and reports unreachable nodes. It owns no connections
// and stores no lines. Package control selects the tasks.
package tasklog

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
)

// readPath is the node's route. A POST to it returns a stream of records.
const readPath = "/tasklog/v1/read"

// request asks a node for the log of a task's container.
type request struct {
	TaskID, ContainerID string
	Options             engine.LogOptions
	// Attrs asks for recordAttrs, which older managers cannot read. Older nodes ignore it.
	Attrs bool
}

const (
	// maxRequestBytes limits a request's body.
	maxRequestBytes = 4096
	// maxLineBytes limits a line received from a node. Container logs split lines well below this.
	maxLineBytes = 4 << 20
)

// A record's header holds its kind (1 byte), its time in Unix nanoseconds (8) and its payload's length (4),
// big-endian. A stream without a final recordEnd or recordError was truncated.
const headerSize = 13

const (
	recordEnd    = 0 // no payload
	recordStdout = 1
	recordStderr = 2
	recordError  = 3 // the payload is an error message
	recordAttrs  = 4 // the payload is a JSON object with the attributes of all following lines
)

func appendRecord(b []byte, kind byte, at time.Time, text []byte) []byte {
	b = append(b, kind)
	b = binary.BigEndian.AppendUint64(b, uint64(at.UnixNano()))
	b = binary.BigEndian.AppendUint32(b, uint32(len(text)))
	return append(b, text...)
}

// errTruncated means that a stream ended without a final record.
var errTruncated = errors.New("the connection to the node broke")

// remoteError is a node's failure to read its own log. It is not worth retrying.
type remoteError string

func (e remoteError) Error() string { return string(e) }

// readRecord reads one line. For recordAttrs, the result has Attrs and no Stream. At the end of the log it returns
// io.EOF.
func readRecord(r *bufio.Reader) (engine.LogLine, error) {
	var head [headerSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return engine.LogLine{}, errTruncated
	}

	n := binary.BigEndian.Uint32(head[9:])
	if n > maxLineBytes {
		return engine.LogLine{}, fmt.Errorf("the node sent a line of %d bytes, at most %d", n, maxLineBytes)
	}

	l := engine.LogLine{Time: time.Unix(0, int64(binary.BigEndian.Uint64(head[1:]))).UTC()}
	if n <= uint32(r.Size()) {
		l.Line = make([]byte, n)
		if _, err := io.ReadFull(r, l.Line); err != nil {
			return l, errTruncated
		}
	} else { // grow the buffer as data arrives, so that a bogus length allocates nothing
		var err error
		l.Line, err = io.ReadAll(io.LimitReader(r, int64(n)))
		if err != nil || len(l.Line) < int(n) {
			return l, errTruncated
		}
	}

	switch head[0] {
	case recordStdout:
		l.Stream = "stdout"
	case recordStderr:
		l.Stream = "stderr"
	case recordAttrs:
		var attrs map[string]string
		if err := json.Unmarshal(l.Line, &attrs); err != nil {
			return l, remoteError("malformed log attributes: " + err.Error())
		}

		l.Attrs = attrs
	case recordEnd:
		return l, io.EOF
	case recordError:
		return l, remoteError(l.Line)
	default:
		return l, fmt.Errorf("the node sent an unknown record %d", head[0])
	}

	return l, nil
}

// errorsByStatus maps a node's HTTP status codes to error classes.
var errorsByStatus = map[int]error{
	http.StatusNotFound:  errdefs.ErrNotFound,
	http.StatusForbidden: errdefs.ErrPermissionDenied,
}

func decodeRequest(w http.ResponseWriter, r *http.Request) (request, error) {
	var req request
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequestBytes)).Decode(&req)
	if err == nil && (req.ContainerID == "" || req.TaskID == "") {
		err = errors.New("a task ID and a container ID are required")
	}
	return req, err
}
