// Package dryrun previews changes to a swarm. It serves the Engine API on an in-memory copy of the swarm's records
// and reports how the copy changed.
//
// The routes of package httpapi say whether they can be previewed; any other write is refused. Package control handles
// the requests, as it does for the real swarm, so a dry run fails where the real change would. A dry run may read from
// a registry, a DNS zone or a backup place, but changes nothing outside its copy. It expires after [idleTimeout].
//
//	standins.go  replaces the backends that act outside the records, and says in words what they would do
//	diff.go      compares the records, kind by kind, and volumes.go the volumes
//	fields.go    lists a record's changed fields by JSON path, for programs
//	settings.go  words them for people, and plan.go compares and lists the result
package dryrun

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/lib/httpbody"
)

const (
	// idleTimeout is how long a dry run is kept after its last request. An active client sends several per second.
	idleTimeout = 2 * time.Minute
	// maxRuns limits concurrent dry runs. Each holds the records it changed and pins a snapshot of the store.
	maxRuns = 16
	// maxOwnRuns is the limit for one person who is no admin. Such people also leave that many to the admins.
	maxOwnRuns = 2
)

// Config configures [Runs].
type Config struct {
	// Version is the daemon's.
	Version string
	Control *control.Control
	// Host returns the host's local networks.
	Host func() []network.Inspect
	// Node and ProbePlace are needed only for requests about membership and backup places.
	Node Node
	// ProbePlace checks a place as the creation or update of its record would, but makes no repository.
	ProbePlace func(ctx context.Context, name string, access cluster.BackupAccess, create bool) (
		cluster.BackupPlaceResult, error)
	// Disasters is asked only for the plan of a restore.
	Disasters httpapi.Disasters
	// Backups is needed only for the restore of a stack.
	Backups restorepoint.BackupReader
	Log     *slog.Logger
}

// Runs tracks a manager's dry runs. It is safe for concurrent use.
type Runs struct {
	cfg Config

	mu   sync.Mutex
	runs map[string]*run
}

// run is one dry run.
type run struct {
	owner    string // see ownerOf
	lastUsed time.Time
	base     *store.Snapshot // nil in a dry run without records
	forked   *control.Control
	api      http.Handler
	outside  journal
}

// New returns an empty set of dry runs.
func New(cfg Config) *Runs { return &Runs{cfg: cfg, runs: map[string]*run{}} }

// Wrap returns a handler that serves requests with [shoalapi.HeaderDryRun] and passes all others to next.
func (r *Runs) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if id := req.Header.Get(shoalapi.HeaderDryRun); id != "" {
			r.serveDryRun(id, next, w, req)
			return
		}
		next.ServeHTTP(w, req)
	})
}

// Open implements httpapi.DryRuns.
func (r *Runs) Open(ctx context.Context) (id string, err error) {
	forked, err := r.cfg.Control.Fork(ctx)
	if err != nil {
		return "", err
	}

	base, err := forked.Snapshot(ctx)
	if err != nil {
		return "", err
	}

	return r.start(ctx, forked, base)
}

// OpenOnNode implements httpapi.DryRuns.
func (r *Runs) OpenOnNode(ctx context.Context) (id string, err error) {
	noRecords := control.New(nil)
	noRecords.Deactivate("this dry run has no copy of the cluster state")
	return r.start(ctx, noRecords, nil)
}

func (r *Runs) start(ctx context.Context, forked *control.Control, base *store.Snapshot) (id string, err error) {
	dryRun := &run{
		owner:    ownerOf(ctx),
		lastUsed: time.Now(),
		base:     base,
		forked:   forked,
	}
	api := newAPI(r.cfg, forked, &dryRun.outside)
	dryRun.api = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		api.ServeHTTP(w, req.WithContext(roles.WithRecords(req.Context(), forked.Replica))) // it may make a preview
	})

	r.mu.Lock()
	defer r.mu.Unlock()

	r.expireLocked(dryRun.lastUsed)
	if err := r.checkRoomLocked(dryRun.owner); err != nil {
		return "", err
	}

	id = cluster.NewID()
	r.runs[id] = dryRun
	return id, nil
}

// ownerOf names the person in ctx, who alone finds the dry runs that they have opened. All admins are "".
func ownerOf(ctx context.Context) string {
	if who, ok := roles.PersonFrom(ctx); ok && !who.May(roles.Administer, "") {
		return who.Name + " by " + who.Via
	}
	return ""
}

