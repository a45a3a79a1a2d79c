// Package fake is an in-memory engine for tests and the simulator. Its containers run no code: their command is
// a script (see [Engine]), and tests can inject crashes, failures and delays.
//
// A container costs a few hundred bytes and, unless it sleeps for a duration, no goroutine or timer. All timing goes
// through package time, so the engine works in a synctest bubble.
package fake

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/health"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
)

// Engine implements engine.Engine. A container's command is joined with spaces and split at semicolons into steps:
//
//	print TEXT      writes a line to stdout
//	warn TEXT       writes a line to stderr
//	sleep           waits until a signal terminates the container
//	sleep DURATION  waits for the duration
//	stubborn        ignores all later signals except SIGKILL
//	exit N          exits with code N; running out of steps exits with 0
//	oom             exits as if OOM-killed
//	cat             copies stdin to stdout until EOF
//
// A command with no known step, such as a real image's, behaves like "sleep".
//
// Set the exported fields before the first call and do not change them afterwards. Methods that inject faults, such
// as [Engine.Crash], may be called at any time.
type Engine struct {
	// AnyImage lets every well-formed reference be pulled, without [Engine.AddRemoteImage].
	AnyImage bool
	// PullTime and StartTime are how long a pull and a start take.
	PullTime, StartTime time.Duration
	// Authorize, if set, checks access to an image's registry. auth is nil for anonymous requests.
	Authorize func(image reference.Named, auth *registry.AuthConfig) error
	// Sandboxes, if set, provides container networking as in the real engine.
	Sandboxes engine.Sandboxes

	ledger.Watcher
	ledger  *ledger.Ledger
	execs   ledger.Execs
	watches health.Watches
	volumes *volume.Store

	mu        sync.Mutex
	processes map[string]*process // by container ID, once started or attached to
	files     map[string][]engine.File
	local     map[string]string // canonical name -> image ID
	remote    map[string]string // the same for images that can be pulled
	kept      map[string]string // image ID -> reference
	madeFor   map[string]string // image ID -> owner, for imported files
	meta      map[string]*imageMeta
	nextPid   int
	trees     map[string]fileTree        // by container ID, once it has written files
	movedTo   map[string]string          // container ID -> ID of the container that has received its files
	committed map[string]*committedImage // by image ID
}

var _ engine.Engine = (*Engine)(nil)

// New returns an engine with no images.
func New() *Engine {
	l := ledger.New()
	return &Engine{
		Watcher:   l,
		ledger:    l,
		volumes:   volume.NewInMemory(l.ReportVolume),
		processes: map[string]*process{},
		files:     map[string][]engine.File{},
		local:     map[string]string{},
		remote:    map[string]string{},
		meta:      map[string]*imageMeta{},
		nextPid:   100,
		trees:     map[string]fileTree{},
		movedTo:   map[string]string{},
		committed: map[string]*committedImage{},
	}
}

// Close halts all containers without emitting events, like a power loss. It stops all timers.
func (e *Engine) Close() {
	e.watches.StopAll()
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, proc := range e.processes {
		proc.generation++
		if proc.timer != nil {
			proc.timer.Stop()
		}
	}
}

// Crash makes a running container exit with the given code.
func (e *Engine) Crash(name string, code int) error {
	c, err := e.ledger.Find(name)
	if err != nil {
		return err
	}
	if !c.Running() {
		return ledger.Errorf(errdefs.ErrConflict, "container %s is not running", name)
	}

	e.exitContainer(c.ID, code, false)
	return nil
}

// Usage implements engine.Engine.
func (e *Engine) Usage(context.Context) (engine.Usage, error) {
	u := e.ledger.Usage()
	e.mu.Lock()
	defer e.mu.Unlock()

	ids := map[string]bool{}
	for _, id := range e.local {
		ids[id] = true
	}

	u.Images = len(ids)
	return u, nil
}

