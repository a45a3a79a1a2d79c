package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/compat/transcript"
	serverdryrun "shoal.dev/shoal/internal/api/dryrun"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/edge/owncert/certtest"
	"shoal.dev/shoal/internal/link/pki"
)

// The commands that need no --dry-run. A name that ends in * stands for all commands of a group.
const (
	readOnlyCommands = `version, info, events, inspect, ps, stats, top, doctor, search, completion *, manuals, docs,
		system df, system events, system info, compose validate, network check, network inspect, network ls,
		volume inspect, volume ls, console activity, console user ls, alert ls, alert receiver ls, alert rule ls,
		alert silence ls, backup ls, backup password, backup status,
		env get, env ls, compose schema, dns ls, dns zones, edge ls, node inspect, node ls, node ps,
		config inspect, config ls, config versions, secret inspect, secret ls, secret versions, swarm health,
		service autoscale, service explain, service inspect, service logs, service ls, service ps, service schedule,
		stack following, policy ls, policy inspect, ports, status, compose ps, compose logs, compose config,
		stack config, stack diff, stack history, stack logs, stack ls, stack plan, stack ps, stack services,
		cloud ls, cloud key ls, registry ls, edge cert ls, token ls, console ca, compose pull,
		compose top, compose port, compose images, compose version, files status`
	// These change one host, or the client's own files.
	oneHostCommands = `builder *, checkpoint *, container *, context *, image *, manifest *, plugin *,
		compose exec, compose run, compose build, compose cp,
		attach, build, commit, cp, create, diff, exec, export, history, images, import, kill, load, login, logout,
		pause, port, pull, push, rename, restart, rm, rmi, run, save, start, stop, tag, unpause, update, wait,
		network connect, network disconnect, volume create, volume prune, volume rm, system dial-stdio, setup,
		uninstall, swarm unlock, stack follow-child, debug, port-forward`
	// These copy files between the client and one node's volume, as `cp` does. `files status` lists them beforehand.
	copyingCommands = `files pull, files push`
	// These only list what they would do, until they get the fingerprint of that list.
	listingCommands = `env accept`
	// These need machines, so the lab tries their dry runs.
	machineCommands = `up, upgrade, takeover, cloud *, node reboot, backup prune, stack restore`
	// These need running tasks behind the edge, so testdata/histories/roles-and-sleep.txt tries their dry runs.
	sleepCommands = `stack sleep, stack wake`
)

func listHas(list, path string) bool {
	for name := range strings.SplitSeq(list, ",") {
		prefix, isGroup := strings.CutSuffix(strings.TrimSpace(name), "*")
		if path == prefix || isGroup && strings.HasPrefix(path+" ", prefix) {
			return true
		}
	}
	return false
}

// listLeaves returns the commands that have no subcommands, by their paths without "shoal".
func listLeaves(c *cobra.Command, leaves map[string]*cobra.Command) map[string]*cobra.Command {
	if !c.HasSubCommands() {
		leaves[strings.TrimPrefix(c.CommandPath(), "shoal ")] = c
	}
	for _, child := range c.Commands() {
		listLeaves(child, leaves)
	}
	return leaves
}

func TestEveryCommandThatChangesTheSwarmTakesDryRun(t *testing.T) {
	prepareEnvironment()
	dc, err := command.NewDockerCli(command.WithCombinedStreams(&bytes.Buffer{}))
	if err != nil {
		t.Fatal(err)
	}

	const scriptPath = "testdata/rule/every.txt"
	script, err := os.ReadFile(scriptPath)
	if err != nil {
		t.Fatal(err)
	}

	root, _, _ := newRoot(dc)
	for path, cmd := range listLeaves(root, map[string]*cobra.Command{}) {
		hasFlag := cmd.Flags().Lookup("dry-run") != nil
		isTried := regexp.MustCompile(`(?m)^dry ` + path + `( |$)`).Match(script)
		switch {
		case !hasFlag && !listHas(readOnlyCommands+","+oneHostCommands+","+copyingCommands+","+listingCommands, path):
			t.Errorf("%q has no --dry-run: add it to changingCommands in package dryrun, or to a list of this test", path)
		case hasFlag && !isTried && !listHas(machineCommands+","+sleepCommands, path):
			t.Errorf("%q has --dry-run, but no line in %s", path, scriptPath)
		}
	}
}

