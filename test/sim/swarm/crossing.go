package swarm

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/volume/restic"
)

// This file crosses the states in which a site can be with all that can happen to its stack. crossingevents.go has the
// rows, and each of the other files crossing*.go a column.

const (
	siteHost        = "shop.test"
	webService      = stackName + "_web"
	databaseService = stackName + "_db"
	dataVolume      = stackName + "_data"

	// pageTime is how long web takes for a request, and databasePatience how long its connection waits for db.
	pageTime         = 100 * time.Millisecond
	databasePatience = 30 * time.Second
)

// siteState is a column of the table.
type siteState struct {
	name string
	// editFile, if set, changes each version of the Compose file.
	editFile func(file mapping)
	// cross brings the live site into the state, lets the event happen, and checks the result.
	cross func(*site, siteEvent)
	// checkRoles checks what each role may do about the state.
	checkRoles func(*site)
}

func listSiteStates() []siteState {
	return []siteState{asleep(), fallingAsleep(), inMaintenance(), behindSignIn()}
}

// CheckSiteStates crosses each state of a site with each event. With [EveryPair] it runs every cell, and otherwise each
// event with one of the states.
func CheckSiteStates(t *testing.T, client Client, size TableSize) {
	states := listSiteStates()
	for i, event := range listSiteEvents() {
		for k, state := range states {
			isChosen := k == i%len(states) && (size != FewPairs || i < len(states))
			if size == EveryPair || isChosen {
				t.Run(state.name+"/"+event.name, func(t *testing.T) {
					runSite(t, client, state, event, func(s *site) { state.cross(s, event) })
				})
			}
		}
	}

	for _, state := range states {
		if state.checkRoles != nil && size != FewPairs {
			t.Run(state.name+"/roles", func(t *testing.T) { runSite(t, client, state, siteEvent{}, state.checkRoles) })
		}
	}
}

// site is a stack behind the real edges of three managers. Its service "web" answers with its version, and with the
// rows of the service "db".
type site struct {
	*team
	editFile []func(mapping)

	// isBusy makes each container use a whole CPU.
	isBusy atomic.Bool
	// refusesStarts makes the start of each container fail.
	refusesStarts atomic.Bool
	// crashes makes the next version of web exit after its start.
	crashes bool
	// want is what a visitor must get.
	want page
	// backedUp is the page at the time of the first backup, which backupOption selects.
	backedUp     page
	backupOption string

	containersMu sync.Mutex
	started      []string // the services of all containers that have started, in order
}

// page is what web answers.
type page struct {
	Edit  string // of the Compose file
	Round string // the value of a variable
	Rows  string
}

// runSite deploys two revisions of the site, with a row and a backup between them, and then calls the function.
func runSite(t *testing.T, client Client, state siteState, event siteEvent, then func(*site)) {
	dir, remove := makeDiskDir(t)
	defer remove()
	defer restic.UseMock(new(resticMock).run)()

	s := &site{team: &team{client: client}, editFile: []func(mapping){state.editFile, event.editFile}}
	inBubble(t, func(t *testing.T) {
		defer time.Sleep(time.Hour) // for what clients have left to expire

		s.world = newWorld(1, 3, runOptions{
			Dir:         dir,
			Volumes:     true,
			StartsFirst: true,
			RunChild:    s.runGitChild,
			ServeTask:   s.serveWeb,
			WrapEngine:  func(e machineEngine) node.Engine { return siteEngine{quotingEngine{e, s.team}, s} },
			Log:         slog.New(slog.NewTextHandler(s.team, nil)),
		})
		defer s.world.close()

		if err := s.world.createSwarm(3); err != nil {
			t.Fatal(err)
		}
		if s.setUp(); !s.world.hasFailed() {
			then(s)
		}
	})

	if s.world.hasFailed() {
		t.Errorf("%s\n%s", s.world.violations[0], strings.Join(s.world.trace, "\n"))
	}
}

