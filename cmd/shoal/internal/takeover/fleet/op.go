package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/moby/moby/client"
)

const (
	// opPrefix begins the paths that are not Docker's.
	opPrefix = "/takeover/"
	// maxMessageSize limits a request or a response, in bytes.
	maxMessageSize = 256 << 20
)

// Op names something that a node does on request. Both messages travel as JSON, and only through memory.
type Op[In, Out any] string

// Call has a node do the operation. It does not retry, and only ctx limits its time.
func (op Op[In, Out]) Call(ctx context.Context, n *Node, in In) (out Out, err error) {
	body, err := json.Marshal(in)
	if err != nil {
		return out, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+opPrefix+string(op),
		bytes.NewReader(body))
	if err != nil {
		return out, err
	}

	resp, err := n.Transport.RoundTrip(req)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()

	body, err = io.ReadAll(io.LimitReader(resp.Body, maxMessageSize))
	if err != nil {
		return out, err
	}
	if resp.StatusCode != http.StatusOK {
		return out, errors.New(strings.TrimSpace(string(body)))
	}

	err = json.Unmarshal(body, &out)
	return out, err
}

// Handle makes a host answer the operation. Calls may overlap. The context ends when the caller leaves, and the
// container ends only after do has returned.
func (op Op[In, Out]) Handle(h *Host, do func(context.Context, In) (Out, error)) {
	h.HandleFunc(opPrefix+string(op), func(w http.ResponseWriter, r *http.Request) {
		var in In
		var out Out
		body, err := io.ReadAll(io.LimitReader(r.Body, maxMessageSize))
		if err == nil {
			err = json.Unmarshal(body, &in)
		}
		if err == nil {
			out, err = do(r.Context(), in)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}

		_ = json.NewEncoder(w).Encode(out) // the caller may be gone
	})
}

// Host is a node's end. It runs as root in the machine's PID and network namespaces, and paths are the machine's.
type Host struct {
	http.ServeMux

	// Shoal and Docker are the Engine APIs of this machine.
	Shoal, Docker client.APIClient
}

// opFacts takes the ID that the machine's shoald must have.
const opFacts Op[string, Facts] = "facts"
