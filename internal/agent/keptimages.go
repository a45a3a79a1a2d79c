package agent

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// maxImageFetches limits how many images a keeper fetches at a time, so that a repair leaves room for tasks.
	maxImageFetches = 2
	// The pause after a failed attempt to keep an image doubles from minKeepRetry to maxKeepRetry.
	minKeepRetry = time.Second
	maxKeepRetry = time.Minute
	// maxQuietAttempts is how often a keeper fails before it reports that. Their pauses outlast an election.
	maxQuietAttempts = 3
	// releaseTimeout bounds the release of one image, during which no assignment is followed.
	releaseTimeout = time.Minute
)

// imageKeeper keeps the swarm's images that are assigned to the node, and reports which of them are whole.
//
// An image that a manager withdraws from a keeper is released at once. Any other is kept for [cluster.ImageGrace]. If a
// new session leaves it out, the swarm may have been restored from a backup, and may yet ask for it. If it was only
// sought, the swarm has no more than another node's word for one copy.
type imageKeeper struct {
	engine  engine.KeptImages
	fetch   engine.FetchFunc
	log     *slog.Logger
	fetches chan struct{} // semaphore

	assignedDue chan struct{} // capacity 1
	reportDue   chan struct{} // capacity 1

	mu         sync.Mutex
	assigned   map[string]protocol.KeptImage // by ID; replaced, never changed
	newSession bool                          // a complete frame has come since run last looked
	whole      map[string]bool               // by ID, once it is known
	failures   map[string]string             // by ID, of those that keep failing
}

// keptImage is the goroutine that makes one image whole.
type keptImage struct {
	protocol.KeptImage
	cancel  context.CancelFunc
	done    chan struct{}
	changed chan struct{} // capacity 1; the assignment has changed
}

func newImageKeeper(cfg Config) *imageKeeper {
	return &imageKeeper{
		engine:      cfg.KeptImages,
		fetch:       cfg.FetchBlobs,
		log:         cfg.Log,
		fetches:     make(chan struct{}, maxImageFetches),
		assignedDue: make(chan struct{}, 1),
		reportDue:   make(chan struct{}, 1),
		whole:       map[string]bool{},
		failures:    map[string]string{},
	}
}