func (s *site) setUp() {
	s.admin("edge", "enable", "--email=ops@example.test") // the route is plain HTTP, so no certificate is ordered
	s.admin("backup", "create", "far", filepath.Join(s.world.opts.Dir, "backups"))
	s.admin("secret", "create", "--label="+cluster.LabelStack+"="+stackName, "shop_key", s.writeFile("key", secretValue))

	s.want.Round = "1"
	if s.check(s.deploy()); s.world.hasFailed() {
		return
	}

	s.addRow("first")
	s.admin("volume", "backup", dataVolume)
	s.backedUp, s.backupOption = s.want, "--at="+time.Now().Format(time.RFC3339)
	time.Sleep(6 * time.Second) // until the cluster state is saved too

	s.check(s.deploy())
	s.addRow("second")
}

// deploy deploys the next version of the Compose file, which visitors must get if that succeeds.
func (s *site) deploy() error {
	err := s.try(asAdmin, "deploy", "-p", stackName, "-f", s.writeCompose())
	if err == nil {
		s.want.Edit = fmt.Sprint(s.edits)
	}
	return err
}

// writeCompose writes the next version of the Compose file, and returns its path.
func (s *site) writeCompose() string {
	s.edits++

	file := mapping{}
	setKey(file, "services/web/image", fmt.Sprint("web:", s.edits))
	setKey(file, "services/web/labels", mapping{"edit": fmt.Sprint(s.edits), "round": "${ROUND:-1}"})
	setKey(file, "services/web/secrets", []string{"key"})
	setKey(file, "services/web/depends_on", []string{"db"})
	setKey(file, "services/web/deploy/update_config", mapping{"order": "start-first", "monitor": "2s"})
	setKey(file, "services/web/deploy/labels/shoal.http", "http://"+siteHost+"=80")
	setKey(file, "services/db/image", "db:1")
	setKey(file, "services/db/volumes", []string{"data:/data"})
	setKey(file, "secrets/key", mapping{"external": true, "name": "shop_key"})
	setKey(file, "volumes/data/labels", mapping{"shoal.checkpoint": "24h", "shoal.backup": "far"})
	if s.crashes {
		setKey(file, "services/web/command", []string{"sleep 1s; exit 1"})
	}

	for _, edit := range s.editFile {
		if edit != nil {
			edit(file)
		}
	}

	text, err := json.Marshal(file)
	s.check(err)
	return s.writeFile(fmt.Sprint(s.edits, "/compose.yaml"), string(text))
}

// findRunning returns the host of a running container of the service, or nil.
func (s *site) findRunning(service string) *host {
	for _, h := range s.world.hosts {
		for _, c := range h.runningTasks() {
			if c.Labels["com.docker.swarm.service.name"] == service {
				return h
			}
		}
	}
	return nil
}

// dataHost returns the primary node of the volume.
func (s *site) dataHost() *host {
	for v := range store.List[*cluster.Volume](s.world.snapshot()) {
		if h := s.world.hostOf(v.Home); h != nil {
			return h
		}
	}

	s.world.failf("the volume has no primary node")
	return s.world.hosts[0]
}

// addRow writes as the running database does.
func (s *site) addRow(row string) {
	h := s.findRunning(databaseService)
	if h == nil {
		s.world.failf("the database does not run")
		return
	}

	s.want.Rows += row + ";"
	s.check(os.WriteFile(filepath.Join(h.dataDir(dataVolume), "rows"), []byte(s.want.Rows), 0o600))
}

// serveWeb is the program of web. It fails a request if its container is stopped meanwhile, or the database is away.
func (s *site) serveWeb(h *host, c container.Summary, w http.ResponseWriter, _ *http.Request) {
	db := s.findRunning(databaseService)
	for deadline := time.Now().Add(databasePatience); db == nil && time.Now().Before(deadline) && s.hasDatabaseGap(); {
		time.Sleep(pageTime)
		db = s.findRunning(databaseService)
	}

	time.Sleep(pageTime)
	if _, stillRuns := h.runningTasks()[c.Labels["com.docker.swarm.task.id"]]; !stillRuns {
		panic(http.ErrAbortHandler)
	}
	if db == nil {
		http.Error(w, "the database refuses the connection", http.StatusInternalServerError)
		return
	}

	rows, _ := os.ReadFile(filepath.Join(db.dataDir(dataVolume), "rows")) // without the file there are none
	_ = json.NewEncoder(w).Encode(page{c.Labels["edit"], c.Labels["round"], string(rows)})
}

