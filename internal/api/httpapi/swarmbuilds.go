package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
)

// maxBuildRequest limits a [shoalapi.Build], with its Dockerfile and secrets, in bytes.
const maxBuildRequest = 16 << 20

// buildForSwarm runs a capped build. A node that cannot begin it answers with an HTTP error, so that the client can
// ask another.
func (a *api) buildForSwarm(c *call) error {
	var req shoalapi.Build
	head := json.NewDecoder(&objectLimiter{Reader: io.LimitReader(c.Body, maxBuildRequest)})
	if err := head.Decode(&req); err != nil {
		return invalidArgument("invalid build request: %s", err)
	}

	o, err := swarmBuildOptions(&req)
	if err != nil {
		return err
	}

	if err := http.NewResponseController(c.w).EnableFullDuplex(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}

	out := &buildEventWriter{out: jsonLineWriter{c}}
	o.Capped = &engine.CappedBuild{Title: cmp.Or(req.Title, "another build"), OnProgress: out.sendProgress}

	stop := out.startHeartbeat(c.Context())
	digest, err := a.Builder.Build(c.Context(), io.MultiReader(head.Buffered(), c.Body), *o, io.Discard)
	stop()

	failure, hasBegun := errors.AsType[*engine.BuildError](err)
	switch {
	case err == nil:
		out.send(shoalapi.BuildEvent{Digest: digest})
	case hasBegun:
		out.send(shoalapi.BuildEvent{Failure: (*shoalapi.BuildFailure)(failure)})
	case c.w.status != 0:
		out.send(shoalapi.BuildEvent{Failure: &shoalapi.BuildFailure{Message: err.Error()}})
	default:
		return err
	}

	return nil
}

func swarmBuildOptions(req *shoalapi.Build) (*engine.BuildOptions, error) {
	if req.Dockerfile == "" && req.Remote == "" {
		return nil, invalidArgument("the Dockerfile cannot be empty")
	}

	platform, err := parsePlatform(req.Platform)
	if err != nil {
		return nil, err
	}

	args := map[string]*string{}
	for name, value := range req.Args {
		args[name] = &value
	}

	return &engine.BuildOptions{
		Remote:         req.Remote,
		Dockerfile:     req.DockerfilePath,
		DockerfileText: req.Dockerfile,
		Target:         req.Target,
		Args:           args,
		Labels:         req.Labels,
		CacheFrom:      req.CacheFrom,
		Platform:       platform,
		Network:        req.Network,
		Hosts:          req.Hosts,
		ShmSize:        req.ShmSize,
		Ulimits:        req.Ulimits,
		NoCache:        req.NoCache,
		Pull:           req.Pull,
		Auth:           req.Logins,
		Secrets:        req.Secrets,
	}, nil
}

// buildEventWriter streams the events of a build. It is safe for concurrent use.
type buildEventWriter struct {
	mu  sync.Mutex
	out jsonLineWriter
}

func (w *buildEventWriter) send(e shoalapi.BuildEvent) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.out.write(e) // a failed write cancels the request's context
}

func (w *buildEventWriter) sendProgress(p engine.BuildProgress) {
	w.send(shoalapi.BuildEvent{
		WaitsFor: p.WaitsFor,
		Step:     p.Step,
		Status:   p.Status,
		Output:   p.Output,
	})
}

// startHeartbeat sends empty events until stop returns. By them both ends notice that the other is gone.
func (w *buildEventWriter) startHeartbeat(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() {
		for beat := time.Tick(shoalapi.BuildHeartbeat); ; {
			select {
			case <-beat:
				w.send(shoalapi.BuildEvent{})
			case <-ctx.Done():
				return
			}
		}
	})

	return func() {
		cancel()
		sender.Wait()
	}
}
