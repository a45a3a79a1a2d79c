package manager

import (
	"context"
	"net/http"
	"path/filepath"
	"sync"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/node/follow"
	"shoal.dev/shoal/internal/node/follow/commitstatus"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	pathHurry     = "/manager/v1/hurry"     // the name of a stack whose webhook was called
	pathFollowLog = "/manager/v1/followlog" // follow.LogRequest; returns shoalapi.FollowLog

	// maxFollowLogResponse is in bytes. JSON takes up to six for each byte of a log.
	maxFollowLogResponse = 13 << 20
)

func (m *Manager) newFollower() *follow.Follower {
	program := &child.Program{Path: m.cfg.ClientPath, Dir: filepath.Join(m.cfg.Dir, "follow")}
	if err := program.RemoveLeftovers(); err != nil { // this manager may never lead again
		m.log.Warn("cannot remove the checkouts of followed stacks", "error", err)
	}

	runChild := m.cfg.RunChild
	if runChild == nil {
		runChild = program.Run
	}

	m.followLogs = &follow.Logs{
		Dir:         filepath.Join(m.cfg.raftConfig().Dir, "deploy-logs"), // so that a demotion removes them with the records
		Store:       m.store,
		AskManagers: m.askForFollowLog,
		ReadBarrier: m.readBarrier,
		Log:         m.log,
	}
	return follow.New(follow.Config{
		Store:        m.store,
		API:          m.cfg.Gate,
		RunChild:     runChild,
		SyncBranches: stack.New(m.cfg.Control).SyncBranches,
		PostStatus:   commitstatus.Post,
		NodeID:       m.cfg.NodeID,
		Logs:         m.followLogs,
		Log:          m.log,
	})
}

// Follower returns the job that deploys stacks from Git while this manager leads.
func (m *Manager) Follower() *follow.Follower { return m.follower }

// FollowLogs returns the logs of the deploys from Git.
func (m *Manager) FollowLogs() *follow.Logs { return m.followLogs }

// askForFollowLog asks all other managers at once, so that one which is down delays nothing that another has.
func (m *Manager) askForFollowLog(ctx context.Context, r follow.LogRequest) (shoalapi.FollowLog, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	peers := m.Managers()
	found := make(chan shoalapi.FollowLog, len(peers))
	var asking sync.WaitGroup
	for _, peer := range peers {
		if peer.NodeID == m.cfg.NodeID {
			continue
		}

		asking.Go(func() {
			var part shoalapi.FollowLog
			l, err := m.peers.get(ctx, peer.Addr)
			if err == nil && rpc.PostLarge(ctx, l.Client(), pathFollowLog, r, &part, maxFollowLogResponse) == nil {
				found <- part
				cancel()
			}
		})
	}

	asking.Wait()
	if len(found) == 0 {
		return shoalapi.FollowLog{}, follow.ErrNoLog
	}
	return <-found, nil
}

func (m *Manager) handleFollowLog(w http.ResponseWriter, r *http.Request) {
	var request follow.LogRequest
	if rpc.ReadRequest(w, r, &request) {
		part, err := m.followLogs.ReadLocal(request)
		rpc.Respond(w, part, err)
	}
}

// newHooks returns the handler of the stacks' webhooks.
func (m *Manager) newHooks() http.Handler {
	return follow.Hooks{Store: m.store, Hurry: func(ctx context.Context, stack string) error {
		local := func(ctx context.Context) error { return m.hurry(ctx, stack) }
		return m.runOnLeader(ctx, local, pathHurry, &stack, &struct{}{})
	}}
}

func (m *Manager) hurry(_ context.Context, name string) error {
	m.follower.Hurry(name)
	return nil
}
