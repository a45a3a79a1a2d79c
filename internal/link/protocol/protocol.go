// Package protocol defines the messages between agents and managers, their framing and their size limits.
//
// It holds no connections and no state. Messages use the store's codec. Unknown fields are ignored, so newer versions
// can add some.
package protocol

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/network"
)

// The routes.
const (
	PathSession   = "/dispatch/v1/session"   // POST SessionRequest; responds with a stream of frames
	PathStatus    = "/dispatch/v1/status"    // POST StatusRequest
	PathHeartbeat = "/dispatch/v1/heartbeat" // POST HeartbeatRequest; responds with a HeartbeatResponse
	PathLiveness  = "/dispatch/v1/heard"     // POST LivenessRequest, from managers only
	PathUsage     = "/dispatch/v1/usage"     // POST UsageRequest
	PathGoodbye   = "/dispatch/v1/goodbye"   // POST, from a leaving node that has stopped its tasks
	PathStopped   = "/dispatch/v1/stopped"   // POST, from a daemon that stops and leaves its tasks running; level 4
)

// DefaultHeartbeatPeriod is the heartbeat period if the swarm's settings specify none.
const DefaultHeartbeatPeriod = 2 * time.Second

const (
	// MaxFrameBytes is the largest frame in bytes: the mesh of a million tasks at 60 bytes an endpoint, doubled.
	MaxFrameBytes = 128 << 20
	// maxRequestBytes is the largest request body in bytes. It is below the store's limit for one entry.
	maxRequestBytes = 3 << 20
	// MaxStatuses is how many task statuses safely fit in one request.
	MaxStatuses = 1000
)

// SessionRequest opens a session. The peer's certificate identifies the node.
type SessionRequest struct {
	// Epoch and Version are the highest that the agent has seen; the manager sends nothing that is older.
	Epoch   uint64
	Version uint64
	// Begins marks an agent's first session. The previous daemon may have acted on a newer version than it saved.
	Begins bool `json:",omitempty"`
	// Description and Addr are the node's facts: Node.Description and Node.Status.Addr.
	Description swarm.NodeDescription
	Addr        string
	// Level is the [cluster.Level] of the node's release.
	Level int `json:",omitempty"`
	// DiskFull, Encryption, Addrs, Boot and Uplink are copied to the same fields of [cluster.Node].
	DiskFull   int                `json:",omitempty"`
	Encryption cluster.Encryption `json:"Encryption,omitzero"`
	Addrs      []netip.Addr       `json:",omitempty"`
	Boot       cluster.NodeBoot   `json:"Boot,omitzero"`
	Uplink     cluster.Uplink     `json:"Uplink,omitzero"`
	// UnsupportedLimits is copied too. Managers below level 7 ignore it.
	UnsupportedLimits []string `json:",omitempty"`
}

// Frame is one message from a manager to an agent. A session's first frame is complete and the rest are incremental.
// A frame with only a version is a keep-alive, and means that nothing changed for the node up to that version.
type Frame struct {
	// More marks a part whose tasks, files and networks belong to the next part, from level 5; see [Frame.Split].
	More bool `json:",omitempty"`

	// Complete means that the frame replaces all of the node's assignments.
	Complete bool `json:",omitempty"`
	Epoch    uint64
	// Version is the store version that this frame brings the node up to.
	Version uint64
	// Now is the swarm time at which the frame was sent.
	Now time.Time
	// Pause is how much later than usual the next keep-alive may come, from level 5.
	Pause time.Duration `json:",omitempty"`
	// HeartbeatPeriod and Managers are set when they have changed.
	HeartbeatPeriod time.Duration `json:",omitempty"`
	Managers        []swarm.Peer  `json:",omitempty"`
	// Tasks lists new and changed tasks, with the status that the swarm has recorded.
	Tasks []*cluster.Task `json:",omitempty"`
	// Removed lists the IDs of deleted tasks.
	Removed []string `json:",omitempty"`
	// Files holds the secrets, configs and credentials that the node's tasks need and this session has not yet sent.
	Files []File `json:",omitempty"`
	// DroppedFiles lists the IDs of files that the node's tasks no longer use.
	DroppedFiles []string `json:",omitempty"`
	// Mesh updates the routing mesh. It is nil if the mesh is unchanged.
	Mesh *Mesh `json:",omitempty"`
	// Overlays holds the node's new and changed networks, or all of them in a complete frame. Each is a pre-encoded
	// [network.Overlay], so that one encoding serves every node.
	Overlays [][]byte `json:",omitempty"`
	// OverlayDeltas changes networks that this session has sent, from level 8. Each is a pre-encoded
	// [network.OverlayDelta].
	OverlayDeltas [][]byte `json:",omitempty"`
	// OverlaysGone lists the IDs of networks on which the node no longer has a task.
	OverlaysGone []string `json:",omitempty"`

	// Edge replaces the configuration of the node's edge. EdgeGone stops it, as does a complete frame without Edge.
	Edge     *httproute.Config `json:",omitempty"`
	EdgeGone bool              `json:",omitempty"`
	// EdgeChange changes the configuration that this session has sent, from level 4.
	EdgeChange *httproute.Change `json:",omitempty"`
	// PortLists replaces [network.Desired].PortLists, from level 5. A complete frame without it means none.
	PortLists *PortLists `json:",omitempty"`

	// Volumes replaces the node's volumes, and applies before Tasks. A complete frame without it means none.
	Volumes *Volumes `json:",omitempty"`
	// Images replaces the swarm's images that concern the node, from level 4. A complete frame without it means none.
	Images *KeptImages `json:",omitempty"`
}

