package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// joinTimeout bounds a whole join. Docker gives up after 20 s.
	joinTimeout = 20 * time.Second
	// joinDialTimeout bounds the wait for one remote address.
	joinDialTimeout = 8 * time.Second
	// joinRetryInterval is the delay between attempts to reach a manager that may still be starting. None begins after
	// joinRetryWindow, which makes at most five, as in Docker.
	joinRetryInterval = 2 * time.Second
	joinRetryWindow   = 9 * time.Second
	// initTimeout bounds creating a swarm, which involves no other node.
	initTimeout = 20 * time.Second
)

const msgAlreadyInSwarm = `This node is already part of a swarm. ` +
	`Use "docker swarm leave" to leave this swarm and join another one.`

// Join joins a swarm through the first remote address that accepts the request.
func (n *localNode) Join(ctx context.Context, r swarm.JoinRequest) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	n.mu.Lock()
	defer n.mu.Unlock()

	remotes, token, err := n.checkJoin(r)
	if err != nil {
		return err
	}

	req, listen, err := n.newJoinRequest(r)
	if err != nil {
		return err
	}

	key, err := n.chooseJoinKey(req)
	if err != nil {
		return err
	}

	var stopAnswering func()
	req.Callback, stopAnswering = n.answerCallbacks(listen)
	resp, root, err := n.requestMembership(ctx, remotes, token, req)
	stopAnswering()
	if err != nil {
		return err
	}

	n.unansweredJoin = joinAttempt{}
	if err := n.becomeMember(ctx, key, root, listen, remotes, req, resp); err != nil {
		return err
	}

	n.awaitNetworksIfPublic(ctx)
	return nil
}

// joinAttempt is a request to join, with its private key.
type joinAttempt struct {
	request rpc.JoinRequest
	key     []byte
}

// chooseJoinKey sets the request's CSR, and returns its key. A repeat of an unanswered request has the same key, by
// which a manager recognizes the node that has used a one-time token.
func (n *localNode) chooseJoinKey(req *rpc.JoinRequest) (key []byte, err error) {
	last := n.unansweredJoin.request
	if last.Token == req.Token && last.AdvertiseAddr == req.AdvertiseAddr && last.DataPathAddr == req.DataPathAddr {
		req.CSR = last.CSR
		return n.unansweredJoin.key, nil
	}

	key, req.CSR, err = pki.NewRequest()
	if err != nil {
		return nil, err
	}

	n.unansweredJoin = joinAttempt{request: *req, key: key}
	return key, nil
}

// checkJoin returns the managers' addresses and the token of a request that this node may send.
func (n *localNode) checkJoin(r swarm.JoinRequest) (remotes []string, token pki.Token, err error) {
	if err := n.checkNotInSwarm(); err != nil {
		return nil, token, err
	}
	if cause := n.machine.SingleNodeCause; cause != nil {
		return nil, token, errdefs.ErrFailedPrecondition.WithMessage(
			"this host works only as a single server: " + cause.Error() + "; use a virtual machine")
	}

	remotes, err = parseRemoteAddrs(r.RemoteAddrs)
	if err != nil {
		return nil, token, err
	}
	if r.JoinToken == "" {
		return nil, token, errdefs.ErrInvalidArgument.WithMessage("A valid join token is necessary to join this " +
			"cluster: give one with --token; see 'swarm join-token' on a manager")
	}

	token, err = pki.ParseToken(r.JoinToken)
	if err != nil {
		return nil, token, errdefs.ErrInvalidArgument.WithMessage(err.Error())
	}
	return remotes, token, nil
}

// parseRemoteAddrs returns the managers' addresses as HOST:PORT.
func parseRemoteAddrs(addrs []string) ([]string, error) {
	if len(addrs) == 0 {
		return nil, errdefs.ErrInvalidArgument.WithMessage("at least 1 RemoteAddr is required to join")
	}

	var remotes []string
	for _, addr := range addrs {
		remote, err := hostaddr.ParseRemote(addr)
		if err != nil {
			return nil, err
		}

		remotes = append(remotes, remote)
	}

	return remotes, nil
}

// requestMembership calls sendJoinRequest for each manager in turn, and starts over while one may accept later.
func (n *localNode) requestMembership(
	ctx context.Context,
	remotes []string,
	token pki.Token,
	req *rpc.JoinRequest,
) (*rpc.JoinResponse, []byte, error) {
	began := time.Now()
	for {
		var failures []string
		retry := false
		for _, remote := range remotes {
			resp, root, err := n.sendJoinRequest(ctx, remote, token, req)

			// Every other manager would reject the request too.
			if err == nil || errdefs.IsInvalidArgument(err) || errdefs.IsPermissionDenied(err) {
				return resp, root, err
			}

			failures = append(failures, err.Error())
			retry = retry || mayJoinLater(err)
		}

		err := errdefs.ErrUnavailable.WithMessage(strings.Join(failures, "; "))
		if !retry || time.Since(began)+joinRetryInterval > joinRetryWindow {
			return nil, nil, err
		}

		if wait.Sleep(ctx, joinRetryInterval) != nil {
			return nil, nil, err
		}
	}
}

