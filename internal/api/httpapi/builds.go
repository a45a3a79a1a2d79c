package httpapi

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/engine"
)

func (a *api) buildRoutes() []route {
	with := requireBackend(a.Builder != nil, "builds")
	forSwarm := requireBackend(a.Builder != nil && a.SwarmImages != nil, "builds")
	return []route{
		post("/build", with(a.buildImage)).onThisNode().upload(),
		post(shoalapi.PathBuild, forSwarm(a.buildForSwarm)).onThisNode().upload().
			describe("buildImage",
				"Runs a [build with resource limits](../guides/images.md#memory-cpu-and-disk-limits). The request "+
					"and the response are [streams](api.md#builds)").
			query(
				textParam("stack", "The service's stack"),
				textParam("service", "The service to build"),
				listParam("base", "An image that the Dockerfile names"),
				textParam("variables", "The number of the stored variables that the client has read"),
			).
			takesMedia("application/octet-stream").
			returnsLines(types.MediaTypeJSON, shoalapi.BuildEvent{}).
			worksOnAnyNode(),
		post("/build/cancel", with(a.cancelBuild)).onThisNode(),
		post("/build/prune", with(a.pruneBuilds)).onThisNode().noTimeout(),
		post("/session", with(func(c *call) error {
			return a.upgradeH2C(c, func(conn net.Conn) error {
				return a.Builder.ServeSession(c.Context(), conn, c.Header)
			})
		})).onThisNode().noTimeout(),
		post("/grpc", with(func(c *call) error {
			return a.upgradeH2C(c, func(conn net.Conn) error { return a.Builder.ServeBuildKit(c.Context(), conn) })
		})).onThisNode().noTimeout(),
	}
}

// buildTracker tracks running builds by their client-chosen ID, so that they can be canceled.
type buildTracker struct {
	mu     sync.Mutex
	cancel map[string]context.CancelFunc
}

// register returns a context that POST /build/cancel can cancel by id. The caller must call done after the build.
func (b *buildTracker) register(ctx context.Context, id string) (_ context.Context, done context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	if id == "" {
		return ctx, cancel
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	if b.cancel == nil {
		b.cancel = map[string]context.CancelFunc{}
	}

	b.cancel[id] = cancel
	return ctx, func() {
		cancel()
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.cancel, id)
	}
}

func (a *api) cancelBuild(c *call) error {
	id := c.query.Get("id")
	if id == "" {
		return invalidArgument("build ID not provided")
	}

	a.builds.mu.Lock()
	defer a.builds.mu.Unlock()

	if cancel, ok := a.builds.cancel[id]; ok {
		cancel()
	}

	return nil // canceling a finished build is not an error
}

func (a *api) buildImage(c *call) error {
	o, err := parseBuildOptions(c)
	if err != nil {
		return err
	}

	// The build reports progress while it is still reading the build context.
	if err := http.NewResponseController(c.w).EnableFullDuplex(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}

	// A build that fails early leaves its context unread. In full duplex, net/http then panics at the next request.
	c.w.Header().Set("Connection", "close")

	ctx, done := a.builds.register(c.Context(), c.query.Get("buildid"))
	defer done()

	out := &progressWriter{out: jsonLineWriter{c}}
	quiet := c.queryBool("q")
	report := io.Writer(buildOutputWriter{out})
	if quiet {
		report = io.Discard
	}

	isBuildKit := c.asksForBuildKit()
	if isBuildKit && !quiet {
		o.Trace = func(status []byte) { out.sendAux("moby.buildkit.trace", status) }
	}

	id, err := a.Builder.Build(ctx, c.Body, *o, report)
	if err != nil {
		return out.finish(err)
	}

	switch {
	case id == "": // the output is no image
		return nil
	case quiet:
		out.send(jsonstream.Message{Stream: id + "\n"})
		return nil
	case isBuildKit:
		out.sendAux("moby.image.id", build.Result{ID: id})
		return nil
	}

	out.sendAux("", build.Result{ID: id})
	// Clients parse these messages of Docker's classic builder; docker-py finds the image by them.
	out.send(jsonstream.Message{Stream: "Successfully built " + shortID(id) + "\n"})
	for _, n := range o.Names {
		out.send(jsonstream.Message{Stream: "Successfully tagged " + n + "\n"})
	}

	return nil
}

