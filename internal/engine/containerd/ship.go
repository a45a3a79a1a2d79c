package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/logship"
)

// A container whose output goes to a log server writes it to a log file like any other. From there it is sent, by this
// process and not by the shim: so a server that is slow or away holds up no container, what it missed is sent later, also
// by another daemon, and `logs` works.

const (
	shipBatch = 512              // lines at most that are sent at once
	shipSaves = time.Second      // how often at most it is written down how far a container's lines were sent
	shipAgain = time.Second      // the first pause after a server did not take lines; each is twice as long
	shipPause = 30 * time.Second // the longest
	// A container that is removed waits for its last lines to be taken, but not for a server that is away.
	shipLast, shipLastAway = 10 * time.Second, time.Second
)

// shipments are the containers whose lines are being sent.
type shipments struct {
	mu   sync.Mutex
	byID map[string]*shipment
}

type shipment struct {
	cancel context.CancelFunc
	again  bool // the container has started once more
	away   atomic.Bool
	done   chan struct{}
}

// ship sends what c writes, and has written and was not sent yet, if that goes to a server.
func (e *Engine) ship(c *ledger.Container) {
	if !logship.Is(c.HostConfig.LogConfig.Type) {
		return
	}

	s := &e.shipments
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.byID[c.ID]; x != nil {
		x.again = true
		return
	}

	if s.byID == nil {
		s.byID = map[string]*shipment{}
	}

	ctx, cancel := context.WithCancel(e.life)
	x := &shipment{cancel: cancel, done: make(chan struct{})}
	s.byID[c.ID] = x
	go func() {
		defer cancel()
		for {
			e.shipRun(ctx, c.ID, &x.away)
			s.mu.Lock()
			if !x.again || ctx.Err() != nil {
				delete(s.byID, c.ID)
				close(x.done)
				s.mu.Unlock()
				return
			}

			x.again = false
			s.mu.Unlock()
		}
	}()
}

// shipLastLines ends the sending of a container that is to be removed.
func (e *Engine) shipLastLines(ctx context.Context, id string) {
	e.shipments.mu.Lock()
	x := e.shipments.byID[id]
	e.shipments.mu.Unlock()
	if x == nil {
		return
	}

	patience := shipLast
	if x.away.Load() {
		patience = shipLastAway
	}

	t := time.NewTimer(patience)
	defer t.Stop()
	select {
	case <-x.done:
		return
	case <-t.C:
	case <-ctx.Done():
	}

	e.cfg.Log.Warn("a container is removed before a log server took its last lines", "container", id)
	x.cancel()
	<-x.done
}

// shipRun sends a container's lines until it has ended and all are sent, or ctx ends.
func (e *Engine) shipRun(ctx context.Context, id string, away *atomic.Bool) {
	c, err := e.ledger.Find(id)
	if err != nil {
		return
	}

	log := e.cfg.Log.With("container", id, "driver", c.HostConfig.LogConfig.Type)
	to, err := openShip(c)
	if err != nil {
		log.Warn("a container's lines cannot be sent to its log server", "error", err)
		return
	}
	defer to.Close()

	w := &waybill{path: filepath.Join(c.Dir, "sent")}
	if err := w.load(); err != nil {
		log.Warn("a container's lines are sent to its log server once more", "error", err)
	}
	defer w.save()

	for pause := shipAgain; ; pause = min(2*pause, shipPause) {
		before := w.at
		err := e.shipFrom(ctx, c, to, w, func() {
			if away.Swap(false) {
				log.Info("a log server takes a container's lines again")
			}
		})
		if err == nil || ctx.Err() != nil {
			return
		}

		if w.at != before {
			pause = shipAgain
		}

		if !away.Swap(true) {
			log.Warn("a log server does not take a container's lines; they are kept and sent again", "error", err)
		}

		w.save()
		t := time.NewTimer(pause)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return
		}
	}
}

