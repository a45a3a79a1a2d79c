package imageshare

import (
	"context"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// grantLifetime is how long a grant lasts after its last use.
	grantLifetime = time.Minute
	// holdTime is how long a source holds a HEAD for a blob that it is still fetching. It is below stallTimeout.
	holdTime = 2 * time.Second
	// copyBufferBytes is the most that a link writes at once.
	copyBufferBytes = 64 << 10
)

// grants holds the leader's word on which node may read which image here.
type grants struct {
	port *link.PortUse

	mu     sync.Mutex
	all    map[grantKey]*grant
	closed bool
}

type grantKey struct {
	nodeID string
	image  digest.Digest
}

type grant struct {
	scope
	usedAt time.Time
	expiry *time.Timer
}

// scope is what a grant is for.
type scope struct {
	image engine.ImageContent
	// transfers holds this node's own fetches of the image at the time of the grant. Only these are waited for: a
	// later one may stand behind the grant's node in the line.
	transfers []*transfer
}

// add adds or renews a grant. It counts even if the port does not open, since a manager can relay.
func (g *grants) add(nodeID string, s scope) error {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.closed {
		return nil
	}

	key := grantKey{nodeID, s.image.Root.Digest}
	if old := g.all[key]; old != nil {
		old.expiry.Stop()
	}

	g.all[key] = &grant{scope: s, usedAt: time.Now(), expiry: time.AfterFunc(grantLifetime, func() { g.expire(key) })}
	return g.admitLocked()
}

func (g *grants) admitLocked() error {
	var nodes []string
	for key := range g.all {
		nodes = append(nodes, key.nodeID)
	}
	return g.port.Admit(nodes)
}

// use returns the scope of a grant, and renews it.
func (g *grants) use(key grantKey) (scope, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	found := g.all[key]
	if found == nil {
		return scope{}, false
	}

	found.usedAt = time.Now()
	return found.scope, true
}

func (g *grants) expire(key grantKey) {
	g.mu.Lock()
	defer g.mu.Unlock()

	found := g.all[key]
	if found == nil {
		return
	}

	if left := grantLifetime - time.Since(found.usedAt); left > 0 {
		found.expiry.Reset(left)
		return
	}

	delete(g.all, key)
	_ = g.admitLocked() // the grant that found the port taken has logged that
}

func (g *grants) close() {
	g.mu.Lock()
	defer g.mu.Unlock()

	for _, each := range g.all {
		each.expiry.Stop()
	}

	clear(g.all)
	g.closed = true
	g.port.AdmitNobody()
}

// ServeGrant serves [PathGrant] for a caller that is known to be a manager.
func (n *Node) ServeGrant(w http.ResponseWriter, r *http.Request) {
	var req grantRequest
	if !rpc.ReadRequest(w, r, &req) {
		return
	}

	// A transfer ends after the image is stored, so this order misses none.
	transfers := n.transfersOf(req.Image)
	fetching := len(transfers) > 0
	if !fetching && !n.cfg.Engine.HasImage(r.Context(), req.Image) {
		rpc.Respond(w, nil, errdefs.ErrNotFound.WithMessage("this node does not have "+req.Image.Ref))
		return
	}

	if err := n.grants.add(req.NodeID, scope{req.Image, transfers}); err != nil {
		n.cfg.Log.Warn("other nodes cannot fetch images from this one directly", "error", err)
	}

	rpc.Respond(w, grantResponse{Fetching: fetching}, nil)
}

// ServeBlob serves a request for [PathBlobs] from the node nodeID, which the caller has authenticated.
func (n *Node) ServeBlob(w http.ResponseWriter, r *http.Request, nodeID string) {
	imageText, blobText, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, PathBlobs), "/")
	blob := digest.Digest(blobText)
	offset, isRange := parseRange(r.Header.Get("Range"))
	if blob.Validate() != nil || !isRange {
		http.Error(w, "invalid digest or range", http.StatusBadRequest)
		return
	}

	granted, ok := n.grants.use(grantKey{nodeID, digest.Digest(imageText)})
	if !ok {
		http.Error(w, "node "+nodeID+" has no grant for that image", http.StatusForbidden)
		return
	}

	if r.Method == http.MethodHead {
		n.holdForBlob(r.Context(), w, granted, blob)
		return
	}

	content, err := n.cfg.Engine.OpenBlob(r.Context(), granted.image, blob)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	defer content.Close()

	sendBlob(w, content, offset)
}

// parseRange returns the offset of a header such as "bytes=5-", or 0 for none.
func parseRange(header string) (offset int64, ok bool) {
	if header == "" {
		return 0, true
	}

	text, hasUnit := strings.CutPrefix(header, "bytes=")
	text, isOpen := strings.CutSuffix(text, "-")
	offset, err := strconv.ParseInt(text, 10, 64)
	return offset, hasUnit && isOpen && err == nil && offset >= 0
}

// sendBlob sends what follows offset. The receiver knows the size, and notices an early end.
func sendBlob(w http.ResponseWriter, content io.ReadSeeker, offset int64) {
	size, err := content.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = content.Seek(offset, io.SeekStart)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(max(size-offset, 0), 10))
	_, _ = io.CopyBuffer(struct{ io.Writer }{w}, content, make([]byte, copyBufferBytes))
}

// holdForBlob responds with 200 once the blob is here, with 404 if it will not come, and else after holdTime with 202.
func (n *Node) holdForBlob(ctx context.Context, w http.ResponseWriter, granted scope, blob digest.Digest) {
	timeout := time.NewTimer(holdTime)
	defer timeout.Stop()

	for {
		fetching, changed := n.watchTransfers(granted.transfers)
		if content, err := n.cfg.Engine.OpenBlob(ctx, granted.image, blob); err == nil {
			_ = content.Close() // it was not even read
			return
		}
		if !fetching {
			w.WriteHeader(http.StatusNotFound)
			return
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return
		case <-timeout.C:
			latest := slices.MaxFunc(granted.transfers, func(a, b *transfer) int {
				return a.lastProgress().Compare(b.lastProgress())
			})
			w.Header().Set(headerIdle, strconv.FormatInt(time.Since(latest.lastProgress()).Milliseconds(), 10))
			w.WriteHeader(http.StatusAccepted)
			return
		}
	}
}

// transfersOf returns the node's running fetches of an image.
func (n *Node) transfersOf(img engine.ImageContent) []*transfer {
	key := lineKey(img.Ref)

	n.mu.Lock()
	defer n.mu.Unlock()

	return slices.DeleteFunc(slices.Collect(maps.Keys(n.transfers)), func(t *transfer) bool { return t.key != key })
}

// watchTransfers reports whether one of the transfers is running. changed is closed when any of the node's stores a
// blob, or ends.
func (n *Node) watchTransfers(transfers []*transfer) (running bool, changed <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()

	return slices.ContainsFunc(transfers, func(t *transfer) bool { return n.transfers[t] }), n.changed
}

func (n *Node) signalChange() {
	n.mu.Lock()
	defer n.mu.Unlock()

	close(n.changed)
	n.changed = make(chan struct{})
}
