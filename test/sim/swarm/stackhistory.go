package swarm

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/volume/restic"
)

// stackHistory is an application, and what happens to it. Its text has a line "app FEATURE..." and one step on each
// other line; cmd/shoal/testdata/histories/README.md lists the steps.
type stackHistory struct {
	features []string
	steps    []string
}

// parseHistory reads the text of a history, and drops its comments and empty lines.
func parseHistory(text string) (h stackHistory) {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(" "+line, " #")
		switch words := strings.Fields(line); {
		case len(words) == 0:
		case words[0] == "app":
			h.features = append(h.features, words[1:]...)
		default:
			h.steps = append(h.steps, strings.TrimSpace(line))
		}
	}
	return h
}

func (h stackHistory) String() string {
	features := slices.Compact(slices.Sorted(slices.Values(h.features)))
	app := strings.Join(append([]string{"app"}, features...), " ")
	return strings.Join(append([]string{app}, h.steps...), "\n") + "\n"
}

// playedHistory is the result of one run of a history.
type playedHistory struct {
	findings []finding
	trace    []string
}

var errCannotMount = errors.New("a separate disk needs root")

// play runs a history in a new swarm. An error means that it cannot be run.
func (h stackHistory) play(t *testing.T, client Client) (_ playedHistory, err error) {
	app, err := parseApplication(h.features)
	if err != nil {
		return playedHistory{}, err
	}
	if app.hasAny(ownDisk, smallDisk) && !canMount() {
		return playedHistory{}, errCannotMount
	}

	steps, err := parseSteps(h.steps)
	if err != nil {
		return playedHistory{}, err
	}

	makeDir := makeDiskDir
	if app.has(dataOnHost) { // Shoal does not take a folder below /dev for data
		makeDir = func(t *testing.T) (string, func()) { return makeDiskDirIn(t, "") }
	}

	dir, remove := makeDir(t)
	defer remove()
	defer func() { err = errors.Join(err, unmountBelow(dir)) }()

	u := &stackUser{stackOracle: newStackOracle(app), client: client, rng: rand.New(rand.NewPCG(1, 1))}
	u.repositories, u.memory = new(resticMock), newStackMemory()
	defer restic.UseMock(u.repositories.run)()

	inBubble(t, func(t *testing.T) {
		defer time.Sleep(time.Hour) // for what killed clients have left to expire

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		u.startHosts(ctx, dir)
		defer u.world.close()

		t.Chdir(u.setUp(ctx))
		u.takeSteps(steps)
	})
	return playedHistory{u.listFindings(), u.world.trace}, nil
}

func (u *stackUser) startHosts(ctx context.Context, dir string) {
	hosts := 1
	if u.app.hasAny(threeNodes, threeManagers) {
		hosts = 3
	}

	u.world = newWorld(1, hosts, runOptions{
		Dir:            dir,
		Volumes:        true,
		StartsFirst:    true, // a routed service does by default
		RunChild:       u.runGitChild,
		AcceptRequests: u.acceptRequests,
		MountDisks:     u.app.mountDisks,
		Equip:          func(h *host, m *node.Machine) { u.equipMachine(ctx, h, m) },
	})

	u.world.mu.Lock()
	defer u.world.mu.Unlock()

	u.world.onCommit = func(snap *store.Snapshot) {
		u.visitors.noteNap(snap)
		u.standby.note(snap)
		u.strikeIfDue(snap)
		u.checkAutoscalingLocked(snap)
	}
}

// setUp makes the swarm and what the application needs of it, and returns the user's folder.
func (u *stackUser) setUp(ctx context.Context) string {
	u.visitors, u.exposure = newVisitors(u.world), newExposureWatch(u.world)

	managers := 1
	if u.app.has(threeManagers) {
		managers = 3
	}
	if err := errors.Join(u.world.createSwarm(managers), os.Mkdir(u.hostFolder(), 0o755)); err != nil {
		u.reportf(ruleExpectation, "%v", err)
	}
	time.Sleep(time.Second) // until the agents have connected, and have said what they support

	u.password = firstPassword
	u.mustRun("edge", "enable", "--email=ops@example.test", "--trusted-proxy="+proxyAddress.String())
	u.mustRun("secret", "create", "--label=com.docker.stack.namespace="+stackName, "password",
		u.writeFile("password", []byte(u.password)))
	if u.app.has(threeNodes) && managers == 1 {
		u.mustRun("node", "update", "--availability=pause", u.world.hosts[0].name)
	}
	if u.app.has(backups) {
		u.mustRun("backup", "create", "far", filepath.Join(u.world.opts.Dir, "backups"))
	}
	if u.app.has(ownDisk) {
		u.mustRun("volume", "create", "--label=com.docker.stack.namespace="+stackName, stackName+"_data")
		if err := u.world.hosts[0].mountOwnDisk(); err != nil {
			u.reportf(ruleExpectation, "mounting the disk: %v", err)
		}
	}
	if u.app.has(signIn) {
		u.visitors.token, u.exposure.closed[siteHost] = u.createToken(asOperator), bySignIn
	}

	u.folder = release{Workers: u.app.countWorkers(), Port: defaultPort, Database: "db"}
	u.folder.Volume, u.folder.DatabaseVersion = "data", u.addVersion(works)
	u.setCode(u.addVersion(works))
	u.taggedCode.Store(int64(u.folder.Code))
	u.folder = u.addRelease(u.folder)

	go u.visitors.run(ctx)
	go u.exposure.run(ctx)
	return u.writeFolder("")
}

// takeSteps takes steps until a rule is broken.
func (u *stackUser) takeSteps(steps []step) {
	defer u.awaitClients()

	for i, s := range steps {
		if u.isVoid() {
			return
		}

		u.world.tracef("step %d: %s", i+1, s.text)
		u.beginStep(i)
		u.takeStep(s)
	}

	if !u.isVoid() {
		u.checkHistory()
	}
}

// proxyAddress is where requests come from. It ends TLS for the sign-in, since the simulation has no certificates.
var proxyAddress = netip.MustParseAddr("192.0.2.1")

// shrink returns a history from which no single step or feature can be taken without losing the failure.
func (h stackHistory) shrink(stillFails func(stackHistory) bool) stackHistory {
	for hasShrunk := true; hasShrunk; {
		hasShrunk = false
		try := func(smaller stackHistory) {
			if stillFails(smaller) {
				h, hasShrunk = smaller, true
			}
		}

		for i := len(h.steps) - 1; i >= 0; i-- {
			try(stackHistory{h.features, slices.Delete(slices.Clone(h.steps), i, i+1)})
		}
		for i := len(h.features) - 1; i >= 0; i-- {
			try(stackHistory{slices.Delete(slices.Clone(h.features), i, i+1), h.steps})
		}
	}
	return h
}

// describe returns a finding with all that led to it: the application, the steps so far, and the message.
func (h stackHistory) describe(f finding) string {
	upToIt := stackHistory{h.features, h.steps[:min(f.step+1, len(h.steps))]}
	return fmt.Sprintf("%s=> %s: %s", upToIt, f.rule, f.message)
}