// assign takes the images of a frame. It does not block.
func (k *imageKeeper) assign(f *protocol.Frame) {
	if k.engine == nil || f.Images == nil && !f.Complete {
		return
	}

	assigned := map[string]protocol.KeptImage{}
	if f.Images != nil {
		for _, img := range f.Images.All {
			assigned[img.Root.Digest] = img
		}
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	k.assigned = assigned
	k.newSession = k.newSession || f.Complete
	wait.Wake(k.assignedDue)
	wait.Wake(k.reportDue)
}

// run follows the assignments until ctx is done.
func (k *imageKeeper) run(ctx context.Context) error {
	running := map[string]*keptImage{}
	defer func() {
		for _, img := range running {
			<-img.done
		}
	}()

	releaseAt := map[string]time.Time{} // of the kept images that are not assigned
	var releaseDue <-chan time.Time
	for {
		select {
		case <-k.assignedDue:
		case <-releaseDue:
		case <-ctx.Done():
			return nil
		}

		k.mu.Lock()
		assigned, newSession := k.assigned, k.newSession
		k.newSession = false
		k.mu.Unlock()

		graceEnd := time.Now().Add(cluster.ImageGrace)
		for _, img := range k.startAndStop(ctx, running, assigned) {
			releaseAt[img.Root.Digest] = graceEnd
			if img.Keep && !newSession {
				releaseAt[img.Root.Digest] = time.Now()
			}
		}

		if newSession {
			for _, id := range k.listKept(ctx) {
				releaseAt[id] = cmp.Or(releaseAt[id], graceEnd)
			}
		}

		maps.DeleteFunc(releaseAt, func(id string, _ time.Time) bool { return running[id] != nil })
		releaseDue = k.releaseDue(ctx, releaseAt)
	}
}

// startAndStop makes running match assigned, and returns the images that it has stopped for.
func (k *imageKeeper) startAndStop(
	ctx context.Context,
	running map[string]*keptImage,
	assigned map[string]protocol.KeptImage,
) (stopped []protocol.KeptImage) {
	for id, img := range running {
		next, ok := assigned[id]
		if ok && next.Keep == img.Keep && slices.EqualFunc(next.Parts, img.Parts, sameBlob) {
			if !reflect.DeepEqual(next, img.KeptImage) {
				img.KeptImage = next
				wait.Wake(img.changed)
			}
			continue
		}

		img.cancel()
		<-img.done
		delete(running, id)
		stopped = append(stopped, img.KeptImage)

		k.mu.Lock()
		delete(k.whole, id)
		delete(k.failures, id)
		k.mu.Unlock()
	}

	for id, next := range assigned {
		if running[id] != nil {
			continue
		}

		ctx, cancel := context.WithCancel(ctx)
		img := &keptImage{next, cancel, make(chan struct{}), make(chan struct{}, 1)}
		running[id] = img
		go func() {
			defer close(img.done)
			defer cancel()
			k.keep(ctx, next, img.changed)
		}()
	}

	return stopped
}

func sameBlob(a, b cluster.ImagePart) bool { return a.ImageBlob == b.ImageBlob }

// keep tries until the image is whole or ctx is done. For one that is only sought, that takes a load or a build.
func (k *imageKeeper) keep(ctx context.Context, img protocol.KeptImage, changed <-chan struct{}) {
	var fetch engine.FetchFunc
	if img.Keep {
		fetch = k.fetchInTurn
	}

	content := ImageContent(img.Ref, img.Root, img.Index, img.Parts)
	backoff := wait.NewBackoff(minKeepRetry, maxKeepRetry)
	for attempt := 1; ; attempt++ {
		err := k.engine.KeepImage(ctx, content, fetch)
		switch {
		case err == nil:
			k.setWhole(img.Root.Digest, true)
			return
		case ctx.Err() != nil:
			return
		case attempt > maxQuietAttempts && img.Keep:
			k.setFailure(img.Root.Digest, err)
		case attempt == 1 && (img.Keep || !errdefs.IsNotFound(err)):
			k.log.Warn("cannot keep a copy of the swarm's image; trying again", "image", img.Ref, "error", err)
		}

		select {
		case <-time.After(backoff.NextBackOff()):
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// fetchInTurn is the [engine.FetchFunc] of a keeper. Its call shows that the node is no holder.
func (k *imageKeeper) fetchInTurn(ctx context.Context, img engine.ImageContent) error {
	k.setWhole(img.Root.Digest.String(), false)
	select {
	case k.fetches <- struct{}{}:
		defer func() { <-k.fetches }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	return k.fetch(ctx, img)
}

// ImageContent returns the engine's description of the image with these fields of a [cluster.Image].
func ImageContent(ref string, root cluster.ImageBlob, index string, parts []cluster.ImagePart) engine.ImageContent {
	manifests := make([]ocispec.Descriptor, len(parts))
	for i, part := range parts {
		manifests[i] = part.Descriptor()
	}

	return engine.ImageContent{
		Ref:       ref,
		Root:      root.Descriptor(),
		Index:     []byte(index),
		Manifests: manifests,
	}
}

func (k *imageKeeper) setWhole(id string, whole bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.whole[id] = whole
	if whole {
		delete(k.failures, id)
	}
	wait.Wake(k.reportDue)
}

func (k *imageKeeper) setFailure(id string, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.failures[id] = err.Error()
	wait.Wake(k.reportDue)
}

func (k *imageKeeper) listKept(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	ids, err := k.engine.KeptImageIDs(ctx)
	if err != nil {
		k.log.Warn("cannot list the images that are kept for the swarm", "error", err)
	}
	return ids
}

// releaseDue releases the images whose time has come, and returns a channel for the next one's, or nil.
func (k *imageKeeper) releaseDue(ctx context.Context, releaseAt map[string]time.Time) <-chan time.Time {
	for id, at := range releaseAt {
		if time.Until(at) > 0 {
			continue
		}

		delete(releaseAt, id)
		releaseCtx, cancel := context.WithTimeout(ctx, releaseTimeout)
		err := k.engine.ReleaseImage(releaseCtx, id)
		cancel()
		if err != nil && ctx.Err() == nil {
			k.log.Warn("cannot release an image that the swarm has given up", "image", id, "error", err)
			releaseAt[id] = time.Now().Add(maxKeepRetry)
		}
	}

	if len(releaseAt) == 0 {
		return nil
	}
	return time.After(time.Until(slices.MinFunc(slices.Collect(maps.Values(releaseAt)), time.Time.Compare)))
}

// sendReports tells a manager where the records differ from the node, until ctx is done. It repeats a report until a
// frame shows it, since a manager may ignore one.
func (k *imageKeeper) sendReports(ctx context.Context, rt http.RoundTripper, nodeID string) {
	var again <-chan time.Time
	for {
		report := k.unrecordedReport(nodeID)
		again = nil
		if len(report.Images)+len(report.ImageFailures) > 0 {
			again = time.After(maxKeepRetry)
			req := protocol.StatusRequest{Nodes: []protocol.NodeReport{report}}
			if err := postWithTimeout(ctx, rt, statusTimeout, protocol.PathStatus, req); err != nil {
				k.log.Debug("cannot report on images", "error", err)
				_ = wait.Sleep(ctx, minKeepRetry) // the loop ends with ctx
				wait.Wake(k.reportDue)
			}
		}

		select {
		case <-k.reportDue:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

func (k *imageKeeper) unrecordedReport(nodeID string) protocol.NodeReport {
	k.mu.Lock()
	defer k.mu.Unlock()

	report := protocol.NodeReport{NodeID: nodeID, Images: map[string]bool{}, ImageFailures: map[string]string{}}
	for id, whole := range k.whole {
		if img, ok := k.assigned[id]; ok && img.Held != whole {
			report.Images[id] = whole
		}
	}

	for id, reason := range k.failures {
		if img := k.assigned[id]; img.Keep && !img.Held && !img.Failed {
			report.ImageFailures[id] = reason
		}
	}

	return report
}