// checkRoomLocked returns an error unless the owner may open another dry run. r.mu must be held.
func (r *Runs) checkRoomLocked(owner string) error {
	const text = "%d dry runs are under way, which is the limit: try again in a minute"
	own := 0
	for _, dryRun := range r.runs {
		if dryRun.owner == owner {
			own++
		}
	}

	switch {
	case owner == "" && len(r.runs) >= maxRuns:
		return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf(text, maxRuns))
	case owner != "" && own >= maxOwnRuns:
		return errdefs.ErrResourceExhausted.WithMessage(fmt.Sprintf("your "+text, own))
	case owner != "" && len(r.runs) >= maxRuns-maxOwnRuns:
		return errdefs.ErrResourceExhausted.WithMessage(fmt.Sprintf(text, len(r.runs)))
	}
	return nil
}

// Changes implements httpapi.DryRuns.
func (r *Runs) Changes(ctx context.Context, id string) ([]shoalapi.DryRunChange, error) {
	return r.listChanges(ctx, id, byJSONPaths)
}

// Plan implements httpapi.DryRuns. The fields name none of the IDs that the dry run made up, so equal runs have equal
// fields.
func (r *Runs) Plan(ctx context.Context, id string) ([]shoalapi.DryRunChange, error) {
	return r.listChanges(ctx, id, byComposeKeys)
}

// PlanByFieldNames implements httpapi.DryRuns.
func (r *Runs) PlanByFieldNames(ctx context.Context, id string) ([]shoalapi.DryRunChange, error) {
	return r.listChanges(ctx, id, byFieldNames)
}

func (r *Runs) listChanges(ctx context.Context, id string, w wording) ([]shoalapi.DryRunChange, error) {
	dryRun, err := r.lookupRun(ctx, id)
	if err != nil {
		return nil, err
	}
	if dryRun.base == nil {
		return dryRun.outside.mergeInto(nil), nil
	}

	after, err := dryRun.forked.Snapshot(ctx)
	if err != nil {
		return nil, err
	}

	c := comparison{before: dryRun.base, after: after, wording: w}
	if who, ok := roles.PersonFrom(ctx); ok && !who.May(roles.Administer, "") {
		c.operator = &who
	}

	changes, err := c.listChanges()
	return dryRun.outside.mergeInto(changes), err
}

// Snapshot returns the current records of a dry run.
func (r *Runs) Snapshot(ctx context.Context, id string) (*store.Snapshot, error) {
	dryRun, err := r.lookupRun(ctx, id)
	if err != nil {
		return nil, err
	}

	return dryRun.forked.Snapshot(ctx)
}

// End implements httpapi.DryRuns.
func (r *Runs) End(ctx context.Context, id string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if dryRun, ok := r.runs[id]; ok && dryRun.owner == ownerOf(ctx) {
		delete(r.runs, id)
	}
}

// expireLocked drops the runs that have been idle for longer than idleTimeout. r.mu must be held.
func (r *Runs) expireLocked(now time.Time) {
	for id, dryRun := range r.runs {
		if now.Sub(dryRun.lastUsed) > idleTimeout {
			delete(r.runs, id)
		}
	}
}

func (r *Runs) lookupRun(ctx context.Context, id string) (*run, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	r.expireLocked(now)
	dryRun, ok := r.runs[id]
	if !ok || dryRun.owner != ownerOf(ctx) {
		return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
			"dry run %s not found: a dry run expires %s after its last request, or when the daemon stops",
			id, idleTimeout))
	}

	dryRun.lastUsed = now
	return dryRun, nil
}

// serveDryRun serves a request that belongs to the dry run id.
func (r *Runs) serveDryRun(id string, next http.Handler, w http.ResponseWriter, req *http.Request) {
	dryRun, err := r.lookupRun(req.Context(), id)
	switch readOnly := req.Method == http.MethodGet || req.Method == http.MethodHead; {
	case err != nil:
		httpbody.WriteError(w, http.StatusNotFound, err.Error())
	case httpapi.NeedsOf(req).Previewable:
		dryRun.api.ServeHTTP(w, req)
	case readOnly:
		// For example the daemon's version or a registry lookup. The request may be forwarded to the leader, which does
		// not know this dry run.
		req = req.Clone(req.Context())
		req.Header.Del(shoalapi.HeaderDryRun)
		next.ServeHTTP(w, req)
	default:
		httpbody.WriteError(w, http.StatusNotImplemented, fmt.Sprintf(
			"%s %s cannot be previewed: a dry run covers only the swarm",
			req.Method, httpapi.WithoutVersion(req.URL.Path)))
	}
}