// sendAux sends a value for the client's program rather than its user.
func (p *progressWriter) sendAux(id string, value any) {
	if encoded, err := json.Marshal(value); err == nil { // bytes and results always encode
		p.send(jsonstream.Message{ID: id, Aux: (*json.RawMessage)(&encoded)})
	}
}

// asksForBuildKit reports whether the client of a build understands BuildKit's sessions, outputs and progress.
func (c *call) asksForBuildKit() bool {
	return build.BuilderVersion(c.query.Get("version")) == build.BuilderBuildKit
}

// shortID returns the first 12 hex digits of an image ID.
func shortID(id string) string {
	_, hex, _ := bytes.Cut([]byte(id), []byte(":"))
	return string(hex[:min(12, len(hex))])
}

// buildOutputWriter sends each write as a "stream" progress message.
type buildOutputWriter struct{ out *progressWriter }

func (w buildOutputWriter) Write(b []byte) (int, error) {
	w.out.send(jsonstream.Message{Stream: string(b)})
	return len(b), nil
}

// parseBuildOptions parses the query of POST /build and rejects unsupported options. Like BuildKit in Docker, it
// ignores options that apply only to the classic builder: rm, forcerm, and the CPU and memory limits.
func parseBuildOptions(c *call) (*engine.BuildOptions, error) {
	q := c.query
	o := &engine.BuildOptions{
		Remote:     q.Get("remote"),
		Dockerfile: q.Get("dockerfile"),
		Target:     q.Get("target"),
		Network:    q.Get("networkmode"),
		Hosts:      q["extrahosts"],
		NoCache:    c.queryBool("nocache"),
		Pull:       c.queryBool("pull"),
	}
	if err := checkUnusedBuildOptions(c); err != nil {
		return nil, err
	}

	if err := parseBuildKitOptions(c, o); err != nil {
		return nil, err
	}

	for _, t := range q["t"] {
		if t == "" {
			continue
		}

		name, err := normalizeImageRef(t, "")
		if err != nil {
			return nil, err
		}

		o.Names = append(o.Names, name)
	}

	for name, dst := range map[string]any{
		"buildargs": &o.Args,
		"labels":    &o.Labels,
		"cachefrom": &o.CacheFrom,
		"ulimits":   &o.Ulimits,
	} {
		if v := q.Get(name); v != "" {
			if err := json.Unmarshal([]byte(v), dst); err != nil {
				return nil, invalidArgument("error reading build args: %s: %s", name, err)
			}
		}
	}

	if v := q.Get("shmsize"); v != "" {
		var err error
		o.ShmSize, err = strconv.ParseInt(v, 10, 64)
		if err != nil {
			return nil, invalidArgument("invalid shmsize %q", v)
		}
	}

	var err error
	o.Platform, err = parsePlatform(q.Get("platform"))
	if err != nil {
		return nil, err
	}

	if v := c.Header.Get("X-Registry-Config"); v != "" {
		// As in Docker, malformed credentials are ignored.
		if data, err := base64.URLEncoding.DecodeString(v); err == nil {
			_ = json.Unmarshal(data, (*map[string]registry.AuthConfig)(&o.Auth))
		}
	}

	return o, nil
}

// checkUnusedBuildOptions validates the options of POST /build that never reach the builder.
func checkUnusedBuildOptions(c *call) error {
	version := build.BuilderVersion(c.query.Get("version"))
	isolation := container.Isolation(c.query.Get("isolation"))
	switch {
	case c.queryBool("squash"):
		return notImplemented(
			"squashing an image is not supported: build it in several stages and copy the result into the last")
	case version != "" && version != build.BuilderV1 && version != build.BuilderBuildKit:
		return invalidArgument("invalid version %q", version)
	case c.query.Has("securityopt"):
		return invalidArgument("security options are not supported on linux")
	case !isolation.IsValid():
		return invalidArgument("unsupported isolation: %q", isolation)
	}

	return nil
}

