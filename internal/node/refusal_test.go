package node

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
)

// identityIssuedAgo returns a certificate that was issued in the past and is valid for an hour.
func identityIssuedAgo(
	t *testing.T,
	ca *cluster.Authority,
	nodeID string,
	role swarm.NodeRole,
	ago time.Duration,
) *pki.Identity {
	t.Helper()
	key, csr, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}

	cert, err := pki.Sign(ca, csr, pki.Peer{SwarmID: "sw", NodeID: nodeID, Role: role}, time.Hour, time.Now().Add(-ago))
	if err != nil {
		t.Fatal(err)
	}

	id, err := pki.NewIdentity(key, cert, ca.Cert)
	if err != nil {
		t.Fatal(err)
	}

	return id
}

func TestANodeSaysWhyTheSwarmDoesNotTakeIt(t *testing.T) {
	ca, err := pki.NewAuthority(time.Now().Add(-24 * time.Hour))
	if err != nil {
		t.Fatal(err)
	}

	other, err := pki.NewAuthority(time.Now().Add(-24 * time.Hour))
	if err != nil {
		t.Fatal(err)
	}

	mixed := *identityIssuedAgo(t, ca, "n1", swarm.NodeRoleWorker, 0)
	mixed.Roots = identityIssuedAgo(t, other, "m9", swarm.NodeRoleManager, 0).Roots
	unknown := pki.ValidAt(&mixed, time.Now())
	good, expired := identityIssuedAgo(t, ca, "n1", swarm.NodeRoleWorker, 0), identityIssuedAgo(t,
		ca, "n1", swarm.NodeRoleWorker, 2*time.Hour)
	refused := fmt.Errorf("connecting: %w", &link.RefusedError{
		Addr:   "198.51.100.1:2377",
		Reason: "node n1 was removed from the swarm",
	})
	remedy := []string{`"docker swarm leave"`, "docker swarm join-token worker", "docker swarm join --token TOKEN"}
	for name, tt := range map[string]struct {
		id   *pki.Identity
		err  error
		want []string // substrings of the error, if one is expected
	}{
		"all is well":  {good, nil, nil},
		"not reached":  {good, errors.New("no route to host"), nil},
		"removed":      {good, refused, append(remedy, "Node n1 was removed from the swarm. ")},
		"another root": {good, unknown, append(remedy, "of another root than this node knows")},
		"expired": {expired, errors.New("no route to host"),
			append(remedy, "Swarm certificates have expired.", "shoal node readmit n1")},
		"expired, by him": {expired, refused, append(remedy, "Swarm certificates have expired.")},
	} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			n := &localNode{log: slog.New(slog.NewTextHandler(&log, nil))}
			m := &member{state: state{NodeID: "n1", Role: swarm.NodeRoleWorker}, identity: pki.NewHolder(tt.id)}
			for range 3 {
				m.recordContact(n, tt.err)
			}

			n.member.Store(m)
			info := n.swarmInfo()
			if len(tt.want) == 0 {
				if info.Error != "" || info.LocalNodeState != swarm.LocalNodeStateActive {
					t.Errorf("%+v", info)
				}

				return
			}

			for _, w := range tt.want {
				if !strings.Contains(info.Error, w) {
					t.Errorf("%q does not say %q", info.Error, w)
				}
			}

			if info.LocalNodeState != swarm.LocalNodeStateError {
				t.Errorf("the state is %s", info.LocalNodeState)
			}

			if got := strings.Count(log.String(), "level=ERROR"); tt.err == refused && got != 1 {
				t.Errorf("logged %d times:\n%s", got, log.String())
			}

			if err := n.Join(t.Context(), swarm.JoinRequest{}); err == nil || !strings.Contains(err.Error(), "already part of a swarm") ||
				!strings.Contains(err.Error(), remedy[0]) {
				t.Errorf("join error: %v", err)
			}

			m.recordContact(n, nil)
			if tt.id == good && m.refusalMessage() != "" {
				t.Error("the refusal persists after a manager accepted the node")
			}
		})
	}
}
