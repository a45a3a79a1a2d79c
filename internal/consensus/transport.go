package consensus

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// maxAppendBytes is the most that the entries of one message have in bytes, so that a manager that is far behind gets them
// in parts that pass within rpcTimeout over a link of 10 Mb/s. A single larger entry goes alone.
const maxAppendBytes = 4 << 20

// peerGoneTimeout is how long after the last heartbeat that was sent to a member this manager sends it no more: it leads no longer, or
// the member was removed. One that is not answered ends after [rpcTimeout], and the next follows within a second.
const peerGoneTimeout = 2 * rpcTimeout

// transport wraps raft's: it notes how far each member's log goes, which raft does not tell, bounds messages, and notices when a
// member is back.
type transport struct {
	raft.Transport

	mu          sync.Mutex
	peers       map[raft.ServerID]contact
	heartbeats  map[raft.ServerID]heartbeatState
	addrChanged chan struct{} // closed when a member has another address
	once        sync.Once
	closed      chan struct{}
}

// contact is what a member last answered.
type contact struct {
	at      time.Time
	lastLog uint64
}

// heartbeatState is the last heartbeat to a member.
type heartbeatState struct {
	sent  time.Time
	acked chan struct{} // closed with the next that is; nil while nobody waits for it
}

var _ raft.WithPreVote = (*transport)(nil)

func newTransport(inner raft.Transport) *transport {
	return &transport{
		Transport:   inner,
		peers:       map[raft.ServerID]contact{},
		heartbeats:  map[raft.ServerID]heartbeatState{},
		addrChanged: make(chan struct{}),
		closed:      make(chan struct{}),
	}
}

// lastContact returns what the member last answered since the last forget.
func (t *transport) lastContact(id raft.ServerID) (contact, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, ok := t.peers[id]
	return c, ok
}

func (t *transport) forgetContact(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.peers, id)
}

// AppendEntries is called for heartbeats, too, and both are answered with the end of the member's log.
func (t *transport) AppendEntries(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	heartbeat := isHeartbeat(args)
	if heartbeat {
		t.recordHeartbeatSent(id)
	}

	truncateEntries(args)
	err := t.sendInterruptibly(resp, func(resp *raft.AppendEntriesResponse) error {
		sent := *args // raft uses it again
		return t.Transport.AppendEntries(id, target, &sent, resp)
	})
	switch {
	case err == nil:
		t.recordResponse(id, resp.LastLog, heartbeat)
	case !heartbeat:
		t.waitReachable(id)
	}

	return err
}

var errAddrChanged = errors.New("a manager has another address")

// notifyAddrChanged ends what waits for members at the addresses that they had, which may not answer for [rpcTimeout]. Raft tries again.
func (t *transport) notifyAddrChanged() {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.addrChanged)
	t.addrChanged = make(chan struct{})
}

// sendInterruptibly waits for an answer, but not where a member moves meanwhile.
func (t *transport) sendInterruptibly(
	resp *raft.AppendEntriesResponse,
	send func(*raft.AppendEntriesResponse) error,
) error {
	t.mu.Lock()
	addrChanged := t.addrChanged
	t.mu.Unlock()
	var got raft.AppendEntriesResponse
	done := make(chan error, 1)
	go func() { done <- send(&got) }() // it ends with the message's time-out
	select {
	case err := <-done:
		*resp = got
		return err
	case <-addrChanged:
		return errAddrChanged
	}
}

// InstallSnapshot sends a member all records.
func (t *transport) InstallSnapshot(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	err := t.Transport.InstallSnapshot(id, target, args, resp, data)
	if err != nil {
		t.waitReachable(id)
	}
	return err
}

// isHeartbeat tells heartbeats from messages about the log as raft's own transport does: these say at least what is committed.
func isHeartbeat(a *raft.AppendEntriesRequest) bool {
	return a.PrevLogEntry == 0 && a.PrevLogTerm == 0 && len(a.Entries) == 0 && a.LeaderCommitIndex == 0
}

