// Package ledger holds the runtime-independent state of an engine: containers, their names and states, waiters, and
// the event stream. Both the containerd engine and the fake engine are built on it.
//
// It implements Docker's rules for names, ID prefixes, filters, wait conditions, event order and API responses. It
// works in memory only: it starts no processes, writes no files, and runs goroutines only for event subscribers.
package ledger

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/health"
	"shoal.dev/shoal/internal/lib/reach"
)

// Container is the record of one container, which an engine may persist as is. Records in the ledger are immutable:
// to change one, modify a copy and Put it.
type Container struct {
	ID         string // 64 hexadecimal digits
	Name       string // without the API's leading slash
	Created    time.Time
	Config     *container.Config // with the image's defaults filled in
	HostConfig *container.HostConfig
	ImageID    string
	// Manifest is the image's manifest for the container's platform, or nil if unknown.
	Manifest *ocispec.Descriptor `json:",omitempty"`
	Ingress  netip.Addr
	// SharesBridge and Egress are described at [engine.Spec].
	SharesBridge bool          `json:",omitempty"`
	Egress       *reach.Egress `json:",omitempty"`
	// Networks holds the networks that the container joins when it runs, keyed by name.
	Networks map[string]*network.EndpointSettings `json:",omitempty"`

	Mounts []container.MountPoint
	// MountedImages holds the IDs of the images among Mounts.
	MountedImages []string `json:",omitempty"`

	Subpaths map[string]string `json:",omitempty"` // volume subpaths, keyed by mount destination
	Files    []string          `json:",omitempty"` // targets of the injected files, in order; see engine.File
	Dir      string            // the container's data directory; may be empty
	State    State

	// Damaged marks a placeholder for a container whose record is unreadable. It cannot start.
	Damaged bool `json:"-"`
}

// State holds a container's runtime state.
type State struct {
	Status     container.ContainerState
	Pid        int
	ExitCode   int
	Error      string
	OOMKilled  bool
	StartedAt  time.Time
	FinishedAt time.Time
	Sandbox    engine.Sandbox
	Stopped    bool          // a user stopped this run
	Restarts   int           // restarts by policy since a user last started it
	Backoff    time.Duration // delay before the latest such restart
	Keep       bool          // a user is restarting it, so AutoRemove does not apply to this exit
	// Runtime is the OCI runtime of this run, if the engine had a choice.
	Runtime string `json:",omitempty"`
	// RuncReason says why this run uses runc although it was meant for crun.
	RuncReason string `json:",omitempty"`
	// Health holds the probe results and is immutable. It is nil before the first start or without a health check.
	Health *container.Health `json:",omitempty"`
	// Connections has the counts of TCP connections of a run that has ended, if they are known.
	Connections *engine.Contacts `json:"-"`
}

// Running reports whether the container has a process, paused or not.
func (c *Container) Running() bool {
	return c.State.Status == container.StateRunning || c.State.Status == container.StatePaused
}

// Ledger holds containers. It is safe for concurrent use.
type Ledger struct {
	mu            sync.Mutex
	byID          map[string]*entry
	names         map[string]string // name -> ID, including containers being created
	subs          map[*subscriber]struct{}
	past          []engine.Event // the latest engine.MaxRetainedEvents, oldest first
	lastEventTime time.Time      // keeps event times from decreasing
}

type entry struct {
	record        *Container
	lock          chan struct{} // capacity 1; held while starting, stopping or removing the container
	waiters       map[*waiter]struct{}
	healthChanged chan struct{} // closed when the health status changes; nil without waiters
	cached        cachedSummary
	wasEntered    bool // see [engine.Contacts]
}

type waiter struct {
	condition container.WaitCondition
	result    chan engine.WaitResult // capacity 1
}

// Watcher has the methods of [engine.Engine] that a [Ledger] implements alone. An engine embeds its ledger as one.
type Watcher interface {
	engine.EventFeed
	Wait(ctx context.Context, name string, c container.WaitCondition) (<-chan engine.WaitResult, error)
	WaitHealth(ctx context.Context, name string, known container.HealthStatus) (container.HealthStatus, error)
}

// New returns an empty ledger.
func New() *Ledger {
	return &Ledger{byID: map[string]*entry{}, names: map[string]string{}, subs: map[*subscriber]struct{}{}}
}

