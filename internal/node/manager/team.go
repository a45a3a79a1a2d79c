package manager

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/api/console/team"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	pathSession = "/manager/v1/session" // sessionChange
	pathConsole = "/manager/v1/console" // fails if the manager cannot serve a team

	// consoleCheckTimeout bounds one manager's check, which includes a request to the OIDC provider.
	consoleCheckTimeout = 10 * time.Second
)

// sessionChange starts a session of the console, or ends the one with an ID.
type sessionChange struct {
	Start *cluster.SignIn `json:",omitempty"`
	End   string          `json:",omitempty"`
}

func (m *Manager) applySessionChange(ctx context.Context, c sessionChange) error {
	if c.Start != nil {
		return m.cfg.Control.SignIn(ctx, *c.Start)
	}
	return m.cfg.Control.EndSessions(ctx, cluster.AccountRequest{Name: c.End})
}

func (m *Manager) newTeamServer() *team.Server {
	change := func(ctx context.Context, c sessionChange) error {
		local := func(ctx context.Context) error { return m.applySessionChange(ctx, c) }
		return m.runOnLeader(ctx, local, pathSession, &c, &struct{}{})
	}

	return team.New(team.Config{
		NodeID:      m.cfg.NodeID,
		Store:       m.store,
		ReadBarrier: m.readBarrier,
		SignIn:      func(ctx context.Context, s cluster.SignIn) error { return change(ctx, sessionChange{Start: &s}) },
		SignOut:     func(ctx context.Context, id string) error { return change(ctx, sessionChange{End: id}) },
		RecordEvent: m.RecordEvent,
		Console:     m.cfg.Console,
		API:         m.cfg.Gate,
		Registry:    m.registryHandler(),
		Hooks:       m.newHooks(),
		Listen:      m.cfg.ListenForTeam,
		Log:         m.log,
	})
}

func (m *Manager) handleConsole(w http.ResponseWriter, r *http.Request) {
	rpc.Respond(w, struct{}{}, m.team.Check(r.Context()))
}

// CheckConsoles asks all managers whether they serve the team's console, and returns their problems.
func (m *Manager) CheckConsoles(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, consoleCheckTimeout)
	defer cancel()

	managers := m.Managers()
	problems := make([]string, len(managers))
	var wg sync.WaitGroup
	for i, peer := range managers {
		check := func(ctx context.Context) error { return m.Call(ctx, peer.Addr, pathConsole, struct{}{}, &struct{}{}) }
		if peer.NodeID == m.cfg.NodeID {
			check = m.team.Check
		}

		wg.Go(func() {
			if err := check(ctx); err != nil {
				problems[i] = control.NodeDisplayName(m.store.Snapshot(), peer.NodeID) + ": " + err.Error()
			}
		})
	}
	wg.Wait()

	slices.Sort(problems)
	return slices.DeleteFunc(problems, func(p string) bool { return p == "" })
}
