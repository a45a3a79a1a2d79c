package keeper

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// A node pulls data with a POST to [PathData] and the volume's ID. The header headerRequest holds a request in JSON,
// and the body any survey. The response is a description in JSON, or a pass.
const (
	// PathData is served by a volume's home, and relayed there by managers.
	PathData = "/volume/v1/data/"
	// HeaderPuller names the node for which a manager relays a request.
	HeaderPuller = "Shoal-Puller"

	headerRequest     = "Shoal-Request"
	statusUnknownBase = http.StatusPreconditionFailed
)

// surveyTimeout is how long a puller has to send its survey, which it has made before it asks.
const surveyTimeout = 30 * time.Minute

// requestKind selects the response to a request.
type requestKind string

const (
	kindDescribe requestKind = "describe"
	kindLive     requestKind = "live"   // a pass while containers write
	kindFrozen   requestKind = "frozen" // a pass during which they are frozen
	kindLast     requestKind = "last"   // a pass after they have stopped for a move

	kindCheckpoint requestKind = "checkpoint" // the only pass of a checkpoint that a move takes along
)

type request struct {
	Kind  requestKind
	Epoch uint64
	// Move is the ID of the move, if the request is part of one.
	Move string `json:",omitempty"`
	// WithSize asks for the size in the description.
	WithSize bool `json:",omitempty"`
	// Checkpoint is the ID for kindCheckpoint. In a request for the description, it asks for that checkpoint's version.
	Checkpoint string `json:",omitempty"`
	// Index, Keep and Allocates are those of a [treecopy.Base].
	Index, Keep string
	Allocates   bool `json:",omitempty"`
	// Round is shared by the requests for frozen passes of the same moment, and Members is their number.
	Round   string `json:",omitempty"`
	Members int    `json:",omitempty"`
}

type description struct {
	volume.Settings
	Size int64
	// Companions lists the IDs of the volumes that share tasks with this one, directly or through others.
	Companions []string
	Checkpoint *treecopy.Version `json:",omitempty"`
}

// updatePort lets those nodes connect that have reason to pull from this one.
func (k *Keeper) updatePort() error {
	if err := k.port.Admit(k.allPullers()); err != nil {
		return fmt.Errorf("data takes the slow way through the managers: %w", err)
	}
	return nil
}

func (k *Keeper) allPullers() (nodes []string) {
	for _, v := range k.latestRecords() {
		if v.Home == k.cfg.NodeID {
			nodes = append(nodes, Pullers(&v.Volume)...)
		}
	}
	return nodes
}

// Pullers returns the IDs of the nodes that may read a volume's data.
func Pullers(v *cluster.Volume) []string {
	if v.Moving != nil && v.Moving.Source == cluster.SourceHome {
		return append([]string{v.Moving.To}, v.CopyOn...)
	}
	return v.CopyOn
}