// NewID returns a random container ID.
func NewID() string {
	var b [32]byte
	rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

var validName = regexp.MustCompile(`^/?[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

// Reserve reserves and returns a name for container id, generating one if name is empty. It returns Conflict if the
// name is taken. The caller must follow up with Add or Release.
func (l *Ledger) Reserve(name, id string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if name == "" {
		name = RandomName()
		for l.names[name] != "" {
			name = RandomName() + "_" + id[:4]
		}
	} else if !validName.MatchString(name) {
		return "", Errorf(errdefs.ErrInvalidArgument,
			"Invalid container name (%s), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed", name)
	}

	name = strings.TrimPrefix(name, "/")
	if owner := l.names[name]; owner != "" {
		return "", Errorf(errdefs.ErrConflict, "Conflict. The container name %q is already in use by container %q. "+
			"You have to remove (or rename) that container to be able to reuse that name.", "/"+name, owner)
	}

	l.names[name] = id
	return name, nil
}

// Release frees a reserved name, unless the container was added.
func (l *Ledger) Release(name, id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.byID[id]; e == nil && l.names[name] == id {
		delete(l.names, name)
	}
}

// Add inserts a container that was just created or was restored at startup. It emits action as an event if non-empty.
func (l *Ledger) Add(c *Container, action string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byID[c.ID] = &entry{record: c, lock: make(chan struct{}, 1), waiters: map[*waiter]struct{}{}}
	l.names[c.Name] = c.ID
	if action != "" {
		l.emitContainer(c, action, nil)
	}
}

// Put replaces a container's record and emits actions as events, in order. Waiters are notified before it returns. It
// does nothing if the container has been dropped.
func (l *Ledger) Put(c *Container, actions ...Action) {
	l.mu.Lock()
	defer l.mu.Unlock()

	e := l.byID[c.ID]
	if e == nil {
		return
	}

	ended := e.record.Running() && !c.Running() || e.record.Active() && !c.Active()
	healthChanged := e.record.Health() != c.Health()
	e.record = c
	for _, a := range actions {
		l.emitContainer(c, a.Name, a.Attributes)
	}

	if ended {
		e.notifyWaiters(engine.WaitResult{ExitCode: c.State.ExitCode},
			container.WaitConditionNotRunning, container.WaitConditionNextExit)
	}

	if healthChanged {
		e.notifyHealth()
	}
}

// Action describes a container event to emit.
type Action struct {
	Name       string
	Attributes map[string]string // in addition to the name, image and labels
}

// Drop removes a container and emits its destroy event.
func (l *Ledger) Drop(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	e := l.byID[id]
	if e == nil {
		return
	}

	delete(l.byID, id)
	delete(l.names, e.record.Name)
	l.emitContainer(e.record, "destroy", nil)
	e.notifyWaiters(engine.WaitResult{ExitCode: e.record.State.ExitCode},
		container.WaitConditionNotRunning, container.WaitConditionNextExit, container.WaitConditionRemoved)
	e.notifyHealth()
}

func (e *entry) notifyWaiters(r engine.WaitResult, conditions ...container.WaitCondition) {
	for w := range e.waiters {
		if slices.Contains(conditions, w.condition) {
			w.result <- r
			delete(e.waiters, w)
		}
	}
}

// Find returns the container with the given name, ID or unique ID prefix.
func (l *Ledger) Find(name string) (*Container, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e, err := l.findLocked(name)
	if err != nil {
		return nil, err
	}
	return e.record, nil
}

func (l *Ledger) findLocked(name string) (*entry, error) {
	if e := l.byID[name]; e != nil {
		return e, nil
	}

	plain := strings.TrimPrefix(name, "/")
	if id := l.names[plain]; id != "" {
		if e := l.byID[id]; e != nil {
			return e, nil
		}
	}

	var found *entry
	if plain != "" {
		for id, e := range l.byID {
			if strings.HasPrefix(id, plain) {
				if found != nil {
					return nil, Errorf(errdefs.ErrInvalidArgument, "Multiple IDs found with provided prefix: %s", name)
				}

				found = e
			}
		}
	}

	if found == nil {
		found = l.findByHostnameLocked(name)
	}
	if found == nil {
		return nil, Errorf(errdefs.ErrNotFound, "No such container: %s", name)
	}

	return found, nil
}

// Lock acquires the lock that serializes starting, stopping and removing a container. It returns the current record
// and a function that releases the lock.
func (l *Ledger) Lock(ctx context.Context, name string) (*Container, func(), error) {
	l.mu.Lock()
	e, err := l.findLocked(name)
	l.mu.Unlock()
	if err != nil {
		return nil, nil, err
	}

	select {
	case e.lock <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}

	unlock := func() { <-e.lock }
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byID[e.record.ID] != e { // it was removed while we waited
		unlock()
		return nil, nil, Errorf(errdefs.ErrNotFound, "No such container: %s", name)
	}

	return e.record, unlock, nil
}

// Wait implements [engine.Containers.Wait]. The channel delivers one result when the condition holds or ctx is done.
func (l *Ledger) Wait(
	ctx context.Context,
	name string,
	condition container.WaitCondition,
) (<-chan engine.WaitResult, error) {
	switch condition {
	case "":
		condition = container.WaitConditionNotRunning
	case container.WaitConditionNotRunning, container.WaitConditionNextExit, container.WaitConditionRemoved:
	default:
		return nil, Errorf(errdefs.ErrInvalidArgument, "invalid condition: %q", string(condition))
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	e, err := l.findLocked(name)
	if err != nil {
		return nil, err
	}

	w := &waiter{condition: condition, result: make(chan engine.WaitResult, 1)}
	if condition == container.WaitConditionNotRunning && !e.record.Active() {
		w.result <- engine.WaitResult{ExitCode: e.record.State.ExitCode}
		return w.result, nil
	}

	e.waiters[w] = struct{}{}
	context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if _, waits := e.waiters[w]; waits {
			delete(e.waiters, w)
			w.result <- engine.WaitResult{Err: context.Cause(ctx)}
		}
	})
	return w.result, nil
}

// All returns every container, newest first.
func (l *Ledger) All() []*Container {
	l.mu.Lock()
	defer l.mu.Unlock()

	all := make([]*Container, 0, len(l.byID))
	for _, e := range l.byID {
		all = append(all, e.record)
	}

	slices.SortFunc(all, func(a, b *Container) int {
		if c := b.Created.Compare(a.Created); c != 0 {
			return c
		}

		return strings.Compare(a.ID, b.ID)
	})
	return all
}

// Usage counts the containers.
func (l *Ledger) Usage() engine.Usage {
	var u engine.Usage
	for _, c := range l.All() {
		switch c.State.Status {
		case container.StateRunning:
			u.Running++
		case container.StatePaused:
			u.Paused++
		default:
			u.Stopped++
		}
	}

	return u
}

// MergeConfig returns a copy of c with unset fields filled in from the image's config, as Docker does. It fails if
// there is no command or the health check is invalid.
func MergeConfig(c *container.Config, img *container.Config) (*container.Config, error) {
	m := *c
	if img == nil {
		img = &container.Config{}
	}

	if m.User == "" {
		m.User = img.User
	}

	if m.WorkingDir == "" {
		m.WorkingDir = img.WorkingDir
	} else {
		m.WorkingDir = path.Clean(m.WorkingDir)
	}

	if m.StopSignal == "" {
		m.StopSignal = img.StopSignal
	}

	if err := health.Validate(c.Healthcheck); err != nil {
		return nil, err
	}

	m.Healthcheck = health.MergeConfig(c.Healthcheck, img.Healthcheck)

	// A new entrypoint drops the image's command; [""] means none at all.
	if len(m.Entrypoint) == 0 {
		if len(m.Cmd) == 0 {
			m.Cmd = slices.Clone(img.Cmd)
		}

		m.Entrypoint = slices.Clone(img.Entrypoint)
	}

	if len(m.Entrypoint) == 1 && m.Entrypoint[0] == "" {
		m.Entrypoint = nil
	}

	m.Env = slices.Clone(c.Env)
	for _, e := range img.Env {
		key, _, _ := strings.Cut(e, "=")
		if !slices.ContainsFunc(c.Env, func(s string) bool { k, _, _ := strings.Cut(s, "="); return k == key }) {
			m.Env = append(m.Env, e)
		}
	}

	m.Labels = maps.Clone(img.Labels)
	if m.Labels == nil {
		m.Labels = map[string]string{}
	}

	maps.Copy(m.Labels, c.Labels)
	m.ExposedPorts = maps.Clone(img.ExposedPorts)
	m.Volumes = maps.Clone(img.Volumes)
	for v := range c.Volumes {
		if m.Volumes == nil {
			m.Volumes = map[string]struct{}{}
		}

		m.Volumes[v] = struct{}{}
	}

	for p := range c.ExposedPorts {
		if m.ExposedPorts == nil {
			m.ExposedPorts = map[network.Port]struct{}{}
		}

		m.ExposedPorts[p] = struct{}{}
	}

	if len(m.Entrypoint)+len(m.Cmd) == 0 {
		return nil, Errorf(errdefs.ErrInvalidArgument, "no command specified")
	}

	return &m, nil
}