// Create implements engine.Containers.
func (e *Engine) Create(ctx context.Context, s engine.Spec) (string, []string, error) {
	if s.Config == nil {
		return "", nil, ledger.Errorf(errdefs.ErrInvalidArgument,
			"config cannot be empty in order to create a container")
	}

	if s.HostConfig == nil {
		s.HostConfig = &container.HostConfig{}
	}

	if err := validateConfig(s.Config, s.HostConfig); err != nil {
		return "", nil, err
	}

	var err error
	s.HostConfig, err = e.ledger.ResolveDonors(s.HostConfig)
	if err != nil {
		return "", nil, err
	}
	if err := ledger.CheckFiles(s.Files); err != nil {
		return "", nil, err
	}

	want, err := ledger.ParsePlatform(s.Platform)
	if err != nil {
		return "", nil, err
	}

	e.mu.Lock()
	image, err := e.findImageForPlatform(s.Config.Image, want)
	e.mu.Unlock()
	if err != nil {
		return "", nil, err
	}

	cfg, err := ledger.MergeConfig(s.Config, e.imageConfig(image))
	if err != nil {
		return "", nil, err
	}

	mounts, err := volume.PlanMounts(cfg, s.HostConfig, volume.Host{Container: e.ledger.Find})
	if err != nil {
		return "", nil, err
	}

	var mountedImages []string
	for _, m := range mounts {
		if m.Type == mount.TypeImage {
			e.mu.Lock()
			imageID, err := e.findImageForPlatform(m.Source, nil)
			e.mu.Unlock()
			if err != nil {
				return "", nil, err
			}

			mountedImages = append(mountedImages, imageID)
		}
	}

	networks, err := ledger.ResolveNetworks(s.HostConfig, s.Networks, e.findNetwork)
	if err != nil {
		return "", nil, err
	}

	id := newID()
	name, err := e.ledger.Reserve(s.Name, id)
	if err != nil {
		return "", nil, err
	}

	points, err := e.volumes.Claim(ctx, id, mounts)
	if err != nil {
		e.ledger.Release(name, id)
		return "", nil, err
	}

	if cfg.Hostname == "" {
		cfg.Hostname = id[:12]
	}

	h := *s.HostConfig
	h.NetworkMode = container.NetworkMode(ledger.NetworkName(h.NetworkMode))
	if h.RestartPolicy.Name == "" {
		h.RestartPolicy.Name = container.RestartPolicyDisabled
	}

	e.ledger.Add(&ledger.Container{
		ID:            id,
		Name:          name,
		Created:       time.Now(),
		Config:        cfg,
		HostConfig:    &h,
		ImageID:       image,
		Ingress:       s.Ingress,
		SharesBridge:  s.SharesBridge,
		Egress:        s.Egress,
		Networks:      networks,
		MountedImages: mountedImages,
		Mounts:        points,
		Subpaths:      volume.Subpaths(mounts),
		Files:         engine.FileTargets(s.Files),
		State:         ledger.State{Status: container.StateCreated},
	}, "create")
	if len(s.Files) > 0 {
		e.mu.Lock()
		e.files[id] = s.Files
		e.mu.Unlock()
	}

	return id, []string{}, nil
}

// Files returns the injected files that a container still has.
func (e *Engine) Files(id string) []engine.File {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.files[id]
}

// newID returns a random ID. Unlike ledger.NewID it avoids crypto/rand, which would dominate the cost of a fake
// container.
func newID() string {
	var b [32]byte
	for i := 0; i < len(b); i += 8 {
		v := rand.Uint64()
		for j := range 8 {
			b[i+j] = byte(v >> (8 * j))
		}
	}
	return hex.EncodeToString(b[:])
}

// validateConfig rejects the settings that the real engine rejects.
func validateConfig(c *container.Config, h *container.HostConfig) error {
	if err := ledger.CheckOptions(c, h); err != nil {
		return err
	}
	if _, err := ledger.PortRequests(nil, h); err != nil {
		return err
	}

	return nil
}

// Inspect implements engine.Containers.
func (e *Engine) Inspect(_ context.Context, name string) (*container.InspectResponse, error) {
	c, err := e.ledger.FindOrLinked(name)
	if err != nil {
		return nil, err
	}
	r := e.ledger.Inspect(c)
	r.ExecIDs = e.execs.ActiveIDs(c.ID)
	return r, nil
}

// List implements engine.Containers.
func (e *Engine) List(_ context.Context, o engine.ListOptions) ([]container.Summary, error) {
	return e.ledger.List(o, func(ref string) []string {
		id, err := e.findImage(ref)
		if err != nil {
			return nil
		}
		return []string{id}
	})
}

// Logs implements engine.Containers.
func (e *Engine) Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error {
	if !o.Stdout && !o.Stderr {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "Bad parameters: you must choose at least one stream")
	}

	c, err := e.ledger.Find(name)
	if err != nil {
		return err
	}

	follow := o.Follow && c.Running()
	next := -1
	for {
		e.mu.Lock()
		proc := e.processes[c.ID]
		if proc == nil {
			e.mu.Unlock()
			return nil // it never ran, or is gone
		}

		if next < 0 {
			next = 0
			if o.Tail >= 0 {
				next = max(0, len(proc.log)-o.Tail)
			}
		}

		lines, changed := proc.log[min(next, len(proc.log)):], proc.changed
		next = len(proc.log)
		cur, err := e.ledger.Find(c.ID)
		running := err == nil && cur.Running()
		e.mu.Unlock()

		for _, l := range lines {
			if !o.Until.IsZero() && l.Time.After(o.Until) {
				return nil
			}
			if l.Time.Before(o.Since) || l.Stream == "stdout" && !o.Stdout || l.Stream == "stderr" && !o.Stderr {
				continue
			}
			if err := each(l); err != nil {
				return err
			}
		}

		if !follow || !running {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// fakeDigest returns a deterministic digest for s.
func fakeDigest(s string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(s))) }
