package manager

import (
	"context"
	"net/http"
	"path/filepath"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/control/stacks"
	"shoal.dev/shoal/internal/node/follow"
	"shoal.dev/shoal/internal/node/rpc"
)

const pathHurry = "/manager/v1/hurry" // the name of a stack whose webhook was called

func (m *Manager) newFollower() *follow.Follower {
	program := &child.Program{Path: m.cfg.ClientPath, Dir: filepath.Join(m.cfg.Dir, "follow")}
	if err := program.RemoveLeftovers(); err != nil { // this manager may never lead again
		m.log.Warn("cannot remove the checkouts of followed stacks", "error", err)
	}

	return follow.New(follow.Config{
		Store:        m.store,
		API:          m.cfg.Gate,
		RunChild:     program.Run,
		SyncBranches: stacks.New(m.cfg.Control).SyncBranches,
		Log:          m.log,
	})
}

// Follower returns the job that deploys stacks from Git while this manager leads.
func (m *Manager) Follower() *follow.Follower { return m.follower }

// newHooks returns the handler of the stacks' webhooks.
func (m *Manager) newHooks() http.Handler {
	return follow.Hooks{Store: m.store, Hurry: func(ctx context.Context, stack string) error {
		local := func(context.Context) error {
			m.follower.Hurry(stack)
			return nil
		}
		return m.runOnLeader(ctx, local, pathHurry, &stack, &struct{}{})
	}}
}

func (m *Manager) handleHurry(w http.ResponseWriter, r *http.Request) {
	var stack string
	if rpc.ReadRequest(w, r, &stack) {
		m.follower.Hurry(stack)
		rpc.Respond(w, struct{}{}, nil)
	}
}
