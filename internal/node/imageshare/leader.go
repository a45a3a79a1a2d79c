package imageshare

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// grantTimeout bounds one grant, and grantsTimeout all of a request. The node waits for leaderTimeout.
	grantTimeout  = 700 * time.Millisecond
	grantsTimeout = 1500 * time.Millisecond
	// lineLifetime is how long the leader remembers a line that nobody has joined or left.
	lineLifetime = time.Hour
	// maxLines bounds their number. A line that is dropped costs a search of the records, or a pull from the registry.
	maxLines = 10_000
	// proofTimeout bounds the write of a proof.
	proofTimeout = 10 * time.Second
)

// Leader answers the nodes' requests below [PathLeader]. It is safe for concurrent use.
type Leader struct {
	store *store.Store
	reach func(ctx context.Context, nodeID string) (http.RoundTripper, error)

	mu      sync.Mutex
	lines   map[string]*line // by lineKey
	sweptAt time.Time
}

// NewLeader returns a Leader that calls nodes over the transports of reach.
func NewLeader(s *store.Store, reach func(ctx context.Context, nodeID string) (http.RoundTripper, error)) *Leader {
	return &Leader{store: s, reach: reach, lines: map[string]*line{}}
}

// Serve serves a request of the node nodeID, which the caller has authenticated.
func (l *Leader) Serve(w http.ResponseWriter, r *http.Request, nodeID string) {
	node, ok := store.Get[*cluster.Node](l.store.Snapshot(), nodeID)
	if !ok {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("node "+nodeID+" is not part of the swarm"))
		return
	}

	switch r.URL.Path {
	case pathFind:
		serveCall(w, r, node, l.find)
	case pathProof:
		serveCall(w, r, node, l.takeProof)
	case pathSources:
		serveCall(w, r, node, l.findSources)
	case pathEnded:
		serveCall(w, r, node, l.endFetch)
	default:
		http.NotFound(w, r)
	}
}

func serveCall[In any](
	w http.ResponseWriter,
	r *http.Request,
	node *cluster.Node,
	answer func(context.Context, *cluster.Node, In) (any, error),
) {
	var in In
	if rpc.ReadRequest(w, r, &in) {
		out, err := answer(r.Context(), node, in)
		rpc.Respond(w, out, err)
	}
}

func (l *Leader) find(_ context.Context, node *cluster.Node, req findRequest) (any, error) {
	return findImage(l.store.Snapshot(), node, req.Ref, req.Service)
}

func (l *Leader) takeProof(ctx context.Context, node *cluster.Node, req proofRequest) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, proofTimeout)
	defer cancel()

	_, err := l.store.Update(ctx, func(tx *store.Tx) error {
		recordProof(tx, node, req)
		return nil
	})
	return nil, err
}

func (l *Leader) endFetch(_ context.Context, node *cluster.Node, req endedRequest) (any, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if known := l.lines[lineKey(req.Ref)]; known != nil {
		known.end(node.ID, req.OK)
		known.usedAt = time.Now()
	}
	return nil, nil
}

// lineKey returns the same key for all references of one image. The swarm's own have the same bytes under any name.
func lineKey(ref string) string {
	if id := cluster.SwarmImageID(ref); id != "" {
		return id
	}
	return cluster.Repository(ref) + "@" + digestOf(ref).String()
}

// withLine calls f with the line of an image, which it creates if need be.
func (l *Leader) withLine(ref string, f func(*line)) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if time.Since(l.sweptAt) > lineLifetime {
		l.sweptAt = time.Now()
		maps.DeleteFunc(l.lines, func(_ string, known *line) bool { return time.Since(known.usedAt) > lineLifetime })
	}

	key := lineKey(ref)
	if l.lines[key] == nil {
		l.makeRoom()
		l.lines[key] = newLine()
	}

	l.lines[key].usedAt = time.Now()
	f(l.lines[key])
}

// makeRoom drops any line if there are maxLines. The caller must hold l.mu.
func (l *Leader) makeRoom() {
	for key := range l.lines {
		if len(l.lines) < maxLines {
			return
		}

		delete(l.lines, key)
	}
}

// wish is a node's request for sources, which has been allowed.
type wish struct {
	asker  place
	image  engine.ImageContent
	record *cluster.Image // nil for a registry's image
	// holders returns the nodes that have the image, by the records.
	holders func() []place
}