// PortLists holds the lists of a node's own ports.
type PortLists struct {
	Lists []network.PortList `json:",omitempty"`
}

// File is the payload of a secret or config, or a service's credentials (see [CredentialsFile]). It has the ID of the
// secret, config or service; IDs are unique across kinds.
type File struct {
	ID   string
	Data []byte
	// Template means that the payload is a template to expand.
	Template bool `json:",omitempty"`
	// Pending means that the payload follows in a later file with the same ID.
	Pending bool `json:",omitempty"`
	// Err explains to the user why there is no payload.
	Err string `json:",omitempty"`
}

// TaskFileID returns the file ID for a secret value that is specific to one task.
func TaskFileID(secretID, taskID string) string { return secretID + "." + taskID }

// String describes the file without revealing its payload.
func (f File) String() string { return fmt.Sprintf("file %s (%d bytes)", f.ID, len(f.Data)) }

// GoString keeps the payload out of %#v output.
func (f File) GoString() string { return f.String() }

// Mesh updates the routing mesh. At most one field is set; none means that there is no mesh. The fields are
// pre-encoded, so that one encoding serves every node.
type Mesh struct {
	Ingress []byte `json:",omitempty"` // a network.Ingress that replaces the mesh
	Delta   []byte `json:",omitempty"` // a network.Delta against the previous mesh
}

// Resolve returns the mesh that results from applying m to old.
func (m *Mesh) Resolve(old *network.Ingress) (*network.Ingress, error) {
	switch {
	case m.Ingress != nil:
		in := &network.Ingress{}
		if err := store.Unmarshal(m.Ingress, in); err != nil {
			return nil, fmt.Errorf("reading the routing mesh: %w", err)
		}

		return in, nil
	case m.Delta != nil:
		if old == nil {
			return nil, errors.New("received a routing mesh delta without a mesh to apply it to")
		}

		d := &network.Delta{}
		if err := store.Unmarshal(m.Delta, d); err != nil {
			return nil, fmt.Errorf("reading a change of the routing mesh: %w", err)
		}

		return d.Apply(old), nil
	}

	return nil, nil
}

// ResolveEdge returns the edge's configuration that results from applying f to old, or nil for no edge. It returns old
// itself if that is unchanged.
func (f *Frame) ResolveEdge(old *httproute.Config) (*httproute.Config, error) {
	switch {
	case f.Complete || f.Edge != nil || f.EdgeGone:
		return f.Edge, nil
	case f.EdgeChange != nil:
		return f.EdgeChange.Apply(old)
	}
	return old, nil
}

// ChangesOverlays reports whether f adds, changes or removes a network.
func (f *Frame) ChangesOverlays() bool {
	return len(f.Overlays)+len(f.OverlayDeltas)+len(f.OverlaysGone) > 0
}

// ResolveOverlays returns the networks that result from applying f to old, sorted by ID. It does not modify old.
func (f *Frame) ResolveOverlays(old []*network.Overlay) ([]*network.Overlay, error) {
	if !f.Complete && !f.ChangesOverlays() {
		return old, nil
	}

	all := map[string]*network.Overlay{}
	if !f.Complete {
		for _, o := range old {
			all[o.ID] = o
		}
	}

	for _, b := range f.Overlays {
		o := &network.Overlay{}
		if err := store.Unmarshal(b, o); err != nil {
			return nil, fmt.Errorf("reading a network: %w", err)
		}
		if o.ID == "" {
			return nil, errors.New("a network without an ID")
		}

		all[o.ID] = o
	}

	for _, b := range f.OverlayDeltas {
		d := &network.OverlayDelta{}
		if err := store.Unmarshal(b, d); err != nil {
			return nil, fmt.Errorf("reading a change of a network: %w", err)
		}

		o := all[d.Put.ID]
		if o == nil {
			return nil, fmt.Errorf("received a change of network %q, which this node does not have", d.Put.Name)
		}
		all[o.ID] = d.Apply(o)
	}

	for _, id := range f.OverlaysGone {
		delete(all, id)
	}

	byID := func(a, b *network.Overlay) int { return strings.Compare(a.ID, b.ID) }
	return slices.SortedFunc(maps.Values(all), byID), nil
}

