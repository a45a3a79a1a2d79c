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
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/httppipe"
)

// Client runs a command line of the product's client, which reaches its daemon by dial and prints to out.
type Client func(ctx context.Context, dial func() (net.Conn, error), out io.Writer, args []string) error

const (
	firstPassword = "password-0"

	// commandLimit is ample for any command that can end.
	commandLimit = 5 * time.Minute
	// userPatience is how long the user waits for a swarm that cannot go on, before pressing Ctrl-C.
	userPatience = 40 * time.Second
)

// stackUser edits a stack's folder and runs commands. Only its own goroutine draws from rng.
type stackUser struct {
	*stackOracle
	client       Client
	rng          *rand.Rand
	git          gitHost
	repositories *resticMock
	visitors     *visitors
	exposure     *exposureWatch
	standby      standbyWatch

	folder     release // the latest edit
	password   string  // "" while a restore has left it undetermined
	backupTime time.Time
	words      int // counts the uses of $NEW

	// clients has all commands that the history has run, and nextClient the mishap that awaits the next.
	clients    []*invocation
	nextClient clientMishap
	// faults has the outages that are under way, and strike the outage that waits for a step of a restore.
	faults sync.WaitGroup
	strike atomic.Pointer[plannedStrike]

	memory stackMemory
	// calledLive has the serial for each revision that a client has called live.
	calledLive sync.Map
}

// clientMishap is something that happens to a command.
type clientMishap struct {
	diesAt     int64 // the client is killed as it sends this request
	leaderDies int64 // the leader crashes at this point of writing its log; see host.crashAt
	isPlanned  bool
}

// invocation is a client's process.
type invocation struct {
	oracle  *stackOracle
	name    string
	args    []string
	role    cluster.Grant
	release release // in the folder as it began
	began   time.Time

	requests atomic.Int64
	done     chan struct{}
	// These are valid after done.
	err          error
	took         time.Duration
	isCutOff     bool   // the user or a mishap has ended it
	revisionThen string // the ID of the stack's latest revision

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

// printed returns all that the client has printed so far, including its error.
func (in *invocation) printed() string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.output.String()
}

func (in *invocation) wait() error {
	<-in.done
	return in.err
}

// is reports whether the command is one of the given ones, such as "stack rollback".
func (in *invocation) is(commands ...string) bool {
	words := in.args
	if len(words) > 2 && words[0] == "--node" {
		words = words[2:]
	}
	for len(words) > 3 && words[0] == "compose" && strings.HasPrefix(words[1], "-") { // see addHabits
		words = slices.Delete(slices.Clone(words), 1, 3)
	}

	line := strings.Join(words, " ") + " "
	return slices.ContainsFunc(commands, func(command string) bool { return strings.HasPrefix(line, command+" ") })
}

// has reports whether an argument contains one of the given texts.
func (in *invocation) has(texts ...string) bool {
	line := strings.Join(in.args, " ")
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(line, text) })
}

// isDeploy reports whether the command releases the folder to production.
func (in *invocation) isDeploy() bool {
	return in.is("deploy", "stack deploy", "compose up") && !in.has("--preview", "--rehearse", "--dry-run")
}

// restoresStack reports whether the command takes the code and the data back.
func (in *invocation) restoresStack() bool {
	return in.is("stack restore") || (in.is("stack rollback") && in.has("--with-data"))
}

// start starts a client. Once that is killed, nothing of it reaches the daemon.
func (u *stackUser) start(role cluster.Grant, args ...string) *invocation {
	in := &invocation{
		oracle:  u.stackOracle,
		name:    fmt.Sprint("client ", len(u.clients)+1),
		args:    args,
		role:    role,
		release: u.folder,
		began:   time.Now(),
		done:    make(chan struct{}),
	}

	mishap, h, limit := u.nextClient, u.chooseClientHost(), commandLimit
	u.nextClient = clientMishap{}
	if mishap.leaderDies > 0 {
		h = u.crashLeaderAtWrite(mishap.leaderDies)
	}
	if u.isBlocked() {
		limit = userPatience
	}

	ctx, kill := context.WithTimeout(context.Background(), limit)
	latency := time.Duration(1+u.rng.IntN(20)) * time.Millisecond
	onRequest := func() {
		time.Sleep(latency)
		if time.Since(in.began) > time.Second { // slow polls save much of the CPU time
			time.Sleep(time.Second / 2)
		}
		if in.requests.Add(1) == mishap.diesAt {
			kill()
		}
	}

	u.world.tracef("  %s on %s, as %s: shoal %s", in.name, h.name, role, strings.Join(args, " "))
	go func() {
		defer close(in.done)
		defer kill()

		in.err = u.client(ctx, func() (net.Conn, error) { return h.dialAPI(ctx, role, onRequest) }, in,
			u.addContext(args))
		if in.err != nil {
			fmt.Fprintln(in, in.err)
		}

		in.err, in.revisionThen = errors.Join(in.err, ctx.Err()), u.findLatestRevision().ID
		in.isCutOff, in.took = ctx.Err() != nil || mishap.isPlanned, time.Since(in.began)
		u.world.tracef("  %s ends after %d requests; success: %v", in.name, in.requests.Load(), in.err == nil)
		u.checkExit(in)
	}()
	return in
}

