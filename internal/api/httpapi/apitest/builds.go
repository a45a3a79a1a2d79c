package apitest

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"

	"github.com/moby/moby/api/types/build"

	"shoal.dev/shoal/internal/engine"
)

// Builder is a fake builder that records its requests.
type Builder struct {
	mu          sync.Mutex
	LastOptions engine.BuildOptions // from the last build
	Context     string
	Pruned      engine.PruneBuildOptions
	FailWith    string // if set, every build fails with this message after its first line
	Blocks      bool   // builds block until canceled
	Session     map[string][]string
	Cache       []build.CacheRecord
}

// BuiltID is the image ID that every build returns.
const BuiltID = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

// Build implements engine.Builder.
func (b *Builder) Build(
	ctx context.Context,
	archive io.Reader,
	o engine.BuildOptions,
	report io.Writer,
) (string, error) {
	if _, err := io.WriteString(report, "#1 reading\n"); err != nil {
		return "", err
	}

	data, err := io.ReadAll(archive)
	if err != nil {
		return "", err
	}

	if b.Blocks {
		<-ctx.Done()
		return "", context.Cause(ctx)
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	b.LastOptions = o
	b.Context = string(data)
	if b.FailWith != "" {
		return "", errors.New(b.FailWith)
	}

	return BuiltID, nil
}

// ServeBuildKit implements engine.Builder by echoing its input.
func (b *Builder) ServeBuildKit(_ context.Context, conn net.Conn) error {
	_, err := io.Copy(conn, conn)
	return err
}

// ServeGRPC implements engine.Builder by echoing the request's body.
func (b *Builder) ServeGRPC(w http.ResponseWriter, r *http.Request) error {
	_, err := io.Copy(w, r.Body)
	return err
}

// ServeSession implements engine.Builder.
func (b *Builder) ServeSession(ctx context.Context, conn net.Conn, header map[string][]string) error {
	b.mu.Lock()
	b.Session = header
	b.mu.Unlock()
	return b.ServeBuildKit(ctx, conn)
}

// BuildCache implements engine.Builder.
func (b *Builder) BuildCache(context.Context) ([]build.CacheRecord, error) { return b.Cache, nil }

// PruneBuildCache implements engine.Builder.
func (b *Builder) PruneBuildCache(_ context.Context, o engine.PruneBuildOptions) (*build.CachePruneReport, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.Pruned = o
	return &build.CachePruneReport{CachesDeleted: []string{"one"}, SpaceReclaimed: 7}, nil
}