// parseBuildKitOptions adds the session and the output to o, if the client asks for BuildKit.
func parseBuildKitOptions(c *call, o *engine.BuildOptions) error {
	var outputs []engine.BuildOutput
	if v := c.query.Get("outputs"); v != "" && c.versionAtLeast(40) {
		if err := json.Unmarshal([]byte(v), &outputs); err != nil {
			return invalidArgument("invalid outputs specified: %s", err)
		}
	}

	if !c.asksForBuildKit() {
		return nil
	}

	o.Session = c.query.Get("session")
	switch {
	case o.Remote == "upload-request":
		return notImplemented("a build context in a second request is not supported: send it as the body of the build")
	case o.Remote == engine.RemoteSession && o.Session == "":
		return invalidArgument("remote=%s needs a session", o.Remote)
	case len(outputs) > 1:
		return invalidArgument("multiple outputs not supported: build with buildx")
	case len(outputs) == 1:
		o.Output = &outputs[0]
	}

	return nil
}

func (a *api) pruneBuilds(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	if c.query.Get("reserved-space") != "" {
		c.query.Del("keep-storage") // its former name
	}

	o := engine.PruneBuildOptions{All: c.queryBool("all")}
	for name, dst := range map[string]*int64{
		"keep-storage":   &o.Reserved,
		"reserved-space": &o.Reserved,
		"max-used-space": &o.MaxUsed,
		"min-free-space": &o.MinFree,
	} {
		if v := c.query.Get(name); v != "" {
			*dst, err = strconv.ParseInt(v, 10, 64)
			if err != nil || *dst < 0 {
				return invalidArgument("%s is in bytes and expects an integer, got %v", name, v)
			}
		}
	}

	for name, values := range filters {
		for _, v := range values {
			switch name {
			case "until", "unused-for":
				t, err := parseTime(name, v)
				if err != nil {
					return err
				}

				o.Unused = time.Since(t)
			case "id", "parent", "type", "description", "inuse", "shared", "private":
				if v == "" || v == "true" {
					o.Filters = append(o.Filters, name)
				} else {
					o.Filters = append(o.Filters, fmt.Sprintf("%s==%s", name, v))
				}
			default:
				return invalidArgument("invalid filter '%s'", name)
			}
		}
	}

	report, err := a.Builder.PruneBuildCache(c.Context(), o)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, report)
}

// WithGRPC serves BuildKit's gRPC calls, which its own clients send over HTTP/2 without an upgrade. It passes all other
// requests to next. builder may be nil.
func WithGRPC(builder engine.Builder, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isGRPC := r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
		if !isGRPC || builder == nil {
			next.ServeHTTP(w, r)
		} else if err := builder.ServeGRPC(w, r); err != nil {
			writeError(&statusWriter{ResponseWriter: w}, r, StatusOf(err), err.Error())
		}
	})
}

// upgradeH2C upgrades the connection to cleartext HTTP/2, passes it to serve and closes it afterwards.
func (a *api) upgradeH2C(c *call, serve func(net.Conn) error) error {
	if proto := c.Header.Get("Upgrade"); proto != "h2c" {
		return invalidArgument("the request must upgrade to h2c, not %q", proto)
	}

	conn, rw, err := http.NewResponseController(c.w).Hijack()
	if err != nil {
		return fmt.Errorf("taking over the connection: %w", err)
	}

	c.w.status = http.StatusSwitchingProtocols
	defer conn.Close()
	if err := conn.SetDeadline(time.Time{}); err != nil { // clear the server's header timeout
		return nil // too late for an HTTP error
	}

	const header = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
	if _, err := io.WriteString(conn, header); err != nil {
		return nil
	}

	if err := serve(&bufferedConn{conn, prependBuffered(conn, rw.Reader)}); err != nil {
		a.Log.Warn("build connection failed", "path", c.URL.Path, "error", err)
	}

	return nil
}

// bufferedConn is a connection that first returns the bytes that the HTTP server read ahead.
type bufferedConn struct {
	net.Conn
	in io.Reader
}

func (c *bufferedConn) Read(b []byte) (int, error) { return c.in.Read(b) }