// chooseClientHost returns a running manager, and if possible not the one with the data, which events go for.
func (u *stackUser) chooseClientHost() *host {
	managers := u.world.hosts[:1]
	if u.app.has(threeManagers) {
		nodes := slices.Collect(store.List[*cluster.Node](u.world.snapshot()))
		managers = slices.DeleteFunc(u.world.runningHosts(), func(h *host) bool {
			isRetired := !slices.ContainsFunc(nodes, func(n *cluster.Node) bool { return n.Description.Hostname == h.name })
			return isRetired || h == u.findDataHost()
		})
	}
	if len(managers) == 0 {
		return u.world.hosts[0]
	}
	return drawOne(u.rng, managers...)
}

func drawOne[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// dialAPI connects to the host's socket with a role. The connection breaks when ctx is done or the daemon dies.
func (h *host) dialAPI(ctx context.Context, role cluster.Grant, onRequest func()) (net.Conn, error) {
	proc := h.daemon()
	if proc == nil || ctx.Err() != nil {
		return nil, errDown
	}

	select {
	case <-proc.ready:
	case <-proc.dead:
		return nil, errDown
	}

	name, _, _ := strings.Cut(string(role), ":")
	who := roles.Person{Name: name, Via: "socket", Grants: []cluster.Grant{role}}
	conn := httppipe.Dial(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		onRequest()
		if ctx.Err() != nil || proc.isDead() {
			panic(http.ErrAbortHandler)
		}
		proc.api.ServeHTTP(w, r.WithContext(roles.WithPerson(r.Context(), who)))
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

// run runs a command of the admin that is no step of the history, and returns its output.
func (u *stackUser) run(args ...string) (string, error) {
	mishap := u.nextClient
	u.nextClient = clientMishap{}
	defer func() { u.nextClient = mishap }()

	in := u.start(asAdmin, args...)
	err := in.wait()
	return in.printed(), err
}

func (u *stackUser) mustRun(args ...string) string {
	output, err := u.run(args...)
	if err != nil {
		u.reportf(ruleExpectation, "shoal %s: %v", strings.Join(args, " "), err)
	}
	return output
}

// addHabits returns a command line as this user types it, who knows which file is production's.
func (u *stackUser) addHabits(args []string, folder string) []string {
	file := "compose.yaml"
	if u.app.has(productionFile) {
		file = productionFileName
	}

	var fileOption []string
	if folder != "" || u.app.has(productionFile) {
		fileOption = []string{"-f", filepath.Join(folder, file)}
	}
	if u.app.has(projectFlag) {
		fileOption = append([]string{"-p", stackName}, fileOption...)
	}

	switch {
	case args[0] == "deploy" && u.app.has(swarmFile):
		options := []string{"--wait", "--prune", "--resolve-image=changed", "-c", filepath.Join(folder, file)}
		return slices.Concat([]string{"stack", "deploy"}, options, args[1:], []string{stackName})
	case args[0] == "deploy":
		return slices.Concat(args, []string{"--prune"}, fileOption)
	case args[0] == "env" && u.app.hasAny(swarmFile, projectFlag): // the file does not name the stack
		return slices.Concat(args, []string{"-p", stackName})
	case args[0] == "compose" && u.app.has(swarmFile):
		return slices.Concat(args[:1], []string{"-p", stackName}, args[1:])
	case args[0] == "compose":
		return slices.Concat(args[:1], fileOption, args[1:])
	}
	return args
}

// writeFile writes a file of the user's, and returns its path.
func (u *stackUser) writeFile(name string, data []byte) string {
	path := filepath.Join(u.world.opts.Dir, "user", name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o644)); err != nil {
		u.reportf(ruleExpectation, "%v", err)
	}
	return path
}

// writeFolder writes the latest edit into a folder of the user's, and returns its path. "" is the folder in which the
// user runs commands.
func (u *stackUser) writeFolder(name string) string {
	files, err := u.app.listFiles(u.folder, u.hostFolder())
	if err != nil {
		u.reportf(ruleExpectation, "%v", err)
	}

	name = filepath.Join(cmp.Or(name, "work"), stackName)
	for path, data := range files {
		u.writeFile(filepath.Join(name, path), data)
	}
	return filepath.Join(u.world.opts.Dir, "user", name)
}

func (u *stackUser) hostFolder() string { return filepath.Join(u.world.opts.Dir, "srv") }
