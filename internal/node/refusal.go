package node

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/pki"
)

// expired are Docker's words (moby cluster.errSwarmCertificatesExpired).
const expired = "Swarm certificates have expired. To replace them, leave the swarm and join again."

// refusal is why the managers that were asked last take this node no more; nil if one does, or none was reached.
type refusal struct{ atomic.Pointer[string] }

// judge takes in how the last try to reach a manager ended: err is nil if one took this node.
func (m *member) judge(n *Node, err error) {
	why := ""
	var refused *link.RefusedError
	var unknown x509.UnknownAuthorityError
	switch {
	case err == nil:
		m.refusal.Store(nil)
		return
	case errors.As(err, &refused):
		why = refused.Reason
	case errors.As(err, &unknown):
		why = "the managers have certificates of another root than this node knows: the swarm's authority was rotated (ca --rotate) while this node was away, or another swarm is at their addresses"
	default:
		return // not reached: that says nothing
	}

	if old := m.refusal.Swap(&why); old == nil || *old != why {
		n.log.Error("the swarm does not take this node any more", "node", m.st.NodeID, "reason", m.trouble())
	}
}

// trouble says why this node has no place in its swarm any more, and the way back; "" while it has.
func (m *member) trouble() string {
	why := ""
	if p := m.refusal.Load(); p != nil {
		why = *p
	}

	id := m.identity.Get()
	switch now := time.Now(); {
	case m.manager != nil && why == "":
		return "" // it certifies itself
	case now.After(id.NotAfter().Add(pki.Leeway)):
		why = fmt.Sprintf("%s This node's ended at %s.", expired, id.NotAfter().UTC().Format(time.RFC3339))
	case why == "":
		return ""
	default:
		why = strings.ToUpper(why[:1]) + why[1:] + "."
	}

	leave := "docker swarm leave"
	if m.manager != nil {
		leave += " --force"
	}

	role := "worker"
	if m.st.Role == swarm.NodeRoleManager {
		role = "manager"
	}

	return fmt.Sprintf("%s Here: \"%s\"; on a manager: \"docker swarm join-token %s\"; then here: \"docker swarm join --token TOKEN MANAGER:%s\"", why, leave, role, hostaddr.DefaultPort)
}
