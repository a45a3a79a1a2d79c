package ledger

import (
	"cmp"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/term"

	"shoal.dev/shoal/internal/engine"
)

// execRetention is how long a finished exec is kept so that clients can read its exit code. It matches Docker's
// cleanup interval.
const execRetention = 5 * time.Minute

// Exec is an exec instance: an additional command in a container. Its exported fields are immutable.
type Exec struct {
	ID        string // 64 hexadecimal digits
	Container *Container
	Request   container.ExecCreateRequest
	Keys      []byte // detach keys

	mu       sync.Mutex
	claimed  bool
	pid      int
	exitCode *int
	endedAt  time.Time
	running  bool
	started  chan struct{} // closed once the command has started or failed to
}

// Execs holds an engine's exec instances. The zero value is ready to use. It is safe for concurrent use.
type Execs struct {
	mu   sync.Mutex
	byID map[string]*Exec
}

// ParseDetachKeys converts a key sequence in Docker's notation to bytes. An empty one means Docker's default.
func ParseDetachKeys(keys string) ([]byte, error) {
	return term.ToBytes(cmp.Or(keys, "ctrl-p,ctrl-q"))
}

// findForExec returns the named container, or an error if its state does not allow an exec.
func (l *Ledger) findForExec(name string) (*Container, error) {
	c, err := l.Find(name)
	if err != nil {
		return nil, err
	}

	switch c.State.Status {
	case container.StatePaused:
		return nil, Errorf(errdefs.ErrConflict, "container %s is paused, unpause the container before exec", c.ID)
	case container.StateRestarting:
		return nil, Errorf(errdefs.ErrConflict, "container %s is restarting, wait until the container is running", c.ID)
	}

	if !c.Running() {
		return nil, Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
	}

	return c, nil
}

// NoteEntry records that a user is about to run a command in a container, or to copy a file into it.
func (l *Ledger) NoteEntry(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if e := l.byID[id]; e != nil {
		e.wasEntered = true
	}
}

// WasEntered reports whether [Ledger.NoteEntry] was called for the container.
func (l *Ledger) WasEntered(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	e := l.byID[id]
	return e != nil && e.wasEntered
}

// Add creates an exec instance in the named container and emits exec_create.
func (x *Execs) Add(l *Ledger, name string, r container.ExecCreateRequest) (*Exec, error) {
	c, err := l.findForExec(name)
	if err != nil {
		return nil, err
	}
	if len(r.Cmd) == 0 {
		return nil, Errorf(errdefs.ErrInvalidArgument, "No exec command specified")
	}

	keys, err := ParseDetachKeys(r.DetachKeys)
	if err != nil {
		return nil, Errorf(errdefs.ErrInvalidArgument, "Invalid escape keys (%s) provided", r.DetachKeys)
	}

	for _, kv := range r.Env {
		if kv == "" || kv[0] == '=' {
			return nil, Errorf(errdefs.ErrInvalidArgument, "invalid environment variable: %s", kv)
		}
	}

	ex := &Exec{
		ID:        NewID(),
		Container: c,
		Request:   r,
		Keys:      keys,
		started:   make(chan struct{}),
	}

	x.mu.Lock()
	if x.byID == nil {
		x.byID = map[string]*Exec{}
	}

	for id, old := range x.byID {
		if old.expired() {
			delete(x.byID, id)
		}
	}

	x.byID[ex.ID] = ex
	x.mu.Unlock()

	l.Report(c, "exec_create: "+strings.Join(r.Cmd, " "), map[string]string{"execID": ex.ID})
	return ex, nil
}

func (ex *Exec) expired() bool {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	return ex.exitCode != nil && time.Since(ex.endedAt) > execRetention
}

// Find returns the exec instance with the given ID.
func (x *Execs) Find(id string) (*Exec, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if ex := x.byID[id]; ex != nil {
		return ex, nil
	}
	return nil, Errorf(errdefs.ErrNotFound, "No such exec instance: %s", id)
}

// ActiveIDs returns the IDs of a container's unfinished exec instances, or nil if there are none.
func (x *Execs) ActiveIDs(containerID string) []string {
	x.mu.Lock()
	defer x.mu.Unlock()

	var ids []string
	for id, ex := range x.byID {
		if ex.Container.ID == containerID && !ex.Finished() {
			ids = append(ids, id)
		}
	}

	return ids
}