// findSources puts the node into the image's line, and returns the sources that have granted its fetch.
func (l *Leader) findSources(ctx context.Context, node *cluster.Node, req sourcesRequest) (any, error) {
	snap := l.store.Snapshot()
	w, err := checkWish(snap, node, req)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, grantsTimeout)
	defer cancel()

	l.withLine(req.Ref, func(known *line) { known.join(w.asker) })

	var sources []sourceInfo
	var tried []string
	for len(sources) == 0 && ctx.Err() == nil {
		choices := l.choose(w, tried, req.Avoid)
		if len(choices) == 0 {
			break
		}

		for _, c := range choices {
			tried = append(tried, c.nodeID)
		}
		sources = l.grantAll(ctx, snap, w, choices)
	}

	if len(sources) == 0 && w.record != nil {
		l.withLine(req.Ref, func(known *line) { known.end(node.ID, false) })
		return nil, explainNoSource(snap, w.record, cluster.Repository(req.Ref))
	}

	return sourcesResponse{sources}, nil
}

// checkWish returns an error unless the node may fetch the image.
func checkWish(snap *store.Snapshot, node *cluster.Node, req sourcesRequest) (*wish, error) {
	if !cluster.IsSwarmImage(req.Ref) {
		ref, err := checkPulledAccess(snap, node, req.Ref, req.Service, req.Proved)
		if req.Proved {
			ref = "" // tasks of that tag may run an older image
		}

		return &wish{
			asker:   placeOf(node, true),
			image:   describePulled(cluster.Repository(req.Ref), digestOf(req.Ref)),
			holders: func() []place { return runnersOf(snap, req.Ref, ref) },
		}, err
	}

	record, ok := store.Get[*cluster.Image](snap, cluster.SwarmImageID(req.Ref))
	if !ok {
		return nil, errdefs.ErrNotFound.WithMessage("No such image: " + req.Ref)
	}

	return &wish{
		asker:   placeOf(node, len(record.Parts) > 1 && !req.Whole),
		image:   describeRecord(record, req.Ref),
		record:  record,
		holders: func() []place { return holdersOf(snap, record) },
	}, checkRecordAccess(snap, node, record)
}

// placeOf describes a node that has, or wants, its own platform's part of an image or else all of it.
func placeOf(n *cluster.Node, onlyOwnPart bool) place {
	p := place{nodeID: n.ID, zone: n.Zone()}
	if onlyOwnPart {
		p.platform = n.Description.Platform.OS + "/" + n.Description.Platform.Architecture
	}
	return p
}

// findSource returns a node if it is up, and can be a source.
func findSource(snap *store.Snapshot, id string) (*cluster.Node, bool) {
	n, ok := store.Get[*cluster.Node](snap, id)
	return n, ok && n.Status.State != swarm.NodeStateDown
}

// holdersOf returns the nodes that have a whole copy of a record's image, or one of its parts.
func holdersOf(snap *store.Snapshot, record *cluster.Image) (all []place) {
	for _, id := range slices.Concat(record.Holders, partNodes(record)) {
		if n, ok := findSource(snap, id); ok {
			all = append(all, placeOf(n, len(record.Parts) > 1 && !slices.Contains(record.Holders, id)))
		}
	}
	return all
}

func partNodes(record *cluster.Image) (ids []string) {
	for _, part := range record.Parts {
		if part.Node != "" {
			ids = append(ids, part.Node)
		}
	}
	return ids
}

// runnersOf returns the nodes that have run a task with the digest of pinned, or with the reference ref.
func runnersOf(snap *store.Snapshot, pinned, ref string) (all []place) {
	suffix, repository := "@"+digestOf(pinned).String(), cluster.Repository(pinned)
	names := func(spec *swarm.TaskSpec) bool {
		c := spec.ContainerSpec
		return c != nil && (c.Image == ref || strings.HasSuffix(c.Image, suffix)) &&
			cluster.Repository(c.Image) == repository
	}

	for svc := range store.List[*cluster.Service](snap) {
		if !names(&svc.Spec.TaskTemplate) && (svc.PreviousSpec == nil || !names(&svc.PreviousSpec.TaskTemplate)) {
			continue
		}

		for t := range snap.TasksByService(svc.ID) {
			if n, ok := findSource(snap, t.NodeID); ok && !t.RunningAt.IsZero() && names(&t.Spec) {
				all = append(all, placeOf(n, true))
			}
		}
	}

	return all
}

