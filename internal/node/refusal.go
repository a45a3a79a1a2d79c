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
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/hostaddr"
)

// msgCertificatesExpired is Docker's message (moby cluster.errSwarmCertificatesExpired).
const msgCertificatesExpired = "Swarm certificates have expired. To replace them, leave the swarm and join again."

// refusal holds the reason why a manager last rejected this node. It is nil until then, and once one accepts it.
type refusal struct{ atomic.Pointer[string] }

// recordContact updates m.refusal with the result of an attempt to reach a manager.
func (m *member) recordContact(n *localNode, err error) {
	reason := ""
	var refused *link.RefusedError
	var unknown x509.UnknownAuthorityError
	switch {
	case err == nil:
		m.refusal.Store(nil)
		return
	case errors.As(err, &refused):
		reason = refused.Reason
		if refused.IsClone {
			m.isClone.Store(true)
			reason += ". If this machine is to be that node, switch the other off and restart shoald here; " +
				"if not, join as a new node"
		}
	case errors.As(err, &unknown):
		reason = "the managers have certificates of another root than this node knows: " +
			"the swarm's authority was rotated (ca --rotate) while this node was away, " +
			"or another swarm is at their addresses"
	default:
		return // unreachable is not a rejection
	}

	if old := m.refusal.Swap(&reason); old == nil || *old != reason {
		n.log.Error("the swarm no longer accepts this node", "node", m.state.NodeID, "reason", m.refusalMessage())
	}
}

// refusalMessage explains why the swarm no longer accepts this node and how to rejoin. It returns "" if all is well.
func (m *member) refusalMessage() string {
	reason := ""
	if p := m.refusal.Load(); p != nil {
		reason = *p
	}

	id := m.identity.Get()
	switch now := time.Now(); {
	case m.manager != nil && reason == "":
		return "" // a manager can renew its own expired certificate
	case m.needsReadmission():
		// Docker's advice to leave would cost the node its ID, to which its volumes are tied.
		reason = fmt.Sprintf(`Swarm certificates have expired. This node's expired at %s. To keep its ID and volumes, `+
			`run on a manager: "shoal node readmit %s". If the node was removed or has missed a CA rotation, `+
			"it must join again.", id.NotAfter().UTC().Format(time.RFC3339), m.state.NodeID)
	case now.After(id.NotAfter().Add(pki.Leeway)):
		reason = fmt.Sprintf("%s This node's expired at %s.",
			msgCertificatesExpired, id.NotAfter().UTC().Format(time.RFC3339))
	case reason == "":
		return ""
	default:
		reason = strings.ToUpper(reason[:1]) + reason[1:] + "."
	}

	leave := "docker swarm leave"
	if m.manager != nil {
		leave += " --force"
	}

	role := "worker"
	if m.state.Role == swarm.NodeRoleManager {
		role = "manager"
	}

	return fmt.Sprintf(`%s Here: "%s"; on a manager: "docker swarm join-token %s"; `+
		`then here: "docker swarm join --token TOKEN MANAGER:%s"`, reason, leave, role, hostaddr.DefaultPort)
}
