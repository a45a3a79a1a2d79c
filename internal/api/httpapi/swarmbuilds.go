package httpapi

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/reach"
)

// These limit the lines of a build's request, in bytes: the first has the Dockerfile and the secrets.
const (
	maxBuildRequest  = 16 << 20
	maxBuildFileList = 64 << 20
)

// buildForSwarm runs a capped build. A node that cannot begin it answers with an HTTP error, so that the client can
// ask another.
func (a *api) buildForSwarm(c *call) error {
	if err := http.NewResponseController(c.w).EnableFullDuplex(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}

	// The body ends only after the response, so the connection cannot serve another request.
	c.w.Header().Set("Connection", "close")
	req, body, err := readBuildRequest(c)
	if err != nil {
		return invalidArgument("invalid build request: %s", err)
	}

	stack := c.query.Get("stack")
	isFenced, err := a.SwarmImages.CheckBuild(c.Context(), stack, req)
	if err != nil {
		return err
	}

	o, err := swarmBuildOptions(req)
	if err != nil {
		return err
	}

	egress, err := reach.ParseEgress(cmp.Or(c.Header.Get(shoalapi.HeaderEgress), "any"))
	if err != nil {
		return invalidArgument("invalid %s header: %s", shoalapi.HeaderEgress, err)
	}

	out := &buildEventWriter{out: jsonLineWriter{c}}
	defer out.close()

	o.Capped = &engine.CappedBuild{
		Title:      cmp.Or(req.Title, "another build"),
		Owner:      stack,
		IsFenced:   isFenced,
		Egress:     egress,
		Dockerfile: req.Dockerfile,
		Context:    newClientContext(body, req.Files, out),
		Contexts:   req.Contexts,
		Secrets:    req.Secrets,
		OnProgress: out.sendProgress,
	}

	if a.Logins != nil {
		o.Capped.TryLogins = a.Logins.LoginsOfBuild(c.Context(), stack, c.Header.Values(shoalapi.HeaderLogin))
	}

	stop := out.startHeartbeat(c.Context())
	digest, err := a.Builder.Build(c.Context(), http.NoBody, *o, io.Discard)
	stop()

	failure, hasBegun := errors.AsType[*engine.BuildError](err)
	switch {
	case err == nil:
		out.send(shoalapi.BuildEvent{Digest: digest})
	case hasBegun:
		out.send(shoalapi.BuildEvent{Failure: (*shoalapi.BuildFailure)(failure)})
	case out.hasSent():
		out.send(shoalapi.BuildEvent{Failure: &shoalapi.BuildFailure{Message: err.Error()}})
	default:
		return err
	}

	return nil
}

// readBuildRequest reads the first line of a build's request, and returns the rest of the body.
func readBuildRequest(c *call) (*shoalapi.Build, *bufio.Reader, error) {
	plain, err := plainBody(c)
	if err != nil {
		return nil, nil, err
	}

	var req shoalapi.Build
	body := bufio.NewReaderSize(plain, 64<<10)
	if _, err := readJSONLine(body, maxBuildRequest, &req); err != nil {
		return nil, nil, err
	}
	if req.Files < 0 || req.Files > shoalapi.MaxBuildFiles {
		return nil, nil, fmt.Errorf("%d files are too many: the maximum is %d", req.Files, shoalapi.MaxBuildFiles)
	}

	return &req, body, nil
}

// readJSONLine decodes a line of at most limit bytes into v, and returns its size.
func readJSONLine(r *bufio.Reader, limit int, v any) (int, error) {
	var line []byte
	for {
		part, err := r.ReadSlice('\n')
		line = append(line, part...)
		switch {
		case len(line) > limit:
			return 0, errors.New("the request is too large")
		case err == nil:
			return len(line), json.NewDecoder(&objectLimiter{Reader: bytes.NewReader(line)}).Decode(v)
		case !errors.Is(err, bufio.ErrBufferFull):
			return 0, err
		}
	}
}

// clientContext implements [engine.BuildContext] with the rest of a build's request.
type clientContext struct {
	body *bufio.Reader
	out  *buildEventWriter
	// list reads the files only when the build has its turn, so that those that wait take no memory.
	list func() ([]engine.BuildFile, error)
}