// hasDatabaseGap reports whether the kernel would keep a connection to the database waiting.
func (s *site) hasDatabaseGap() bool {
	db, exists := s.world.snapshot().ServiceByName(databaseService)
	return exists && db.Gap.IsOpen()
}

// send passes a request to the edge of the nth host, or of the next that has one.
func (s *site) send(n int, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	for i := range s.world.hosts {
		if edge := s.world.hosts[(n+i)%len(s.world.hosts)].currentEdge(); edge != nil {
			edge.ServeHTTP(w, r)
			return w
		}
	}

	http.Error(w, "no host runs the edge", http.StatusTeapot)
	return w
}

func newVisit() *http.Request {
	return httptest.NewRequest(http.MethodGet, "http://"+siteHost+"/", nil)
}

// wantPage sends a request, and fails unless it gets the current page.
func (s *site) wantPage(when string, r *http.Request) {
	w := s.send(0, r)

	var got page
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || w.Code != http.StatusOK || got != s.want {
		s.world.failf("%s: got %d %s, want %+v", when, w.Code, strings.TrimSpace(w.Body.String()), s.want)
	}
}

// waitUntil fails unless the condition holds within the time.
func (s *site) waitUntil(timeout time.Duration, what string, holds func() bool) {
	for deadline := time.Now().Add(timeout); !holds() && !s.world.hasFailed(); time.Sleep(500 * time.Millisecond) {
		if time.Now().After(deadline) {
			_ = s.try(asAdmin, "status", stackName) // for its output
			s.world.failf("waited %s until %s; the last output was\n%s", timeout, what, lastLines(s.printed(), 20))
		}
	}
}

func lastLines(text string, count int) string {
	lines := strings.Split(text, "\n")
	return strings.Join(lines[max(0, len(lines)-count):], "\n")
}

// outputOf runs a command that must succeed, and returns what it and the daemons print meanwhile.
func (s *site) outputOf(role cluster.Grant, args ...string) string {
	before := len(s.printed())
	s.check(s.try(role, args...))
	return s.printed()[before:]
}

// wantNoAlertOnServices fails if an alert on one of the services has ever fired.
func (s *site) wantNoAlertOnServices() {
	for a := range store.List[*cluster.Alert](s.world.snapshot()) {
		if !a.FiredAt.IsZero() && (strings.Contains(a.What, webService) || strings.Contains(a.What, databaseService)) {
			s.world.failf("an alert has fired: %s: %s", a.What, a.Why)
		}
	}
}

// takeStarts returns the services whose containers have started since the last call.
func (s *site) takeStarts() []string {
	s.containersMu.Lock()
	defer s.containersMu.Unlock()

	started := s.started
	s.started = nil
	return started
}

// siteEngine notes what starts, and lets containers be idle.
type siteEngine struct {
	node.Engine
	site *site
}

func (e siteEngine) Start(ctx context.Context, name string) error {
	if e.site.refusesStarts.Load() {
		return errors.New("the program is missing")
	}
	if err := e.Engine.Start(ctx, name); err != nil {
		return err
	}

	if c, err := e.Inspect(ctx, name); err == nil {
		service := c.Config.Labels["com.docker.swarm.service.name"]
		e.site.world.tracef("  a container of %s starts", cmp.Or(service, "no service"))

		e.site.containersMu.Lock()
		defer e.site.containersMu.Unlock()
		e.site.started = append(e.site.started, service)
	}
	return nil
}

func (e siteEngine) Measure(ctx context.Context, name string) (usage.Counters, error) {
	counters, err := e.Engine.Measure(ctx, name)
	if !e.site.isBusy.Load() {
		counters[usage.CPUSeconds] = 0
	}
	return counters, err
}