// ServeData serves a request for [PathData] from the node pullerID, which the caller has authenticated.
func (k *Keeper) ServeData(w http.ResponseWriter, hr *http.Request, pullerID string) {
	var req request
	if err := json.Unmarshal([]byte(hr.Header.Get(headerRequest)), &req); err != nil {
		http.Error(w, "invalid request: "+err.Error(), http.StatusBadRequest)
		return
	}

	a, err := k.currentAssignment(filepath.Base(hr.URL.Path))
	if err == nil && a.home == nil {
		err = noSuchEpoch(req.Epoch, pullerID)
	}
	if err == nil {
		err = a.home.serve(w, hr, pullerID, req)
	}

	switch {
	case errors.Is(err, treecopy.ErrUnknownBase):
		http.Error(w, err.Error(), statusUnknownBase)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func noSuchEpoch(epoch uint64, pullerID string) error {
	return fmt.Errorf("this node has no epoch %d of that volume for node %s", epoch, pullerID)
}

// serve returns an error only if it has not responded.
func (h *volumeHome) serve(w http.ResponseWriter, hr *http.Request, pullerID string, req request) error {
	local, err := h.checkRequest(h.lifetime, pullerID, req)
	if err != nil {
		return err
	}

	// New orders end the pass at once, before the next assignment can open the volume again. So the context derives
	// from the assignment's; the request's ends it a moment later.
	ctx, cancel := context.WithCancel(h.lifetime)
	defer cancel()
	defer context.AfterFunc(hr.Context(), cancel)()

	if req.Kind == kindDescribe {
		d := description{Settings: local.Settings, Companions: h.keeper.companions(h.orders.ID)}
		d.Checkpoint = h.findCarried(pullerID, req.Checkpoint)
		if req.WithSize {
			d.Size = h.measure(ctx)
		}

		_ = json.NewEncoder(w).Encode(d) // fails only if the peer is gone
		return nil
	}

	turn := h.state.turnOf(pullerID)
	if err := turn.take(ctx, req.Kind == kindFrozen); err != nil {
		return err
	}
	defer turn.mu.unlock()

	// A survey that never ends would keep its memory. Closing one that has been read changes nothing.
	defer time.AfterFunc(surveyTimeout, func() { hr.Body.Close() }).Stop()

	if req.Kind == kindCheckpoint {
		if req.Index != "" { // that is the index of the puller's earlier checkpoint, which was not kept
			return treecopy.ErrUnknownBase
		}
		return h.serveCheckpoint(ctx, w, hr.Body, pullerID, req.Checkpoint)
	}

	unpin, err := h.keeper.store.Pin(local, fmt.Sprintf("copy %.6s to node %s", rand.Text(), pullerID))
	if err != nil {
		return err
	}
	defer unpin()

	src := treecopy.Source{
		Dir:      local.Dir,
		IndexDir: filepath.Join(h.state.dir, indexesDirName, pullerID),
		Still:    req.Kind == kindLast,
	}
	if req.Kind == kindFrozen {
		src.Freeze = func(ctx context.Context, read func(context.Context) error) error {
			part := frozenRead{h.orders.Name, h.orders.Settings.FreezeLimit(), read}
			took, err := h.keeper.freezeTogether(ctx, pullerID+"/"+req.Round, req.Members, part)
			turn.restUntil = time.Now().Add(restFactor * took)
			return err
		}
	}

	err = src.Send(ctx, w, treecopy.Base{
		Index:     req.Index,
		Keep:      req.Keep,
		Survey:    hr.Body,
		Allocates: req.Allocates,
	})
	if errors.Is(err, treecopy.ErrUnknownBase) {
		return err
	}

	return nil // the pass carries any other error
}

// pullerTurn bounds what one node can ask of a volume's home: one pass at a time, and a rest after each freeze.
type pullerTurn struct {
	mu        semaphore
	restUntil time.Time
}

func (s *volumeState) turnOf(pullerID string) *pullerTurn {
	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()

	if s.turns[pullerID] == nil {
		s.turns[pullerID] = &pullerTurn{mu: make(semaphore, 1)}
	}
	return s.turns[pullerID]
}

// take waits for the node's last pass to end and, if the next one freezes, for the rest. The caller must unlock mu.
func (t *pullerTurn) take(ctx context.Context, freezes bool) error {
	if err := t.mu.lock(ctx); err != nil || !freezes {
		return err
	}

	err := wait.Sleep(ctx, time.Until(t.restUntil))
	if err != nil {
		t.mu.unlock()
	}
	return err
}

// checkRequest returns the volume if the orders allow the request.
func (h *volumeHome) checkRequest(ctx context.Context, pullerID string, req request) (volume.Info, error) {
	ofMove := h.orders.Moving != nil && h.orders.Moving.ID == req.Move && h.orders.Moving.To == pullerID

	local, err := h.keeper.findData(h.orders)
	switch {
	case req.Epoch != h.orders.Epoch || !slices.Contains(h.orders.Pullers, pullerID):
		return local, noSuchEpoch(req.Epoch, pullerID)
	case req.Members > len(h.keeper.latestRecords()):
		return local, fmt.Errorf("a round of %d volumes is more than this node has", req.Members)
	case errors.Is(err, errVanished):
		return local, fmt.Errorf("volume %s has vanished from its primary node", h.orders.Name)
	case err != nil:
		return local, fmt.Errorf("volume %s was removed from its primary node, or is damaged", h.orders.Name)
	case local.External:
		return local, fmt.Errorf("volume %s mounts another file system", h.orders.Name)
	case req.Kind == kindLast && (!ofMove || !local.Closed):
		return local, errNotReady
	case req.Kind == kindLast:
		return local, h.checkIdle(ctx, local)
	case req.Move != "":
		return local, h.checkOnlyTasks(ctx, local)
	}

	return local, nil
}

// checkIdle returns an error while a container could still write to the volume.
func (h *volumeHome) checkIdle(ctx context.Context, local volume.Info) error {
	if name := h.keeper.findRunning(ctx, local, false); name != "" {
		return fmt.Errorf("container %s still uses volume %s", name, h.orders.Name)
	}

	return h.keeper.store.WithMounts([]string{h.orders.Name}, func(containers []string) error {
		if len(containers) > 0 {
			return fmt.Errorf("container %.12s still has volume %s mounted", containers[0], h.orders.Name)
		}
		return nil
	})
}

// companions returns the IDs of the volumes whose copies are of use only if they show the same moment as those of the
// given one. It goes by the records, as a recovery does: a job's volumes belong together between its runs too.
func (k *Keeper) companions(id string) []string {
	all := k.latestRecords()
	ids := []string{id}
	for i := 0; i < len(ids); i++ { // the list grows
		for _, v := range all {
			if v.Home == k.cfg.NodeID && !slices.Contains(ids, v.ID) && shareSlot(all[ids[i]].Users, v.Users) {
				ids = append(ids, v.ID)
			}
		}
	}

	return ids
}

func shareSlot(a, b []cluster.VolumeUser) bool {
	for _, x := range a {
		for _, y := range b {
			if x.Service == y.Service && x.Slot == y.Slot {
				return true
			}
		}
	}
	return false
}