// TaskStatus is the status of a task as its agent sees it.
type TaskStatus struct {
	TaskID string
	Status swarm.TaskStatus
	// ExposedPort is for [cluster.Task.ExposedPort]. Managers below level 2 ignore it.
	ExposedPort uint16 `json:",omitempty"`
	// Finding, Sockets and Rechecked are for the same fields of [cluster.Task]. Managers below level 6 ignore them.
	Finding   *cluster.Finding `json:",omitempty"`
	Sockets   *cluster.Sockets `json:",omitempty"`
	Rechecked uint32           `json:",omitempty"`
	// Startup, Writes and Warnings are for the same fields too. Managers below level 7 ignore them.
	Startup  cluster.Startup `json:",omitzero"`
	Writes   *cluster.Writes `json:",omitempty"`
	Warnings []string        `json:",omitempty"`
	// Stop is for [cluster.Task.StopPhase]. Managers below level 8 ignore it.
	Stop cluster.StopPhase `json:",omitempty"`
	// Baseline is for [cluster.Task.FailedBaseline].
	Baseline *cluster.FailedBaseline `json:",omitempty"`
}

// NodeReport holds the observed state of a node and its tasks.
type NodeReport struct {
	NodeID   string
	Statuses []TaskStatus `json:",omitempty"`
	// Facts is set at the start of a session.
	Facts *Facts `json:",omitempty"`
	// Volumes holds reports by volume ID.
	Volumes map[string]cluster.VolumeReport `json:",omitempty"`
	// Images tells, by ID, whether the node has a whole copy of the swarm's images.
	Images map[string]bool `json:",omitempty"`
	// ImageFailures tells, by ID, why the node keeps failing to get such a copy.
	ImageFailures map[string]string `json:",omitempty"`
}

// Facts is a node's description of itself.
type Facts struct {
	Description swarm.NodeDescription
	Addr        string
	Level       int                `json:",omitempty"`
	DiskFull    int                `json:",omitempty"`
	Encryption  cluster.Encryption `json:"Encryption,omitzero"`
	Addrs       []netip.Addr       `json:",omitempty"`
	Boot        cluster.NodeBoot   `json:"Boot,omitzero"`
	Uplink      cluster.Uplink     `json:"Uplink,omitzero"`
	// UnsupportedLimits is ignored by managers below level 7.
	UnsupportedLimits []string `json:",omitempty"`
}

// StatusRequest carries reports. A worker may report only for itself; a manager may also forward its agents' reports.
type StatusRequest struct {
	Nodes []NodeReport
	// Forwarded marks a request that a manager relays to the leader. It is never forwarded again.
	Forwarded bool `json:",omitempty"`
}

// HeartbeatRequest shows that a node is alive.
type HeartbeatRequest struct {
	// Applied is the store version of the network configuration in the node's kernel, or 0 if there is none yet.
	Applied uint64
	// BusyTasks lists the IDs of the tasks that the node's edge no longer routes to, but still has open requests with.
	// Managers below level 6 ignore it.
	BusyTasks []string `json:",omitempty"`
	// Use is nil unless the node has a part in a service that may sleep. Managers below level 7 ignore it.
	Use *sleep.Report `json:",omitempty"`
	// Changed means that one of the above has just changed. A task may be waiting for that before it stops or starts.
	Changed bool `json:",omitempty"`
	// Clock is the node's current time.
	Clock time.Time `json:"Clock,omitzero"`
}

// HeartbeatResponse carries a node's desired state other than its assignments.
type HeartbeatResponse struct {
	// Role is the node's desired role.
	Role swarm.NodeRole
	// Certificate is nil if the manager has no swarm record yet.
	Certificate *Certificate `json:",omitempty"`
	// Clock is the manager's current time.
	Clock time.Time `json:"Clock,omitzero"`
	// Measure lists the IDs of the services whose usage the node should report, at most [MaxMeasured].
	Measure []string `json:",omitempty"`
	// Sleepers lists the IDs of the services with tasks on the node that may sleep, at most [MaxMeasured].
	Sleepers []string `json:",omitempty"`
}

// MaxMeasured limits how many services a node is asked to measure.
const MaxMeasured = 1000

// UsageRequest reports the recent resource usage of a node's tasks. Followers forward it to the leader.
type UsageRequest struct {
	NodeID    string
	Tasks     []TaskUsage
	Forwarded bool `json:",omitempty"`
}

// TaskUsage is the recent resource usage of one task.
type TaskUsage struct {
	TaskID string
	// NanoCPUs is in billionths of a CPU, averaged over the last few seconds.
	NanoCPUs int64
	// MemoryBytes excludes memory that the kernel can reclaim immediately.
	MemoryBytes int64
	// Connections is the average number of new routing mesh connections per second.
	Connections float64 `json:",omitempty"`
}

