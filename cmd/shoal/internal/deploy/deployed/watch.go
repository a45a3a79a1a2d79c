package deployed

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// tick is how long [Watch.Next] waits for a change.
	tick = 250 * time.Millisecond
	// The pause between a response and the next request doubles from firstPause to longestPause. A change that is
	// quickly done is seen at once, and the many states of a starting task share a response.
	firstPause, longestPause = 50 * time.Millisecond, 300 * time.Millisecond
	// overdue is the time after which the lack of a response no longer means that nothing has changed.
	overdue = longestPause + shoalapi.ProgressWait + time.Second
	// maxKnown keeps a request within the remote API's limit on headers. A larger stack is read in full each time.
	maxKnown = 1500
)

// ErrNoLeader goes with an answer from a manager's own replica, which may lack even the revision that was submitted.
var ErrNoLeader = errors.New("the swarm has no leader")

// Brief returns the state of a stack, without the fields for which the daemon must parse its revisions. With
// [ErrNoLeader] it is stale.
func Brief(ctx context.Context, cli command.Cli, name string) (shoalapi.Stack, error) {
	return fetch[shoalapi.Stack](ctx, cli, name, shoalapi.PathStack.For(name)+"?brief=1")
}

func fetch[T any](ctx context.Context, cli command.Cli, stack, path string) (out T, err error) {
	resp, err := daemon.Do(ctx, cli, http.MethodGet, path, "", nil)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()

	if err := json.NewDecoder(io.LimitReader(resp.Body, daemon.MaxLongResponse)).Decode(&out); err != nil {
		return out, fmt.Errorf("reading the state of stack %s: %w", stack, err)
	}
	if resp.Header.Get(shoalapi.HeaderStale) != "" {
		return out, ErrNoLeader
	}
	return out, nil
}

// Progress is the brief state of a stack, with its services and their up-to-date tasks. The caller may change the
// list of the stack's services, but not what its elements refer to.
type Progress struct {
	Stack    shoalapi.Stack
	Services map[string]swarm.Service // by name
	Tasks    map[string][]swarm.Task  // by service ID
	// Age is how long ago the daemon has measured the outages.
	Age time.Duration
}

// Watch follows a stack by long polls, which download only the services that have changed. It is for one goroutine.
type Watch struct {
	cli   command.Cli
	stack string

	parts  map[string]shoalapi.ProgressPart // by digest; empty until a response, and after an error
	readAt time.Time
	pause  time.Duration

	responses chan response // nil unless a request is under way
	cancel    context.CancelFunc
}

type response struct {
	shoalapi.StackProgress
	err error
}

// NewWatch returns a watch that has asked nothing yet. The caller must call Reset at the end.
func NewWatch(cli command.Cli, stack string) *Watch {
	return &Watch{cli: cli, stack: stack, parts: map[string]shoalapi.ProgressPart{}}
}

// Current returns the progress of a stack without waiting for a change.
func Current(ctx context.Context, cli command.Cli, stack string) (Progress, error) {
	w := NewWatch(cli, stack)
	defer w.Reset()

	return w.Next(ctx)
}

// Next returns the stack's progress as soon as it changes. Without a change it returns the same again after a fraction
// of a second, so that the caller can act on the passing of time. The request then stays open for the next call.
func (w *Watch) Next(ctx context.Context) (Progress, error) {
	if w.responses == nil {
		w.ask(ctx)
	}

	var unchanged <-chan time.Time
	if len(w.parts) > 0 && time.Since(w.readAt) < overdue {
		unchanged = time.After(tick)
	}

	var r response
	select {
	case <-unchanged:
		return w.assemble(), nil
	case r = <-w.responses:
	case <-ctx.Done():
		r.err = fmt.Errorf("the daemon did not answer: %w", context.Cause(ctx))
	}

	w.endRequest()
	w.readAt, w.pause = time.Now(), min(max(2*w.pause, firstPause), longestPause)
	if r.err != nil {
		w.Reset()
		return Progress{}, r.err
	}

	for _, digest := range r.Outdated {
		delete(w.parts, digest)
	}
	for _, part := range r.Parts {
		w.parts[part.Digest] = part
	}
	return w.assemble(), nil
}

// Reset ends the open request. The next call of Next returns only what it has read anew.
func (w *Watch) Reset() {
	w.endRequest()
	clear(w.parts)
}

func (w *Watch) endRequest() {
	if w.responses != nil {
		w.cancel()
		w.responses = nil
	}
}

// ask begins a request, which outlasts ctx.
func (w *Watch) ask(ctx context.Context) {
	path := shoalapi.PathStackProgress.For(w.stack)
	if len(w.parts) > maxKnown {
		clear(w.parts)
	}
	if len(w.parts) > 0 {
		path += "?known=" + strings.Join(slices.Sorted(maps.Keys(w.parts)), ",")
	}

	responses, pause := make(chan response, 1), w.pause
	w.responses = responses
	ctx, w.cancel = context.WithTimeout(context.WithoutCancel(ctx), overdue+2*daemon.MaxSilence)
	go func() {
		_ = wait.Sleep(ctx, pause) // the request has the same error
		progress, err := fetch[shoalapi.StackProgress](ctx, w.cli, w.stack, path)
		responses <- response{progress, err}
	}()
}

func (w *Watch) assemble() Progress {
	p := Progress{Services: map[string]swarm.Service{}, Tasks: map[string][]swarm.Task{}, Age: time.Since(w.readAt)}

	var states []shoalapi.StackService
	for _, part := range w.parts {
		if part.Stack != nil {
			p.Stack = *part.Stack
		}
		if part.State != nil {
			states = append(states, *part.State)
			p.Tasks[part.State.ID] = part.Tasks
		}
		if part.Service != nil {
			p.Services[part.Service.Spec.Name] = *part.Service
		}
	}

	slices.SortFunc(states, func(a, b shoalapi.StackService) int { return cmp.Compare(a.Name, b.Name) })
	p.Stack.Services = states
	return p
}
