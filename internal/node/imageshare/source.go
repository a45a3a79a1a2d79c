package imageshare

import (
	"context"
	"io"
	"net/http"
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
	image  engine.ImageContent
	usedAt time.Time
	expiry *time.Timer
}

// add adds or renews a grant. It counts even if the port does not open, since a manager can relay.
func (g *grants) add(nodeID string, img engine.ImageContent) error {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.closed {
		return nil
	}

	key := grantKey{nodeID, img.Root.Digest}
	if old := g.all[key]; old != nil {
		old.expiry.Stop()
	}

	g.all[key] = &grant{image: img, usedAt: time.Now(), expiry: time.AfterFunc(grantLifetime, func() { g.expire(key) })}
	return g.admitLocked()
}

func (g *grants) admitLocked() error {
	var nodes []string
	for key := range g.all {
		nodes = append(nodes, key.nodeID)
	}
	return g.port.Admit(nodes)
}

// use returns the image of a grant, and renews it.
func (g *grants) use(key grantKey) (engine.ImageContent, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	found := g.all[key]
	if found == nil {
		return engine.ImageContent{}, false
	}

	found.usedAt = time.Now()
	return found.image, true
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
	_, fetching, _ := n.watchTransfers(req.Image)
	if !fetching && !n.cfg.Engine.HasImage(r.Context(), req.Image) {
		rpc.Respond(w, nil, errdefs.ErrNotFound.WithMessage("this node does not have "+req.Image.Ref))
		return
	}

	if err := n.grants.add(req.NodeID, req.Image); err != nil {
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

	img, ok := n.grants.use(grantKey{nodeID, digest.Digest(imageText)})
	if !ok {
		http.Error(w, "node "+nodeID+" has no grant for that image", http.StatusForbidden)
		return
	}

	if r.Method == http.MethodHead {
		n.holdForBlob(r.Context(), w, img, blob)
		return
	}

	content, err := n.cfg.Engine.OpenBlob(r.Context(), img, blob)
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
func (n *Node) holdForBlob(ctx context.Context, w http.ResponseWriter, img engine.ImageContent, blob digest.Digest) {
	timeout := time.NewTimer(holdTime)
	defer timeout.Stop()

	for {
		_, fetching, changed := n.watchTransfers(img)
		if content, err := n.cfg.Engine.OpenBlob(ctx, img, blob); err == nil {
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
			progressAt, _, _ := n.watchTransfers(img)
			w.Header().Set(headerIdle, strconv.FormatInt(time.Since(progressAt).Milliseconds(), 10))
			w.WriteHeader(http.StatusAccepted)
			return
		}
	}
}

// watchTransfers reports whether this node is fetching the image, and when that last made progress. changed is
// closed when any transfer stores a blob, or ends.
func (n *Node) watchTransfers(img engine.ImageContent) (progressAt time.Time, fetching bool, changed <-chan struct{}) {
	key := lineKey(img.Ref)

	n.mu.Lock()
	defer n.mu.Unlock()

	for t := range n.transfers {
		if t.key != key {
			continue
		}

		fetching = true
		if at := t.lastProgress(); at.After(progressAt) {
			progressAt = at
		}
	}

	if !fetching {
		progressAt = time.Now()
	}
	return progressAt, fetching, n.changed
}

func (n *Node) signalChange() {
	n.mu.Lock()
	defer n.mu.Unlock()

	close(n.changed)
	n.changed = make(chan struct{})
}
