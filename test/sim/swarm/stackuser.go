package swarm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/httppipe"
)

// Client runs a command line of the product's client, which reaches its daemon by dial and prints to out.
type Client func(ctx context.Context, dial func() (net.Conn, error), out io.Writer, args []string) error

// rolloutTimeout is ample for any release that can end.
const rolloutTimeout = 4 * time.Minute

// stackUser edits a stack's folder and runs commands. Only its own goroutine draws from rng.
type stackUser struct {
	*stackOracle
	client Client
	rng    *rand.Rand
	git    gitHost

	folder    release  // the latest edit
	password  string   // "" while a restore has left it undetermined
	isStuck   bool     // a release that no node has room for may still be waiting
	revisions sync.Map // the serial for each number that a client has called live

	backedUpPassword string // the password at the last backup

	byHand map[field]handChange
}

// invocation is a client's process.
type invocation struct {
	oracle   *stackOracle
	name     string
	kill     context.CancelFunc
	requests atomic.Int64
	done     chan struct{}
	err      error // valid after done

	mu     sync.Mutex
	output strings.Builder
}

func (in *invocation) Write(p []byte) (int, error) {
	in.oracle.world.tracef("    %s says: %s", in.name, strings.TrimSpace(string(p)))
	in.oracle.readOutput(string(p))

	in.mu.Lock()
	defer in.mu.Unlock()
	return in.output.Write(p)
}

func (in *invocation) wait() error {
	<-in.done
	return in.err
}

// commandLine is what to start a client with.
type commandLine struct {
	args      []string
	host      *host               // nil for any that runs
	diesAt    int64               // the client is killed as it sends this request; 0 for never
	onSuccess func(output string) // called at the moment of its exit
}

// start starts a client. Once that is killed, nothing of it reaches the daemon.
func (u *stackUser) start(c commandLine) *invocation {
	if c.host == nil {
		c.host = drawOne(u.rng, u.world.runningHosts()...)
	}

	u.noteCommand(c.args)
	ctx, kill := context.WithCancel(context.Background())
	in := &invocation{
		oracle: u.stackOracle,
		name:   fmt.Sprintf("client %03d", u.rng.IntN(1000)),
		kill:   kill,
		done:   make(chan struct{}),
	}
	latency := time.Duration(1+u.rng.IntN(20)) * time.Millisecond
	began, isLazy := time.Now(), u.rng.IntN(4) > 0 // most clients poll slowly, which saves much of the CPU time
	onRequest := func() {
		time.Sleep(latency)
		if isLazy && time.Since(began) > 2*time.Second {
			time.Sleep(time.Second / 2)
		}
		if in.requests.Add(1) == c.diesAt {
			kill()
		}
	}

	u.world.tracef("  %s on %s: shoal %s", in.name, c.host.name, strings.Join(c.args, " "))
	go func() {
		defer close(in.done)
		defer kill()

		in.err = u.client(ctx, func() (net.Conn, error) { return c.host.dialAPI(ctx, onRequest) }, in, c.args)
		in.err = errors.Join(in.err, ctx.Err())
		u.world.tracef("  %s ends after %d requests: %v", in.name, in.requests.Load(), in.err)
		if in.err == nil && c.onSuccess != nil {
			c.onSuccess(in.output.String())
		}
	}()
	return in
}

// dialAPI connects to the host's socket. The connection breaks when ctx is done or the daemon dies.
func (h *host) dialAPI(ctx context.Context, onRequest func()) (net.Conn, error) {
	proc := h.daemon()
	if proc == nil || ctx.Err() != nil {
		return nil, errDown
	}

	select {
	case <-proc.ready:
	case <-proc.dead:
		return nil, errDown
	}

	conn := httppipe.Dial(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		onRequest()
		if ctx.Err() != nil || proc.isDead() {
			panic(http.ErrAbortHandler)
		}
		proc.api.ServeHTTP(w, r)
	})})
	go func() {
		defer conn.Close()

		select {
		case <-ctx.Done():
		case <-proc.diskSaved:
		}
	}()
	return conn, nil
}