func (t *transport) recordHeartbeatSent(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.heartbeats[id]
	b.sent = time.Now()
	t.heartbeats[id] = b
}

func (t *transport) recordResponse(id raft.ServerID, lastLog uint64, heartbeat bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.peers[id] = contact{time.Now(), lastLog}
	if b := t.heartbeats[id]; heartbeat && b.acked != nil {
		close(b.acked)
		b.acked = nil
		t.heartbeats[id] = b
	}
}

// waitReachable waits until a member that did not answer answers a heartbeat. Raft itself waits longer after each failure, up to ten
// seconds, and goes on waiting when the member is back: all that is committed would come so much later there.
func (t *transport) waitReachable(id raft.ServerID) {
	t.mu.Lock()
	b := t.heartbeats[id]
	if b.acked == nil {
		b.acked = make(chan struct{})
		t.heartbeats[id] = b
	}
	t.mu.Unlock()

	ticker := time.NewTicker(peerGoneTimeout)
	defer ticker.Stop()
	for {
		select {
		case <-b.acked:
			return
		case <-t.closed:
			return
		case <-ticker.C:
			t.mu.Lock()
			gone := time.Since(t.heartbeats[id].sent) >= peerGoneTimeout
			t.mu.Unlock()
			if gone {
				return
			}
		}
	}
}

// AppendEntriesPipeline bounds what goes through the pipeline.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.Transport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return newPipeline(p, t.addrChanged), nil
}

// RequestPreVote passes it on; both of raft's transports have it.
func (t *transport) RequestPreVote(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	p, ok := t.Transport.(raft.WithPreVote)
	if !ok {
		return errors.New("the transport has no pre-vote")
	}
	return p.RequestPreVote(id, target, args, resp)
}

// Close closes the inner transport.
func (t *transport) Close() error {
	t.once.Do(func() { close(t.closed) })
	if c, ok := t.Transport.(raft.WithClose); ok {
		return c.Close()
	}
	return nil
}

// pipelineBufferSize is how many answers may wait for raft. Raft stops sending at the first look after it stopped reading, so
// it is far more than ever wait.
const pipelineBufferSize = 64

// pipeline takes what members answer off raft's hands. In raft 1.8 each answer waits until it is read, a message waits
// until the one before it was answered, and raft stops reading at an answer that is no success: with messages under way
// at that moment nothing would go to the member any more until the leader changes, and the leader would not stop.
type pipeline struct {
	raft.AppendPipeline
	responses chan raft.AppendFuture
	closed    chan struct{}
	once      sync.Once
}

func newPipeline(inner raft.AppendPipeline, addrChanged <-chan struct{}) *pipeline {
	p := &pipeline{
		AppendPipeline: inner,
		responses:      make(chan raft.AppendFuture, pipelineBufferSize),
		closed:         make(chan struct{}),
	}
	go p.bufferResponses(addrChanged)
	return p
}

// bufferResponses takes answers until the pipeline is closed, which it does itself where a member moves: raft makes another then.
func (p *pipeline) bufferResponses(addrChanged <-chan struct{}) {
	for {
		select {
		case response := <-p.AppendPipeline.Consumer():
			select {
			case p.responses <- response:
			case <-p.closed:
				return
			}
		case <-addrChanged:
			_ = p.Close() // raft's next message says so
			return
		case <-p.closed:
			return
		}
	}
}

func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	truncateEntries(args)
	return p.AppendPipeline.AppendEntries(args, resp)
}

// Consumer delivers the answers.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close ends it.
func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.AppendPipeline.Close()
}

// truncateEntries leaves out the last entries of a message that is too large. Raft looks at the request afterwards to see how far it went, so
// the rest goes with the next.
func truncateEntries(args *raft.AppendEntriesRequest) {
	size := 0
	for i, e := range args.Entries {
		size += len(e.Data) + len(e.Extensions)
		if size > maxAppendBytes && i > 0 {
			args.Entries = args.Entries[:i]
			return
		}
	}
}
