package logquery

import (
	"errors"
	"strings"
	"time"
)

// The streams of lines.
const (
	Stdout = "stdout"
	Stderr = "stderr"
	// Access holds the edge's lines about requests. It is also the Slot of their [Source].
	Access = "access"
)

// NoService is the service in whose access log the requests without a route are. No service can have this name.
const NoService = "(edge)"

// AccessDelay is how long after its time a line of [Access] is assumed to be in its file.
const AccessDelay = 1500 * time.Millisecond

// IsAccess reports whether s is a service's access log rather than a task.
func (s Source) IsAccess() bool { return s.Slot == Access }

// expandStreams returns the list of streams that the value of a term stands for.
func expandStreams(value string) (string, error) {
	streams := strings.Split(value, ",")
	for i, stream := range streams {
		switch stream {
		case Stdout, Stderr, Access:
		case "all":
			streams[i] = Stdout + "," + Stderr + "," + Access
		default:
			return "", errors.New("the streams are stdout and stderr, access for the edge's requests, and all")
		}
	}
	return strings.Join(streams, ","), nil
}

// SelectsStream reports whether q covers a stream. A parsed query covers [Access] only if it names it.
func (q *Query) SelectsStream(stream string) bool {
	f := q.filters["stream"]
	isUnasked := stream == Access && q.omitsAccess && f.include == nil
	return !isUnasked && f.allows(stream)
}

// NamesWholeLogs reports whether q names services, stacks, tasks, nodes or the access log, and has no condition on
// single lines.
func (q *Query) NamesWholeLogs() bool {
	namesSome := len(q.filters) > 1 || len(q.filters) == 1 && !q.SelectsStream(Stdout) && q.SelectsStream(Access)
	if _, byStream := q.filters["stream"]; !byStream {
		namesSome = len(q.filters) > 0
	}

	return namesSome && q.SelectsStream(Stdout) == q.SelectsStream(Stderr) &&
		len(q.terms) == 0 && q.Since == 0 && q.Until == noEnd
}

// IncludeAccess makes q cover [Access] too, unless its terms exclude that.
func (q *Query) IncludeAccess() { q.omitsAccess = false }