// TestDryRunsChangeNothing runs the scripts in testdata/rule against records that no planner changes. Their command
// `dry ARG...` runs shoal with --dry-run and an empty standard input, so that a question would fail it.
func TestDryRunsChangeNothing(t *testing.T) {
	cmds := transcript.Commands()
	cmds["dry"] = cmdDry
	cmds["protect"] = cmdProtect
	cmds["has-run"] = cmdHasRun
	cmds["unfinish-upgrade"] = cmdUnfinishUpgrade
	cert, key := certtest.New(t, 30, "www.example.org")
	testscript.Run(t, testscript.Params{Dir: "testdata/rule", Cmds: cmds, Setup: func(e *testscript.Env) error {
		s, err := newWatchedSwarm()
		if err != nil {
			return err
		}

		var backup bytes.Buffer
		if err := s.store.Snapshot().Backup(&backup); err != nil {
			return err
		}
		if err := os.WriteFile(e.WorkDir+"/swarm.backup", backup.Bytes(), 0o600); err != nil {
			return err
		}
		if err := os.WriteFile(e.WorkDir+"/tls.pem", []byte(cert+key), 0o600); err != nil {
			return err
		}

		sock, err := serveSocket(e, s.api)
		if err != nil {
			return err
		}

		other, _, err := serveToySwarm(e)
		e.Values["swarm"] = s
		e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir,
			"DOCKER_HOST=unix://"+sock, "OTHER=unix://"+other)
		return err
	}})
}

// secretText matches the script's secrets, also in base64, and what the daemon or the client makes up: tokens, keys,
// passwords, invitations and their hashes.
var secretText = regexp.MustCompile(`hush|aHVzaA|SWMTKN|SWMKEY|PRIVATE KEY|[A-Z2-7]{26}|[0-9a-f]{64}`)

func cmdDry(ts *testscript.TestScript, refused bool, args []string) {
	s := ts.Value("swarm").(*watchedSwarm)
	index := s.store.Index()
	s.takeWrites()

	words := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") })
	if words < 0 {
		words = len(args)
	}

	err := ts.Exec("shoal", slices.Insert(slices.Clone(args), words, "--dry-run")...)
	out, all := ts.ReadFile("stdout"), ts.ReadFile("stdout")+ts.ReadFile("stderr")
	isLong := func(line string) bool { return len([]rune(line)) > 80 }
	switch writes := s.takeWrites(); {
	case len(writes) > 0 || s.store.Index() != index:
		ts.Fatalf("the swarm went from index %d to %d, and got %q", index, s.store.Index(), writes)
	case (err != nil) != refused:
		ts.Fatalf("got error %v, want one: %t", err, refused)
	case secretText.MatchString(all):
		ts.Fatalf("printed the secret %q", secretText.FindString(all))
	case !refused && !regexp.MustCompile(`(?m)^[-+~>] `).MatchString(out):
		ts.Fatalf("the plan is empty")
	case slices.ContainsFunc(strings.Split(out, "\n"), isLong):
		ts.Fatalf("the plan is wider than 80 columns")
	}
}

// watchedSwarm is a manager that lists the writes that reach its real API, and so its records or the outside.
type watchedSwarm struct {
	store  *store.Store
	api    http.Handler
	stacks *stack.Controller

	mu     sync.Mutex
	writes []string
}

func (s *watchedSwarm) takeWrites() (writes []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	writes, s.writes = s.writes, nil
	return writes
}

// edgeWithoutNodes implements [httpapi.Edge] from the records alone.
type edgeWithoutNodes struct{ *control.Control }

func (e edgeWithoutNodes) CheckEdge(ctx context.Context) (*cluster.EdgeStatus, error) {
	return e.Edge(ctx)
}

