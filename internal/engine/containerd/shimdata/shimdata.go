// Package shimdata defines the formats that the daemon and a container's shim share: the shim's output settings
// ([Target], passed in the task's stdout URL), the exit file ([Exit]), the json-file log and the frames of the attach
// socket. Exits and logs go through files, because either process may be down when the other needs it.
//
// It manages no processes or containers. It is linked into the shim, so it keeps its imports small.
package shimdata

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/lib/durable"
)

// LeaseVariable is set in the environment of a shim whose stdin is a pipe from the daemon. When that closes, a shim
// without containers exits, because no other daemon would find it.
const LeaseVariable = "SHOAL_SHIM_LEASE"

// urlScheme marks a stdout URL that carries a Target.
const urlScheme = "jsonlog"

// Target configures the streams and output files of one container's shim.
type Target struct {
	Log     string // path of the json-file log; empty discards the output
	Exit    string // path of the exit file
	Attach  string // path of the attach socket; empty for none
	Stdin   bool   // keep stdin open until a client closes it
	MaxSize int64  // bytes after which the log is rotated; 0 means never
	MaxFile int    // number of log files kept, including the current one; at least 1
	// Compress enables compression of rotated files.
	Compress bool
	// Buffer is how many bytes may be queued for the disk before lines are dropped. With 0, the container blocks
	// instead.
	Buffer int64
	Attrs  json.RawMessage // JSON object added to each entry, or nil
	// Extended adds Raw and Partial to entries. It is off for json-file, whose files other programs read.
	Extended bool
	// Keep moves the files that rotation would delete to [SpoolDir].
	Keep bool
}

// URL encodes t as a task's stdout URL.
func (t Target) URL() string {
	q := url.Values{}
	q.Set("exit", t.Exit)
	if t.Attach != "" {
		q.Set("attach", t.Attach)
	}

	if t.Stdin {
		q.Set("stdin", "1")
	}

	if t.MaxSize > 0 {
		q.Set("max-size", strconv.FormatInt(t.MaxSize, 10))
		q.Set("max-file", strconv.Itoa(max(1, t.MaxFile)))
	}

	if t.Compress {
		q.Set("compress", "1")
	}

	if t.Extended {
		q.Set("extended", "1")
	}

	if t.Keep {
		q.Set("keep", "1")
	}

	if t.Buffer > 0 {
		q.Set("buffer", strconv.FormatInt(t.Buffer, 10))
	}

	if len(t.Attrs) > 0 {
		q.Set("attrs", string(t.Attrs))
	}

	return (&url.URL{Scheme: urlScheme, Path: t.Log, RawQuery: q.Encode()}).String()
}

// ParseTarget decodes a stdout URL. ok is false if s does not carry a Target.
func ParseTarget(s string) (t Target, ok bool, err error) {
	u, err := url.Parse(s)
	if err != nil || u.Scheme != urlScheme {
		return Target{}, false, nil
	}

	q := u.Query()
	t = Target{
		Log:     u.Path,
		Exit:    q.Get("exit"),
		Attach:  q.Get("attach"),
		Stdin:   q.Get("stdin") == "1",
		MaxFile: 1,
	}
	if v := q.Get("max-size"); v != "" {
		t.MaxSize, err = strconv.ParseInt(v, 10, 64)
		if err != nil || t.MaxSize < 0 {
			return Target{}, true, fmt.Errorf("invalid max-size %q in %s", v, s)
		}
	}

	if v := q.Get("max-file"); v != "" {
		t.MaxFile, err = strconv.Atoi(v)
		if err != nil || t.MaxFile < 1 {
			return Target{}, true, fmt.Errorf("invalid max-file %q in %s", v, s)
		}
	}

	t.Extended = q.Get("extended") == "1"
	t.Keep = q.Get("keep") == "1"
	t.Compress = q.Get("compress") == "1"
	if v := q.Get("buffer"); v != "" {
		t.Buffer, err = strconv.ParseInt(v, 10, 64)
		if err != nil || t.Buffer < 0 {
			return Target{}, true, fmt.Errorf("invalid buffer %q in %s", v, s)
		}
	}

	if v := q.Get("attrs"); v != "" {
		t.Attrs = json.RawMessage(v)
		if !json.Valid(t.Attrs) {
			return Target{}, true, fmt.Errorf("invalid attrs %q in %s", v, s)
		}
	}

	if t.Exit == "" {
		return Target{}, true, fmt.Errorf("no exit path in %s", s)
	}

	return t, true, nil
}

// Exit records how a container's main process exited.
type Exit struct {
	Pid       int       `json:"pid"`
	Code      int       `json:"code"` // 128 + the signal number if it was killed
	At        time.Time `json:"at"`
	OOMKilled bool      `json:"oomKilled,omitempty"` // any process in its cgroup was OOM-killed
}

const exitFormat = durable.Format(1)

// WriteExit writes e to path atomically, even across a power failure.
func WriteExit(path string, e Exit) error { return exitFormat.Write(path, e) }

// ReadExit reads an exit file. The error matches os.ErrNotExist if the process has not exited yet.
func ReadExit(path string) (Exit, error) {
	var e Exit
	if err := exitFormat.Read(path, &e); err != nil {
		return Exit{}, err
	}

	return e, nil
}