func newClientContext(body *bufio.Reader, count int, out *buildEventWriter) *clientContext {
	return &clientContext{body, out, sync.OnceValues(func() (files []engine.BuildFile, err error) {
		listed := contextTree{".": true}
		for left := maxBuildFileList; len(files) < count; {
			var f shoalapi.BuildFile
			size, err := readJSONLine(body, left, &f)
			if err != nil {
				return nil, fmt.Errorf("read the list of files: %w", err)
			}

			if err := listed.add(f); err != nil {
				return nil, err
			}

			files, left = append(files, engine.BuildFile(f)), left-size
		}

		return files, nil
	})}
}

// contextTree holds the paths of a context's entries so far, and whether each is a folder.
type contextTree map[string]bool

// add accepts only an entry that an ordinary folder could have. BuildKit creates the entries as root, and its own
// check lets "." pass, by which a link would replace the context's folder.
func (t contextTree) add(f shoalapi.BuildFile) error {
	_, isListed := t[f.Path]
	switch {
	case !fs.ValidPath(f.Path) || f.Path == ".":
		return fmt.Errorf("%q is not a path inside the context", f.Path)
	case isListed:
		return fmt.Errorf("%q is listed twice", f.Path)
	case !t[path.Dir(f.Path)]:
		return fmt.Errorf("%q is not in a folder that is listed before it", f.Path)
	case !isPlainEntry(f):
		return fmt.Errorf("%q is neither a file, a folder nor a symbolic link", f.Path)
	}

	t[f.Path] = f.Mode.IsDir()
	return nil
}

// isPlainEntry reports whether f is no device and no hard link, which the daemon would create as root.
func isPlainEntry(f shoalapi.BuildFile) bool {
	kind := f.Mode.Type()
	return kind == fs.ModeSymlink || f.Link == "" && (kind == 0 || kind == fs.ModeDir)
}

func (c *clientContext) List() ([]engine.BuildFile, error) { return c.list() }

func (c *clientContext) Ask(index int) { c.out.send(shoalapi.BuildEvent{Needs: &index}) }

func (c *clientContext) Receive(index int, w io.Writer) error {
	files, _ := c.list() // it has succeeded
	if err := c.expect(shoalapi.BuildFileStart); err != nil {
		return err
	}

	for left := files[index].Size; left > 0; {
		data, err := c.body.Peek(int(min(left, int64(c.body.Size()))))
		if err == nil {
			_, err = w.Write(data)
		}
		if err != nil {
			return err
		}

		_, _ = c.body.Discard(len(data)) // they are in the buffer
		left -= int64(len(data))
	}

	return c.expect(shoalapi.BuildFileEnd)
}

// expect reads a mark, after any heartbeats.
func (c *clientContext) expect(mark byte) error {
	for {
		switch b, err := c.body.ReadByte(); {
		case err != nil, b == mark:
			return err
		case b != '\n':
			return fmt.Errorf("got %q instead of %q", b, mark)
		}
	}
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
		Remote:     req.Remote,
		Dockerfile: req.DockerfilePath,
		Target:     req.Target,
		Args:       args,
		Labels:     req.Labels,
		CacheFrom:  req.CacheFrom,
		Platform:   platform,
		Network:    req.Network,
		Hosts:      req.Hosts,
		ShmSize:    req.ShmSize,
		Ulimits:    req.Ulimits,
		NoCache:    req.NoCache,
		Pull:       req.Pull,
		Auth:       req.Logins,
	}, nil
}

// buildEventWriter streams the events of a build. It is safe for concurrent use.
type buildEventWriter struct {
	mu     sync.Mutex
	out    jsonLineWriter
	closed bool
}

func (w *buildEventWriter) send(e shoalapi.BuildEvent) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		_ = w.out.write(e) // a failed write cancels the request's context
	}
}

func (w *buildEventWriter) hasSent() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.call.w.status != 0
}

// close drops later events, which must not reach a response that has ended.
func (w *buildEventWriter) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
}

func (w *buildEventWriter) sendProgress(p engine.BuildProgress) {
	w.send(shoalapi.BuildEvent{
		WaitsFor: p.WaitsFor,
		Step:     p.Step,
		Status:   p.Status,
		Output:   p.Output,
		Warning:  p.Warning,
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