// Drop deletes the exec instances of a removed container.
func (x *Execs) Drop(containerID string) {
	x.mu.Lock()
	defer x.mu.Unlock()

	for id, ex := range x.byID {
		if ex.Container.ID == containerID {
			delete(x.byID, id)
		}
	}
}

// Claim reserves an exec instance, so that only the caller can start it.
func (x *Execs) Claim(l *Ledger, id string) (*Exec, error) {
	ex, err := x.Find(id)
	if err != nil {
		return nil, err
	}

	c, err := l.findForExec(ex.Container.ID)
	if err != nil {
		return nil, err
	}

	ex.mu.Lock()
	defer ex.mu.Unlock()

	switch {
	case ex.exitCode != nil:
		return nil, Errorf(engine.ErrExecStarted, "exec command %s has already run", ex.ID)
	case ex.claimed:
		return nil, Errorf(engine.ErrExecStarted, "exec command %s is already running", ex.ID)
	case c.State.Pid != ex.Container.State.Pid: // created during an earlier run, so its settings may be stale
		return nil, Errorf(errdefs.ErrConflict,
			"container %s was restarted since exec command %s was created", c.ID, ex.ID)
	}

	ex.claimed = true
	return ex, nil
}

// releaseClaim undoes the claim on an instance that was never started.
func (ex *Exec) releaseClaim() {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.claimed = false
}

// Open opens the client's streams, drops those the request did not attach, and emits exec_start. On error it releases
// the claim.
func (ex *Exec) Open(l *Ledger, o engine.ExecStart) (s engine.Streams, err error) {
	if !o.Detach {
		s, err = o.Open()
		if err != nil {
			ex.releaseClaim()
			return engine.Streams{}, err
		}
	}

	r := &ex.Request
	if !r.AttachStdin {
		s.Stdin = nil
	}

	if !r.AttachStdout {
		s.Stdout = nil
	}

	if !r.AttachStderr {
		s.Stderr = nil
	}

	ex.ReportStart(l)
	return s, nil
}

// ReportStart emits exec_start.
func (ex *Exec) ReportStart(l *Ledger) {
	l.Report(ex.Container, "exec_start: "+strings.Join(ex.Request.Cmd, " "), map[string]string{"execID": ex.ID})
}

// MarkStarted records that the command is running.
func (ex *Exec) MarkStarted(pid int) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.running, ex.pid = true, pid
	close(ex.started)
}

// MarkFailed records that the command failed to start.
func (ex *Exec) MarkFailed(code int) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.exitCode, ex.endedAt = &code, time.Now()
	close(ex.started)
}

// MarkExited records the exit code and emits exec_die.
func (ex *Exec) MarkExited(l *Ledger, code int, attrs map[string]string) {
	ex.mu.Lock()
	ex.running, ex.pid = false, 0
	ex.exitCode, ex.endedAt = &code, time.Now()
	ex.mu.Unlock()

	attrs["execID"] = ex.ID
	l.Report(ex.Container, "exec_die", attrs)
}

// Finished reports whether the command has exited or failed to start.
func (ex *Exec) Finished() bool {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	return ex.exitCode != nil
}

// Ready returns a channel that is closed once the command has started or failed to.
func (ex *Exec) Ready() <-chan struct{} { return ex.started }

// Inspect returns the API representation of the exec instance.
func (ex *Exec) Inspect() *container.ExecInspectResponse {
	ex.mu.Lock()
	defer ex.mu.Unlock()

	r := &ex.Request
	privileged := r.Privileged
	user := r.User
	if user == "" {
		user = ex.Container.Config.User
	}

	return &container.ExecInspectResponse{
		ID:          ex.ID,
		Running:     ex.running,
		ExitCode:    ex.exitCode,
		Pid:         ex.pid,
		ContainerID: ex.Container.ID,
		OpenStdin:   r.AttachStdin,
		OpenStdout:  r.AttachStdout,
		OpenStderr:  r.AttachStderr,
		DetachKeys:  ex.Keys,
		ProcessConfig: &container.ExecProcessConfig{
			Tty:        r.Tty,
			Entrypoint: r.Cmd[0],
			Arguments:  append([]string{}, r.Cmd[1:]...),
			Privileged: &privileged,
			User:       user,
		},
	}
}

// Forget deletes a finished or never started exec instance without waiting for it to expire.
func (x *Execs) Forget(id string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.byID, id)
}