func newWatchedSwarm() (*watchedSwarm, error) {
	s := &watchedSwarm{store: store.New()}
	store.NewLocal(s.store)
	if _, err := s.store.Update(context.Background(), seedRecords); err != nil {
		return nil, err
	}

	ctl := control.New(noRegistry{})
	ctl.Activate(&control.Manager{
		NodeID:      "node1id",
		Store:       s.store,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "node1id" },
		CheckDemote: func(string) error { return nil },
		DNS:         quietOutside{},
		Migrations:  controltest.Migrations{Records: s.store},
	})

	s.stacks = stack.New(ctl)
	runs := serverdryrun.New(serverdryrun.Config{
		Control: ctl,
		Host:    func() []network.Inspect { return nil },
		Node:    quietOutside{},
		ProbePlace: func(_ context.Context, _ string, _ cluster.BackupAccess, isNew bool) (cluster.BackupPlaceResult, error) {
			return cluster.BackupPlaceResult{Created: isNew}, nil
		},
	})
	eng := apitest.NewEngine()
	api := httpapi.New(httpapi.Config{
		Containers:  eng,
		Images:      eng,
		Volumes:     eng,
		Host:        apitest.Host{},
		Swarm:       apitest.NewSwarm(apitest.Manager),
		Control:     ctl,
		Networks:    &swarmNetworks{control: ctl},
		Alerts:      alertSettings{ctl},
		Homes:       ctl,
		Upgrades:    ctl,
		DNS:         ctl,
		Edge:        edgeWithoutNodes{ctl},
		Stacks:      s.stacks,
		SwarmImages: ctl,
		Follows:     s.stacks,
		Logins:      ctl,
		Policies:    ctl,
		Team:        uncheckedTeam{ctl},
		Backups:     oneBackup{control: ctl},
		Scheduler:   noExplanation{},
		DryRuns:     runs,
	})

	s.api = runs.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		if !reads && !strings.HasPrefix(r.URL.Path, shoalapi.PathDryRuns) {
			s.mu.Lock()
			s.writes = append(s.writes, r.Method+" "+r.URL.Path)
			s.mu.Unlock()
		}

		r.Header.Del(shoalapi.HeaderNode)
		api.ServeHTTP(w, r)
	}))
	return s, nil
}

// uncheckedTeam stands for managers that all serve the console.
type uncheckedTeam struct{ *control.Control }

func (t uncheckedTeam) CheckTeam(ctx context.Context) (*cluster.Team, error) { return t.Team(ctx) }

// seedRecords writes a swarm with what the scripts cannot make by commands.
func seedRecords(tx *store.Tx) error {
	ca, err := pki.NewAuthority(time.Now())
	if err != nil {
		return err
	}

	sw := &cluster.Swarm{Level: cluster.Level}
	sw.ID, sw.Spec.Name = "swarmid", "default"
	sw.JoinTokens = swarm.JoinTokens{Worker: "SWMTKN-w", Manager: "SWMTKN-m"}
	mesh := &cluster.Network{}
	mesh.ID, mesh.Spec.Name, mesh.Spec.Ingress = "ingressid", "ingress", true
	records := []cluster.Object{
		sw, mesh,
		&cluster.Authority{ID: cluster.SingletonID, Cert: ca.Cert, PrivateKey: ca.PrivateKey},
		&cluster.Edge{ID: cluster.SingletonID, Enabled: true, Token: "hush", Spec: cluster.EdgeSpec{CA: "https://ca.test"}},
		&cluster.Console{ID: cluster.SingletonID, Enabled: true, Spec: cluster.ConsoleSpec{Host: "c.test", Port: 8443}},
		&cluster.Account{ID: "ann", Grants: []cluster.Grant{"admin"}, PasswordHash: "hush"},
		&cluster.Session{ID: "hush", Name: "ann", Accounts: []string{"ann"}, EndsAt: time.Now().Add(time.Hour)},
		&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "vault", Address: "/vault"}, Password: "hush"},
		&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "spare", Address: "/spare"}, Password: "hush"},
		&cluster.Silence{ID: "silenceid", Spec: cluster.SilenceSpec{Stack: "shop"}, Until: time.Now().Add(time.Hour)},
	}

	for i, name := range []string{"node1", "node2", "node3", "node4", "gone"} {
		n := &cluster.Node{Level: cluster.Level}
		n.ID, n.Description.Hostname = name+"id", name
		n.Spec = swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive}
		n.Status.State = swarm.NodeStateReady
		if i < 2 {
			n.Spec.Role, n.ManagerStatus = swarm.NodeRoleManager, &swarm.ManagerStatus{}
		}
		if name == "gone" {
			n.Status.State = swarm.NodeStateDown
		}
		records = append(records, n)
	}

	backedUp := cluster.VolumeSettings{Backup: cluster.BackupSettings{Place: "vault", Schedule: "0 2 * * *"}}
	copied := map[string]cluster.VolumeReport{"node2id": {CopyEpoch: 1, CopiedAt: time.Unix(1e9, 0)}}
	move := &cluster.VolumeMove{ID: "moveid", To: "node2id", Source: cluster.SourceHome, Step: cluster.StepCopying}
	records = append(records,
		&cluster.Volume{ID: "dbid", Name: "db", Home: "node3id", Epoch: 1, Settings: backedUp},
		&cluster.Volume{ID: "lostid", Name: "lost", Home: "goneid", Epoch: 1, CopyOn: []string{"node2id"}, Reports: copied},
		&cluster.Volume{ID: "movingid", Name: "moving", Home: "node1id", Epoch: 1, Moving: move})

	for _, r := range records {
		tx.Write(store.Create(r))
	}
	return nil
}