// mayJoinLater reports whether a join failed because the manager was unreachable, had no leader or was asked too often.
// It has then created no record of the node, so a retry is safe.
func mayJoinLater(err error) bool {
	var netErr *net.OpError
	return errors.As(err, &netErr) && netErr.Op == "dial" ||
		strings.HasPrefix(err.Error(), control.NoLeader) || strings.HasPrefix(err.Error(), link.TooManyJoins)
}

// newJoinRequest validates the user's options. It returns the request, without a CSR, and the listen address.
func (n *localNode) newJoinRequest(r swarm.JoinRequest) (*rpc.JoinRequest, string, error) {
	listen, err := hostaddr.ResolveListen(r.ListenAddr)
	if err != nil {
		return nil, "", err
	}

	dataPath, err := hostaddr.ResolveDataPath(r.DataPathAddr)
	if err != nil {
		return nil, "", err
	}

	availability, err := control.NodeAvailability(r.Availability)
	if err != nil {
		return nil, "", err
	}

	_, port := hostaddr.SplitPort(listen)
	advertise := net.JoinHostPort("", port) // the manager fills in the source address
	if r.AdvertiseAddr != "" {
		advertise, err = hostaddr.ResolveAdvertise(r.AdvertiseAddr, listen)
		if err != nil {
			return nil, "", err
		}
	}

	return &rpc.JoinRequest{
		Token:         r.JoinToken,
		Availability:  availability,
		AdvertiseAddr: advertise,
		DataPathAddr:  dataPath,
		Description:   n.describe(context.Background()),
		Level:         cluster.Level,
		Addrs:         agentHost{node: n}.Addrs(),
	}, listen, nil
}

// sendJoinRequest contacts one manager and returns its response and the root certificate. It saves nothing.
func (n *localNode) sendJoinRequest(
	ctx context.Context,
	addr string,
	token pki.Token,
	req *rpc.JoinRequest,
) (*rpc.JoinResponse, []byte, error) {
	dialCtx, cancel := context.WithTimeout(ctx, joinDialTimeout)
	defer cancel()

	c, err := link.JoinDial(dialCtx, n.machine.Dial, addr, token)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()

	var resp rpc.JoinResponse
	if err := rpc.Post(ctx, c.Client, rpc.PathJoin, req, &resp); err != nil {
		return nil, nil, err
	}

	return &resp, c.RootPEM, nil
}

// becomeMember starts the membership that a manager granted.
func (n *localNode) becomeMember(
	ctx context.Context,
	key, root []byte,
	listen string,
	remoteAddrs []string,
	req *rpc.JoinRequest,
	resp *rpc.JoinResponse,
) error {
	id, err := pki.NewIdentity(key, resp.Cert, root)
	if err != nil {
		return fmt.Errorf("the manager's response: %w", err)
	}

	st := &state{
		SwarmID:       resp.SwarmID,
		NodeID:        resp.NodeID,
		Role:          resp.Role,
		ListenAddr:    listen,
		AdvertiseAddr: resp.AdvertiseAddr,
		DataPathAddr:  req.DataPathAddr,
		DataPathPort:  resp.DataPathPort,
		Managers:      resp.Managers,
		JoinedBy:      remoteAddrs,
		IsBehindNAT:   resp.IsBehindNAT && resp.Role == swarm.NodeRoleWorker,
	}
	if st.Role == swarm.NodeRoleManager {
		st.RaftKey = newRaftKey()
		st.UnlockKey = resp.UnlockKey
		st.LockVersion = resp.LockVersion
	}

	if off := time.Since(resp.Clock); !resp.Clock.IsZero() && off.Abs() > protocol.MaxClockOffset {
		n.log.Warn("the clock of this node differs from the manager's: set both by NTP",
			"node", st.NodeID, "ahead", off.Round(time.Second))
	}

	m, err := n.createMembership(st, id, nil)
	if err != nil {
		return err
	}
	if m.manager == nil {
		return nil
	}

	m.changingRole.Store(true) // keeps watchForSuccessor from starting a second join
	err = m.manager.JoinRaft(ctx, st.Managers)
	m.changingRole.Store(false)

	switch {
	case err == nil:
		return nil
	case rpc.IsPermanent(err):
		n.log.Info("the swarm's managers rejected this manager", "node", st.NodeID, "error", err)
		if err := m.manager.AbortJoin(context.WithoutCancel(ctx)); err != nil {
			n.log.Warn("failed to delete this node's record after a failed join", "node", st.NodeID, "error", err)
		}

		if resp.IsBehindNAT {
			err = fmt.Errorf("this machine is behind NAT, so it can only be a worker, "+
				"unless its router forwards the swarm's ports: %w", err)
		}

		return errors.Join(fmt.Errorf("joining the swarm's managers: %w", err), n.abortMembership(m))
	}

	// This node may already be a voter. If it gave up now, the others could lose their quorum permanently.
	n.log.Warn("joining the swarm's managers continues in the background", "node", st.NodeID, "error", err)
	n.spawn(func(ctx context.Context) error {
		m.retryJoinRaft(ctx, n)
		return nil
	})

	return errdefs.ErrUnavailable.WithMessage(msgJoinTimeout)
}

// msgJoinTimeout is Docker's message (moby cluster.errSwarmJoinTimeoutReached).
const msgJoinTimeout = "Timeout was reached before node joined. " +
	"The attempt to join the swarm will continue in the background. " +
	`Use the "docker info" command to see the current swarm status of your node.`