// shipFrom sends what follows w. taken is called when the server took something.
func (e *Engine) shipFrom(ctx context.Context, c *ledger.Container, to logship.Sender, w *waybill, taken func()) error {
	c, err := e.ledger.Find(c.ID)
	if err != nil {
		return nil // removed
	}

	var ended <-chan engine.WaitResult
	if c.Running() {
		wctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if ended, err = e.ledger.Wait(wctx, c.ID, container.WaitConditionNotRunning); err != nil {
			return nil
		}
	}

	var lines []engine.LogLine
	r := &logReader{path: c.LogPath(), o: engine.LogOptions{Stdout: true, Stderr: true, Tail: -1}}
	defer r.close()
	send := func() error {
		if len(lines) == 0 {
			return nil
		}
		if err := to.Send(ctx, lines); err != nil {
			return err
		}

		lines = lines[:0]
		taken()
		w.set(r.position())
		return nil
	}
	r.each = func(l engine.LogLine) error {
		if lines = append(lines, l); len(lines) == shipBatch {
			return send()
		}

		return nil
	}
	r.idle = send
	if lost, err := r.seekTo(w.at); err != nil {
		return err
	} else if lost {
		e.cfg.Log.Warn("lines of a container were removed from its log before a log server took them", "container", c.ID)
	}

	return r.run(ctx, ended)
}

// logPosition is a place in a log that stays the same when its files are renamed and compressed.
type logPosition struct {
	File   shimdata.Identity
	Offset int64 // in bytes of text
}

// position is after the entry that was read last.
func (r *logReader) position() logPosition { return logPosition{r.file.id, r.past} }

// seekTo goes to a position; lost says that it is not there any more, and that the log's beginning is taken instead.
func (r *logReader) seekTo(p logPosition) (lost bool, err error) {
	if p.File == "" {
		return false, nil
	}

	files, err := r.kept()
	if err != nil {
		return false, err
	}

	i := find(files, p.File)
	if i < 0 {
		return true, nil
	}

	f, err := r.open(files[i])
	if err != nil || f == nil {
		return f == nil, err
	}

	r.use(f)
	r.read, err = io.CopyN(io.Discard, r.br, p.Offset)
	r.past = r.read
	if errors.Is(err, io.EOF) { // emptied in place
		if err = f.rewind(); err == nil {
			r.br.Reset(f.text)
			r.read, r.past = 0, 0
		}

		return true, err
	}

	return false, err
}

// waybill says how far a container's lines were sent. It is written down now and then only: after a crash the last of
// them may be sent twice.
type waybill struct {
	path  string
	at    logPosition
	saved time.Time
	dirty bool
}

func (w *waybill) load() error {
	b, err := os.ReadFile(w.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(b, &w.at)
	}
	return err
}

func (w *waybill) set(at logPosition) {
	w.at, w.dirty = at, true
	if time.Since(w.saved) > shipSaves {
		w.save()
	}
}

func (w *waybill) save() {
	b, err := json.Marshal(w.at)
	if err != nil || !w.dirty {
		return
	}
	if os.WriteFile(w.path+".new", b, 0o600) == nil && os.Rename(w.path+".new", w.path) == nil {
		w.saved, w.dirty = time.Now(), false
	}
}

// openShip is the way to c's log server.
func openShip(c *ledger.Container) (logship.Sender, error) {
	opts := maps.Clone(c.HostConfig.LogConfig.Config)
	about := logship.Container{
		ID:      c.ID,
		Name:    c.Name,
		ImageID: c.ImageID,
		Image:   c.Config.Image,
		Created: c.Created,
		Command: strings.Join(c.Argv(), " "),
	}
	tag := opts["tag"]
	if tag == "" {
		tag = "{{.ID}}"
	}

	var err error
	if about.Tag, err = logTag(c, tag); err != nil {
		return nil, err
	}

	delete(opts, "tag")
	if about.Extra, err = logAttrs(c, opts); err != nil {
		return nil, err
	}

	return logship.Open(c.HostConfig.LogConfig.Type, c.HostConfig.LogConfig.Config, about)
}

// keptLike are the options of the log file of a container whose lines go to a server: those of the driver local.
func keptLike(c *ledger.Container) (map[string]string, error) {
	to, err := openShip(c)
	if err != nil {
		return nil, err
	}
	if err := to.Close(); err != nil {
		return nil, fmt.Errorf("log server: %w", err)
	}

	opts := map[string]string{}
	for k, v := range c.HostConfig.LogConfig.Config {
		switch k {
		case "cache-max-size", "cache-max-file", "cache-compress":
			opts[strings.TrimPrefix(k, "cache-")] = v
		case "labels", "labels-regex", "env", "env-regex", "tag", "mode", "max-buffer-size":
			opts[k] = v
		}
	}

	return opts, nil
}
