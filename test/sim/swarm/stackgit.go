package swarm

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/httppipe"
)

// checkInterval is enough time for the leader to look at a Git branch, and at an image's tag.
const checkInterval = 65 * time.Second

// gitHost is a repository with one branch.
type gitHost struct {
	head atomic.Pointer[gitCommit]

	mu   sync.Mutex
	runs []*invocation // the deploys of its commits
}

type gitCommit struct{ id, composeFile string }

func (g *gitHost) listRuns() []*invocation {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.runs
}

// pushCommit commits the folder. If there was a commit before, it waits until the leader has looked at the branch.
func (u *stackUser) pushCommit(step) error {
	args := u.addHabits([]string{"deploy"}, u.writeFolder(fmt.Sprint("commit-", u.folder.Serial)))
	commit := &gitCommit{fmt.Sprintf("%07d%033d", u.folder.Serial, 0), args[len(args)-1]}
	if u.git.head.Swap(commit) != nil {
		u.memory.now.automatic = byGitPush
		u.noteIntent(&invocation{args: args})
		time.Sleep(checkInterval)
	}
	return nil
}

// runGitChild replaces the leader's child process, which would fetch over a real network and change its root folder.
// It runs `shoal deploy` on the API that the leader gives it.
func (u *stackUser) runGitChild(ctx context.Context, c child.Call) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	dial := func() (net.Conn, error) {
		conn := httppipe.Dial(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(500 * time.Millisecond) // slow polls save CPU time
			c.API.ServeHTTP(w, r)
		})})
		context.AfterFunc(ctx, func() { conn.Close() })
		return conn, nil
	}

	return runMockChild(c, u.git.head.Load(), func(args []string) error {
		in := &invocation{oracle: u.stackOracle, name: "git"}
		u.git.mu.Lock()
		u.git.runs = append(u.git.runs, in)
		u.git.mu.Unlock()

		return u.client(ctx, dial, in, args)
	})
}

// runMockChild makes the reports of a child for a branch with this head. runClient runs a command line.
func runMockChild(c child.Call, head *gitCommit, runClient func(args []string) error) error {
	if head == nil {
		return errors.New("the branch has no commit")
	}
	if c.Job.Deploy == nil || c.Job.Deploy.Commit != head.id {
		c.OnReport(shoalapi.ChildReport{Head: &shoalapi.GitHead{Commit: head.id}})
		return nil
	}

	c.OnReport(shoalapi.ChildReport{Fetched: &cluster.Commit{ID: head.id}})
	if order := c.OnReport(shoalapi.ChildReport{Digest: head.id}); order == nil {
		return nil
	}

	result := shoalapi.ChildReport{Converged: true}
	if err := runClient([]string{"deploy", "--prune", "-p", stackName, "-f", head.composeFile}); err != nil {
		result = shoalapi.ChildReport{Error: err.Error()}
	}
	c.OnReport(result)
	return nil
}