func (u *stackUser) run(args ...string) error { return u.start(commandLine{args: args}).wait() }

func (u *stackUser) mustRun(args ...string) {
	if err := u.run(args...); err != nil {
		u.world.failf("shoal %s: %v", strings.Join(args, " "), err)
	}
}

// writeFile writes a file of the user's, and returns its path.
func (u *stackUser) writeFile(name string, data []byte) string {
	path := filepath.Join(u.world.opts.Dir, "user", name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600)); err != nil {
		u.world.failf("%v", err)
	}
	return path
}

var liveLine = regexp.MustCompile(`Revision (\d+) is live`)

// writeFolder writes the files of a release, and returns the path of its Compose file.
func (u *stackUser) writeFolder(r release) string {
	text, err := u.app.writeCompose(r)
	if err != nil {
		u.world.failf("%v", err)
	}

	u.writeFile(fmt.Sprint(r.Serial, "/page"), fmt.Append(nil, r.Serial))
	return u.writeFile(fmt.Sprint(r.Serial, "/compose.yaml"), text)
}

// prepareDeploy returns the command that deploys a release, and checks that its success is true.
func (u *stackUser) prepareDeploy(r release) commandLine {
	file := u.writeFolder(r)
	args := []string{"deploy", "-p", stackName, "-f", file}
	if u.app.IsSwarmFile {
		args = []string{"stack", "deploy", "--wait", "--resolve-image=changed", "-c", file, stackName}
	}

	timeout := rolloutTimeout
	if r.IsTooBig {
		timeout = 40 * time.Second
	}

	u.world.tracef("  release %+v, which %s", r, u.traitOf(r.Code))
	began := time.Now()
	check := func(output string) {
		if !u.hasRunSince(r.Serial, began) {
			u.world.failf("the deploy of release %d succeeds, but it has not run; %s does", r.Serial, u.observe())
		}

		if said := liveLine.FindStringSubmatch(output); said != nil {
			if other, _ := u.revisions.LoadOrStore(said[1], r.Serial); other != r.Serial {
				u.world.failf("%q is said of releases %d and %d", said[0], other, r.Serial)
			}
		}
	}
	return commandLine{args: append(args, "--prune", "--timeout", timeout.String()), onSuccess: check}
}

func (u *stackUser) startDeploy(r release) *invocation { return u.start(u.prepareDeploy(r)) }

// awaitCalm waits until the swarm has finished what it was told, and returns what it then serves.
func (u *stackUser) awaitCalm() serving {
	const calmPeriod = 7 * time.Second // longer than a restart's delay

	began, calmSince := time.Now(), time.Now()
	for seen := ""; time.Since(calmSince) < calmPeriod; time.Sleep(time.Second) {
		work, now := findWork(u.world.snapshot()), u.observe().String()
		if u.isStuck && time.Since(began) > 30*time.Second {
			work = ""
		}
		if work != "" || now != seen {
			calmSince, seen = time.Now(), now
		}

		if time.Since(began) > rolloutTimeout {
			u.world.failf("no calm after %v: %s; %s runs", rolloutTimeout, work, now)
			break
		}
	}

	return u.observe()
}

// findWork returns what the swarm is still working on, or "".
func findWork(snap *store.Snapshot) string {
	if s, ok := store.Get[*cluster.Stack](snap, stackName); ok && s.IsRollingOut() {
		return fmt.Sprintf("revision %d is %s", s.Latest().Number, s.Latest().State)
	}

	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State != swarm.NodeStateReady {
			return fmt.Sprintf("node %s is %s", n.Description.Hostname, n.Status.State)
		}
	}

	for s := range store.List[*cluster.Service](snap) {
		status := cmp.Or(s.UpdateStatus, &swarm.UpdateStatus{})
		if status.State == swarm.UpdateStateUpdating || status.State == swarm.UpdateStateRollbackStarted {
			return fmt.Sprintf("service %s: %s", s.Spec.Name, status.Message)
		}
	}

	return ""
}
