package logs

import (
	"context"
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
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	maxBatchLines      = 512
	checkpointInterval = time.Second // minimum time between checkpoint writes while sending

	// The delay after a failed send doubles from initialBackoff to maxBackoff.
	initialBackoff = time.Second
	maxBackoff     = 30 * time.Second

	// Removing a container waits for its last lines to be sent, but only briefly if the server is unreachable.
	flushTimeout            = 10 * time.Second
	unreachableFlushTimeout = time.Second
)

// Shipper forwards containers' output to log servers. It is safe for concurrent use.
//
// The shim writes such output to a local file as usual, and the Shipper sends it from there. So a slow or unreachable
// server never blocks a container, missed lines are sent later, even by the next daemon, and `logs` works.
type Shipper struct {
	containers *ledger.Ledger
	log        *slog.Logger

	mu   sync.Mutex
	byID map[string]*shipment
}

// NewShipper returns an idle Shipper.
func NewShipper(containers *ledger.Ledger, log *slog.Logger) *Shipper {
	return &Shipper{containers: containers, log: log, byID: map[string]*shipment{}}
}

// shipment is the state of the goroutine that sends one container's log.
type shipment struct {
	cancel      context.CancelFunc
	restarted   bool        // Start was called again; guarded by Shipper.mu
	unreachable atomic.Bool // the last send failed
	done        chan struct{}
}

// Start sends c's unsent and future output in the background, until c exits or ctx is done. It does nothing unless c
// logs to a server. Call it after every start of c.
func (s *Shipper) Start(ctx context.Context, c *ledger.Container) {
	if !logship.IsDriver(c.HostConfig.LogConfig.Type) {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if job := s.byID[c.ID]; job != nil {
		job.restarted = true
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	job := &shipment{cancel: cancel, done: make(chan struct{})}
	s.byID[c.ID] = job

	go func() {
		defer cancel()
		for {
			s.shipWithRetry(ctx, c.ID, &job.unreachable)
			s.mu.Lock()
			if !job.restarted || ctx.Err() != nil {
				delete(s.byID, c.ID)
				close(job.done)
				s.mu.Unlock()
				return
			}

			job.restarted = false
			s.mu.Unlock()
		}
	}()
}

// Flush waits a limited time for an exited container's last lines to be sent, then stops sending. Call it before
// deleting or moving the log.
func (s *Shipper) Flush(ctx context.Context, id string) {
	s.mu.Lock()
	job := s.byID[id]
	s.mu.Unlock()

	if job == nil {
		return
	}

	timeout := flushTimeout
	if job.unreachable.Load() {
		timeout = unreachableFlushTimeout
	}

	select {
	case <-job.done:
		return
	case <-time.After(timeout):
	case <-ctx.Done():
	}

	s.log.Warn("the last lines of a stopped container have not reached the log server", "container", id)
	job.cancel()
	<-job.done
}

// shipWithRetry sends a container's lines until it has exited and all are sent, or ctx is done.
func (s *Shipper) shipWithRetry(ctx context.Context, id string, unreachable *atomic.Bool) {
	c, err := s.containers.Find(id)
	if err != nil {
		return
	}

	log := s.log.With("container", id, "driver", c.HostConfig.LogConfig.Type)
	sender, err := openSender(c)
	if err != nil {
		log.Warn("a container's lines cannot be sent to its log server", "error", err)
		return
	}
	defer sender.Close()

	cp := &checkpoint{path: filepath.Join(c.Dir, checkpointFile)}
	if err := cp.load(); err != nil {
		log.Warn("cannot read the log checkpoint; resending the container's log", "error", err)
	}
	defer cp.save()

	backoff := wait.NewBackoff(initialBackoff, maxBackoff)
	for {
		before := cp.pos
		err := s.shipFrom(ctx, c, sender, cp, func() {
			if unreachable.Swap(false) {
				log.Info("the log server is reachable again")
			}
		})
		if err == nil || ctx.Err() != nil {
			return
		}

		if cp.pos != before {
			backoff.Reset()
		}

		if !unreachable.Swap(true) {
			log.Warn("cannot send to the log server; keeping the lines and retrying", "error", err)
		}

		cp.save()
		if wait.Sleep(ctx, backoff.NextBackOff()) != nil {
			return
		}
	}
}

// shipFrom sends the lines after cp and advances it. It calls onSent after each successful batch.
func (s *Shipper) shipFrom(
	ctx context.Context,
	c *ledger.Container,
	sender logship.Sender,
	cp *checkpoint,
	onSent func(),
) error {
	c, err := s.containers.Find(c.ID)
	if err != nil {
		return nil // removed
	}

	var exited <-chan engine.WaitResult
	if c.Running() {
		waitCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		exited, err = s.containers.Wait(waitCtx, c.ID, container.WaitConditionNotRunning)
		if err != nil {
			return nil
		}
	}

	var lines []engine.LogLine
	r := &reader{path: c.LogPath(), opts: engine.LogOptions{Stdout: true, Stderr: true, Tail: -1}}
	defer r.close()

	send := func() error {
		if len(lines) == 0 {
			return nil
		}
		if err := sender.Send(ctx, lines); err != nil {
			return err
		}

		lines = lines[:0]
		onSent()
		cp.set(r.position())
		return nil
	}

	r.onLine = func(l engine.LogLine) error {
		lines = append(lines, l)
		if len(lines) == maxBatchLines {
			return send()
		}

		return nil
	}
	r.onIdle = send

	if lost, err := r.seekTo(cp.pos); err != nil {
		return err
	} else if lost {
		s.log.Warn("log lines were rotated away before they reached the log server", "container", c.ID)
	}

	return r.run(ctx, exited)
}

// checkpoint records how much of a log has been sent. It is saved only periodically, so the last lines may be sent
// twice after a crash.
type checkpoint struct {
	path  string
	pos   position
	saved time.Time
	dirty bool
}

const (
	checkpointFile   = "sent" // in the container's directory
	checkpointFormat = durable.Format(1)
)

func (cp *checkpoint) load() error {
	err := checkpointFormat.Read(cp.path, &cp.pos)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func (cp *checkpoint) set(pos position) {
	cp.pos = pos
	cp.dirty = true
	if time.Since(cp.saved) > checkpointInterval {
		cp.save()
	}
}

func (cp *checkpoint) save() {
	if cp.dirty && checkpointFormat.Write(cp.path, cp.pos) == nil {
		cp.saved = time.Now()
		cp.dirty = false
	}
}

// openSender returns a sender for c's log server.
func openSender(c *ledger.Container) (logship.Sender, error) {
	opts := maps.Clone(c.HostConfig.LogConfig.Config)
	meta := logship.Container{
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
	meta.Tag, err = renderTag(c, tag)
	if err != nil {
		return nil, err
	}

	delete(opts, "tag")
	meta.Extra, err = lineAttrs(c, opts)
	if err != nil {
		return nil, err
	}

	return logship.Open(c.HostConfig.LogConfig.Type, c.HostConfig.LogConfig.Config, meta)
}

// checkSender returns an error if c's options for its log server are unusable.
func checkSender(c *ledger.Container) error {
	sender, err := openSender(c)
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