// choose returns sources other than those that were tried.
func (l *Leader) choose(w *wish, tried, avoid []string) (choices []choice) {
	pick := func(holders []place) {
		l.withLine(w.image.Ref, func(known *line) {
			for _, p := range holders {
				if !slices.Contains(tried, p.nodeID) {
					known.addHolder(p)
				}
			}
			choices = known.choose(w.asker.nodeID, w.asker.platform, tried, avoid)
		})
	}

	if w.record == nil {
		pick(nil) // a search of the tasks is not worth it while the line has a source
	}
	if len(choices) == 0 {
		pick(w.holders())
	}

	// Until a joined image has a holder, its parts are on several nodes.
	if w.record != nil && len(w.record.Parts) > 1 {
		for _, id := range partNodes(w.record) {
			isChosen := slices.ContainsFunc(choices, func(c choice) bool { return c.nodeID == id })
			if id != w.asker.nodeID && !isChosen && !slices.Contains(tried, id) {
				choices = append(choices, choice{nodeID: id, spare: true})
			}
		}
	}

	return choices
}

// grantAll returns those of the choices that have granted the fetch, and corrects the line by their answers.
func (l *Leader) grantAll(ctx context.Context, snap *store.Snapshot, w *wish, choices []choice) []sourceInfo {
	asker, _ := snap.Node(w.asker.nodeID)
	sources := make([]sourceInfo, len(choices))
	var calls sync.WaitGroup
	for i, c := range choices {
		calls.Go(func() {
			n, answer, err := l.grant(ctx, snap, c.nodeID, grantRequest{NodeID: w.asker.nodeID, Image: w.image})
			if err != nil {
				l.withLine(w.image.Ref, func(known *line) { known.remove(c.nodeID) })
				return
			}

			if c.fetching && !answer.Fetching {
				l.withLine(w.image.Ref, func(known *line) { known.complete(c.nodeID) })
			}

			sources[i] = sourceInfo{
				NodeID:   n.ID,
				Hostname: n.Description.Hostname,
				Addr:     n.PeerAddrFor(asker),
				Fetching: c.fetching,
				Spare:    c.spare,
			}
		})
	}
	calls.Wait()

	return slices.DeleteFunc(sources, func(s sourceInfo) bool { return s.NodeID == "" })
}

func (l *Leader) grant(
	ctx context.Context,
	snap *store.Snapshot,
	sourceID string,
	req grantRequest,
) (n *cluster.Node, answer grantResponse, err error) {
	n, ok := findSource(snap, sourceID)
	if !ok {
		return nil, answer, errdefs.ErrUnavailable
	}

	ctx, cancel := context.WithTimeout(ctx, grantTimeout)
	defer cancel()

	transport, err := l.reach(ctx, sourceID)
	if err != nil {
		return nil, answer, err
	}

	err = rpc.Post(ctx, &http.Client{Transport: transport}, PathGrant, req, &answer)
	return n, answer, err
}

// explainNoSource returns the error for a record's image that no node gives. It begins with the nodes that
// should, since `service ps` shows little of it.
func explainNoSource(snap *store.Snapshot, record *cluster.Image, name string) error {
	ids := record.Holders
	if len(ids) == 0 {
		ids = partNodes(record)
	}

	var down, others []string
	for _, id := range ids {
		n, ok := store.Get[*cluster.Node](snap, id)
		switch {
		case ok && n.Status.State == swarm.NodeStateDown:
			down = append(down, n.Description.Hostname+" (down)")
		case ok && len(record.Holders) > 0:
			others = append(others, n.Description.Hostname)
		}
	}

	if len(down)+len(others) == 0 {
		return errdefs.ErrUnavailable.WithMessage("no node has image " + name + ": build or load it again")
	}

	names := slices.Compact(slices.Sorted(slices.Values(slices.Concat(down, others))))
	return errdefs.ErrUnavailable.WithMessage(strings.Join(names, ", ") + " cannot give image " + name)
}
