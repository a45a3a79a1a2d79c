package logs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/logship"
)

const (
	shipBatch = 512              // lines at most that are sent at once
	shipSaves = time.Second      // how often at most it is written down how far a container's lines were sent
	shipAgain = time.Second      // the first pause after a server did not take lines; each is twice as long
	shipPause = 30 * time.Second // the longest
	// A container that is removed waits for its last lines to be taken, but not for a server that is away.
	shipLast, shipLastAway = 10 * time.Second, time.Second
)

// Shipper forwards containers' output to log servers. It is safe for concurrent use.
//
// The shim writes such output to a local file as usual, and the Shipper sends it from there. So a slow or unreachable
// server never blocks a container, missed lines are sent later, even by the next daemon, and `logs` works.
type Shipper struct {
	containers Containers
	log        *slog.Logger

	mu   sync.Mutex
	byID map[string]*shipment
}

// NewShipper returns an idle Shipper.
func NewShipper(containers Containers, log *slog.Logger) *Shipper {
	return &Shipper{containers: containers, log: log, byID: map[string]*shipment{}}
}

type shipment struct {
	cancel context.CancelFunc
	again  bool // the container has started once more
	away   atomic.Bool
	done   chan struct{}
}

// Start sends what c writes, and has written and was not sent yet, if that goes to a server.
func (s *Shipper) Start(ctx context.Context, c *ledger.Container) {
	if !logship.Is(c.HostConfig.LogConfig.Type) {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.byID[c.ID]; x != nil {
		x.again = true
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	x := &shipment{cancel: cancel, done: make(chan struct{})}
	s.byID[c.ID] = x
	go func() {
		defer cancel()
		for {
			s.shipRun(ctx, c.ID, &x.away)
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

// Flush ends the sending of a container that is to be removed.
func (s *Shipper) Flush(ctx context.Context, id string) {
	s.mu.Lock()
	x := s.byID[id]
	s.mu.Unlock()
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

	s.log.Warn("a container is removed before a log server took its last lines", "container", id)
	x.cancel()
	<-x.done
}

// shipRun sends a container's lines until it has ended and all are sent, or ctx ends.
func (s *Shipper) shipRun(ctx context.Context, id string, away *atomic.Bool) {
	c, err := s.containers.Find(id)
	if err != nil {
		return
	}

	log := s.log.With("container", id, "driver", c.HostConfig.LogConfig.Type)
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
		err := s.shipFrom(ctx, c, to, w, func() {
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
func (s *Shipper) shipFrom(ctx context.Context, c *ledger.Container, to logship.Sender, w *waybill, taken func()) error {
	c, err := s.containers.Find(c.ID)
	if err != nil {
		return nil // removed
	}

	var ended <-chan engine.WaitResult
	if c.Running() {
		wctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if ended, err = s.containers.Wait(wctx, c.ID, container.WaitConditionNotRunning); err != nil {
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
		s.log.Warn("lines of a container were removed from its log before a log server took them", "container", c.ID)
	}

	return r.run(ctx, ended)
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

// checkSender returns an error if c's options for its log server are unusable.
func checkSender(c *ledger.Container) error {
	sender, err := openShip(c)
	if err != nil {
		return err
	}
	if err := sender.Close(); err != nil {
		return fmt.Errorf("log server: %w", err)
	}

	return nil
}

// cacheOptions translates the options of a remote driver into those of the local driver, for the file on this host.
func cacheOptions(remote map[string]string) map[string]string {
	opts := map[string]string{}
	for k, v := range remote {
		switch k {
		case "cache-max-size", "cache-max-file", "cache-compress":
			opts[strings.TrimPrefix(k, "cache-")] = v
		case "labels", "labels-regex", "env", "env-regex", "tag", "mode", "max-buffer-size":
			opts[k] = v
		}
	}

	return opts
}
