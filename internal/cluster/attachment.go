package cluster

import "net/netip"

// Attachment connects a standalone container to a swarm network. As in Swarm, it is stored as a task without a
// service. The container's node requests and releases it; nothing is started or stopped for that task.
type Attachment struct {
	TaskID      string
	ContainerID string
	NetworkID   string
	Addr        netip.Addr
	Addr6       netip.Addr `json:",omitzero"` // set if the network has IPv6
}

// MatchesAddrs reports whether the attachment has the given addresses. A zero address matches any.
func (a Attachment) MatchesAddrs(addr, addr6 netip.Addr) bool {
	return (!addr.IsValid() || addr == a.Addr) && (!addr6.IsValid() || addr6 == a.Addr6)
}

// AttachRequest is a node's request for an attachment. If the container already has one on the network with the
// requested addresses, that one is reused.
type AttachRequest struct {
	TaskID string // the ID for a new attachment, chosen by the node; see [NewID]
	// If set, the container's other attachments are not reused, because they may be released at any time.
	Anew        bool `json:",omitempty"`
	ContainerID string
	Network     string     // name or ID
	Addr        netip.Addr `json:",omitzero"` // IPv4; zero means any
	Addr6       netip.Addr `json:",omitzero"` // IPv6; zero means any
	// Names holds the container's name, followed by its aliases on the network.
	Names []string
}

// IsAttachment reports whether the task represents an [Attachment] rather than a container to run.
func (t *Task) IsAttachment() bool { return t.Spec.NetworkAttachmentSpec != nil }

// Attachment returns the attachment that the task represents. ok is false for other tasks, and until an address is
// allocated.
func (t *Task) Attachment() (a Attachment, ok bool) {
	if !t.IsAttachment() || len(t.NetworksAttachments) == 0 {
		return a, false
	}

	id := t.NetworksAttachments[0].Network.ID
	return Attachment{
		TaskID:      t.ID,
		ContainerID: t.Spec.NetworkAttachmentSpec.ContainerID,
		NetworkID:   id,
		Addr:        t.Address(id),
		Addr6:       t.Address6(id),
	}, true
}