// quietOutside is a node and a DNS zone that accept everything. Package node tests the real node's previews.
type quietOutside struct{}

var toyMembership = shoalapi.DryRunChange{Kind: "node", Action: "update", Name: "node1"}

func (quietOutside) CheckZone(context.Context, cluster.DNSZoneSpec) error { return nil }
func (quietOutside) Reclaim(context.Context, string, string) error        { return errors.ErrUnsupported }
func (quietOutside) DescribeNames(*store.Snapshot) []cluster.DNSName      { return nil }

func (quietOutside) PreviewInit(context.Context, swarm.InitRequest) (shoalapi.DryRunChange, error) {
	return toyMembership, nil
}

func (quietOutside) PreviewJoin(context.Context, swarm.JoinRequest) (shoalapi.DryRunChange, error) {
	return toyMembership, nil
}

func (quietOutside) PreviewLeave(context.Context, bool) (shoalapi.DryRunChange, error) {
	return toyMembership, nil
}

func (quietOutside) PreviewRestore(context.Context, httpapi.RestoreRequest, io.Reader) (shoalapi.DryRunChange, error) {
	return toyMembership, nil
}

func (quietOutside) PreviewReaddress(context.Context, string) (shoalapi.DryRunChange, error) {
	return toyMembership, nil
}

// oneBackup implements the reads of [httpapi.Backups].
type oneBackup struct {
	httpapi.Backups
	control *control.Control
}

func (b oneBackup) BackupPlaces(ctx context.Context) ([]cluster.BackupPlaceSpec, error) {
	return b.control.BackupPlaces(ctx)
}

func (oneBackup) ListBackups(context.Context, string, cluster.BackupQuery) ([]cluster.Backup, error) {
	return []cluster.Backup{{ID: "0123abcd0123abcd", Volume: "db", VolumeID: "dbid", At: time.Unix(1e9, 0)}}, nil
}

// noExplanation implements the read of [httpapi.Scheduler] that `service rebalance` makes.
type noExplanation struct{ httpapi.Scheduler }

func (noExplanation) Explain(context.Context, string) (*cluster.Explanation, error) {
	return &cluster.Explanation{}, nil
}

// cmdUnfinishUpgrade makes the swarm one that was upgraded from the previous release.
func cmdUnfinishUpgrade(ts *testscript.TestScript, _ bool, _ []string) {
	_, err := ts.Value("swarm").(*watchedSwarm).store.Update(context.Background(), func(tx *store.Tx) error {
		sw := *tx.Swarm()
		sw.Level = cluster.PreviousLevel
		tx.Write(store.PutBoth(&sw))
		return nil
	})
	ts.Check(err)
}

// cmdProtect protects a stack in the store, and gives it a kept restriction.
func cmdProtect(ts *testscript.TestScript, _ bool, args []string) {
	_, err := ts.Value("swarm").(*watchedSwarm).store.Update(context.Background(), func(tx *store.Tx) error {
		stack, _ := store.Get[*cluster.Stack](tx.Snapshot, args[0])
		stack = cluster.ShallowCopy(stack)
		stack.IsProtected = true
		stack.SavedRestrictions = []cluster.SavedRestriction{{Service: args[0] + "_gone", Part: "ports"}}
		tx.Write(store.PutBoth(stack))
		return nil
	})
	ts.Check(err)
}
