package httpapi

import (
	"encoding/json"
	"net/http"
	"sync"

	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/jsonstream"
)

// jsonLineWriter streams JSON values, one per line, and flushes after each.
type jsonLineWriter struct{ call *call }

func (w jsonLineWriter) write(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}

	if w.call.w.status == 0 {
		w.call.w.Header().Set("Content-Type", types.MediaTypeJSON)
		w.call.w.WriteHeader(http.StatusOK)
	}

	_, err = w.call.w.Write(append(b, '\r', '\n'))
	if err != nil {
		return err
	}

	w.call.w.Flush()
	return nil
}

// progressWriter streams the progress messages of a pull, push or build. It is safe for concurrent use.
type progressWriter struct {
	mu  sync.Mutex
	out jsonLineWriter
}

func (p *progressWriter) send(m jsonstream.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.out.write(m) // a disconnect cancels the transfer's context
}

func (p *progressWriter) finish(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.finish(p.out.call, err)
}

// finish returns err if nothing has been sent yet, so that it becomes an HTTP error. Otherwise it sends err as the
// stream's last message.
func (w jsonLineWriter) finish(c *call, err error) error {
	if err == nil || c.w.status == 0 {
		return err
	}
	return w.write(struct {
		Error   *jsonstream.Error `json:"errorDetail"`
		Message string            `json:"error"` // for clients older than 1.10
	}{&jsonstream.Error{Message: err.Error()}, err.Error()})
}