// LivenessRequest reports to the leader which nodes are in contact with a follower.
type LivenessRequest struct {
	Nodes []NodeContact
	// Crowded means that more nodes connect to the follower than it has time for. Leaders below level 5 ignore it.
	Crowded bool `json:",omitempty"`
}

// NodeContact describes a manager's latest contact with a node.
type NodeContact struct {
	NodeID string
	// Age is the time since the contact, by the reporting manager's clock.
	Age     time.Duration
	Applied uint64
	// BusyTasks and Use are those of the node's last [HeartbeatRequest].
	BusyTasks []string      `json:",omitempty"`
	Use       *sleep.Report `json:",omitempty"`
	// ClockOffset is how far the node's clock is ahead of the reporting manager's.
	ClockOffset time.Duration `json:",omitempty"`
	// Gone means that the node announced it is leaving the swarm.
	Gone bool `json:",omitempty"`
	// Stopped means that the node announced that its daemon stops. Managers below level 4 ignore it.
	Stopped bool `json:",omitempty"`
}

// EncodeFrame encodes a frame for [ReadFrame], prefixed with its length as four big-endian bytes.
func EncodeFrame(f *Frame) ([]byte, error) {
	b, err := store.Marshal(f)
	if err != nil {
		return nil, fmt.Errorf("encoding a frame: %w", err)
	}
	if len(b) > MaxFrameBytes {
		return nil, fmt.Errorf("a frame of %d bytes is %w, at most %d", len(b), ErrFrameTooLarge, MaxFrameBytes)
	}

	out := make([]byte, 4+len(b))
	binary.BigEndian.PutUint32(out, uint32(len(b)))
	copy(out[4:], b)
	return out, nil
}

// readPart reads what one call of [EncodeFrame] has made. At the end of the stream it returns io.EOF.
func readPart(r io.Reader) (*Frame, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}

	n := binary.BigEndian.Uint32(head[:])
	if n > MaxFrameBytes {
		return nil, fmt.Errorf("a frame of %d bytes is %w, at most %d", n, ErrFrameTooLarge, MaxFrameBytes)
	}

	// Grow the buffer as data arrives, so that a bogus length allocates nothing.
	var buf bytes.Buffer
	if _, err := io.CopyN(&buf, r, int64(n)); err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}

		return nil, err
	}

	f := &Frame{}
	if err := store.Unmarshal(buf.Bytes(), f); err != nil {
		return nil, fmt.Errorf("reading a frame: %w", err)
	}

	for _, t := range f.Tasks {
		if t == nil || t.ID == "" {
			return nil, errors.New("a frame has a task without an ID")
		}
	}

	return f, nil
}

// StatusError is an HTTP response with a status other than 2xx.
type StatusError struct {
	Code int
	Text string
}

func (e *StatusError) Error() string { return e.Text }

// IsRefused reports whether err is a 4xx response, which is not worth retrying.
func IsRefused(err error) bool {
	var e *StatusError
	return errors.As(err, &e) && e.Code >= 400 && e.Code < 500
}

// Open sends a request and returns the response, or a [*StatusError] if it is not 2xx. The caller must close the
// body.
func Open(ctx context.Context, rt http.RoundTripper, path string, msg any) (*http.Response, error) {
	resp, err := send(ctx, rt, path, "", msg)
	if err != nil || resp.StatusCode/100 == 2 {
		return resp, err
	}
	defer resp.Body.Close()

	return nil, readStatusError(resp)
}

// send sends a request. Unless upgrade is empty, it asks to switch to that protocol.
func send(ctx context.Context, rt http.RoundTripper, path, upgrade string, msg any) (*http.Response, error) {
	b, err := store.Marshal(msg)
	if err != nil {
		return nil, fmt.Errorf("encoding a request: %w", err)
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://manager"+path, bytes.NewReader(b))
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", "application/cbor")
	if upgrade != "" {
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", upgrade)
	}

	return rt.RoundTrip(req)
}

func readStatusError(resp *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096))
	return &StatusError{resp.StatusCode, strings.TrimSpace(strings.ToValidUTF8(string(text), "?"))}
}

// Post sends a request like [Open] and discards the response.
func Post(ctx context.Context, rt http.RoundTripper, path string, msg any) error {
	resp, err := Open(ctx, rt, path, msg)
	if err != nil {
		return err
	}

	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, 4096)) // drain, so the connection can be reused
	return errors.Join(err, resp.Body.Close())
}

// DecodeRequest decodes a request's body into msg, enforcing the size limit.
func DecodeRequest(w http.ResponseWriter, r *http.Request, msg any) error {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	if err != nil {
		return err
	}
	return store.Unmarshal(b, msg)
}
