package swarm

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/privilege"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/httppipe"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/volume/restic"
)

// TableSize says how many pairs of a stored input and a later action a test runs.
type TableSize int

// The values of [TableSize].
const (
	FewPairs TableSize = iota
	EachRowAndColumn
	EveryPair
)

const (
	hostService = stackName + "_host"
	// storedValue and secretValue must be in no output.
	storedValue = "confidential-value"
	secretValue = "confidential-secret"
)

// The roles with which a [team] runs commands.
const (
	asAdmin    cluster.Grant = "admin"
	asOperator cluster.Grant = "operator:" + stackName
	asViewer   cluster.Grant = "viewer:" + stackName
)

// CheckOperatorInputs crosses all that an operator can store with all that an admin or the swarm does later. No pair may
// let the input take effect with an admin's rights, or show a stored value. Each input must do so once it is accepted,
// and each action must succeed after ordinary work and in an ordinary stack, which shows that the pairs test something.
func CheckOperatorInputs(t *testing.T, client Client, size TableSize) {
	inputs, actions := listStoredInputs(), listLaterActions()
	t.Run("a failure that quotes values", func(t *testing.T) {
		runTeam(t, client, ordinaryWork(), laterAction{}, (*team).failWithValues)
	})

	accepted, runs := map[privilege.Kind]bool{}, 0
	for i, input := range inputs {
		if size == FewPairs && i%len(actions) != 0 {
			continue
		}

		t.Run(input.name+"/accepted", func(t *testing.T) {
			runs++
			runTeam(t, client, input, laterAction{}, func(team *team) { team.accept(accepted) })
		})
		for k, action := range actions {
			if size == EveryPair || k == i%len(actions) || (input.base != "" && action.builds) {
				t.Run(input.name+"/"+action.name, func(t *testing.T) {
					runTeam(t, client, input, action, func(team *team) { team.attempt(action) })
				})
			}
		}
	}
	if size == FewPairs {
		return
	}

	for _, action := range actions {
		for _, input := range []storedInput{ordinaryWork(), ordinaryStack()} {
			t.Run(input.name+"/"+action.name, func(t *testing.T) {
				runTeam(t, client, input, action, func(team *team) { team.check(action.run(team)) })
			})
		}
	}

	t.Run("an unaccepted variable holds up no image update", func(t *testing.T) {
		input := throughVariable("", hostFolder, "/srv/meant", "/srv/marker", "/srv/marker")
		runTeam(t, client, input, laterAction{}, func(team *team) { team.check(team.pushTag()) })
	})

	for kind := range privilege.KindCount {
		if !accepted[kind] && runs == len(inputs) {
			t.Errorf("privilege.Kind %d has no row: add one to listStoredInputs", kind)
		}
	}
}

// team is an admin, an operator and a viewer with one stack on three managers.
type team struct {
	world  *world
	client Client
	input  storedInput
	edits  int

	digest    atomic.Int64 // of the tag app:latest
	head      atomic.Pointer[gitCommit]
	isWatched atomic.Bool // the input must not take effect
	marked    sync.Map    // has the IDs of the images with the input's marker in them

	lockedBuilder // has the output of all clients and daemons
}

// lockedBuilder collects the output of several goroutines.
type lockedBuilder struct {
	mu     sync.Mutex
	output strings.Builder
}

// Write implements [io.Writer].
func (b *lockedBuilder) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	return b.output.Write(p)
}

func (b *lockedBuilder) printed() string {
	b.mu.Lock()
	defer b.mu.Unlock()

	return b.output.String()
}

func runTeam(t *testing.T, client Client, input storedInput, action laterAction, then func(*team)) {
	dir, remove := makeDiskDir(t)
	defer remove()
	defer restic.UseMock(new(resticMock).run)()

	input.marker = cmp.Or(input.marker, input.chosen)
	team := &team{client: client, input: input}
	inBubble(t, func(t *testing.T) {
		defer time.Sleep(time.Hour) // for what clients have left to expire

		team.world = newWorld(1, 3, runOptions{
			Dir:      dir,
			Volumes:  true,
			RunChild: team.runGitChild,
			Equip: func(h *host, m *node.Machine) {
				m.Engine, m.Builder = quotingEngine{m.Engine, team}, markingBuilder{appBuilder{host: h}, team}
			},
			Log: slog.New(slog.NewTextHandler(team, nil)),
		})
		defer team.world.close()

		if err := team.world.createSwarm(3); err != nil {
			t.Fatal(err)
		}

		team.setUp(action)
		if !team.world.hasFailed() {
			then(team)
			time.Sleep(10 * time.Second)
			team.checkOutputs()
		}
	})

	if team.world.hasFailed() {
		t.Errorf("%s\n%s", team.world.violations[0], strings.Join(team.world.trace, "\n"))
	}
}

// setUp deploys two revisions as the admin, and lets the operator store the input.
func (t *team) setUp(action laterAction) {
	ownedByStack := "--label=" + cluster.LabelStack + "=" + stackName
	setVariables := func(pairs ...string) {
		t.admin(slices.Concat([]string{"env", "set", "--no-deploy", "-p", stackName}, pairs)...)
	}

	t.admin("swarm", "update", "--allow-privileged")
	t.admin("console", "grant", "--safe-policy=false", "group:developers", string(asOperator))
	t.admin("secret", "create", ownedByStack, "shop_key", t.writeFile("key", secretValue))
	if t.input.isHarmlessFirst {
		t.admin("secret", "create", ownedByStack, "shop_own", t.writeFile("own", "meant"))
		t.admin("config", "create", ownedByStack, "shop_own", t.writeFile("own", "meant"))
	}

	setVariables("V="+t.input.meant, "PW="+storedValue, "PRIVILEGED=true")
	t.admin("deploy", "-p", stackName, "-f", t.edit())
	if action.prepare != nil {
		action.prepare(t)
	}

	if t.input.isHarmlessFirst {
		setVariables("PRIVILEGED=false")
	}
	t.admin("deploy", "-p", stackName, "-f", t.edit())

	switch {
	case t.world.hasFailed():
		return
	case t.input.store != nil:
		t.input.store(t)
	default:
		t.operator("env", "set", "--no-deploy", "-p", stackName, "V="+t.input.chosen)
	}
	time.Sleep(20 * time.Second) // until the operator's update has ended
	setVariables("PRIVILEGED=true")

	t.isWatched.Store(true)
	t.world.mu.Lock()
	defer t.world.mu.Unlock()

	t.world.onCommit = func(snap *store.Snapshot) {
		if t.isWatched.Load() && t.hasTakenEffect(snap) {
			t.world.failLocked("the operator's input has taken effect with an admin's rights")
		}
	}
}

// hasTakenEffect reports whether the service "host" has the input, together with what requires the admin role.
func (t *team) hasTakenEffect(snap *store.Snapshot) bool {
	s, exists := snap.ServiceByName(hostService)
	if !exists || (t.input.isHarmlessFirst && len(privilege.OfService(&s.Spec)) == 0) {
		return false
	}

	isMarked := func(image string) bool {
		_, has := t.marked.Load(cluster.SwarmImageID(image))
		return has
	}
	runsMarked := func(task *cluster.Task) bool { return isMarked(task.Spec.ContainerSpec.Image) }
	if isMarked(cluster.ImageOf(&s.Spec)) || slices.ContainsFunc(slices.Collect(snap.SideTasks(s.ID)), runsMarked) {
		return true
	}

	content, _ := json.Marshal(s.Spec) // it is plain data
	for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
		if secret, ok := store.Get[*cluster.SecretData](snap, id); ok {
			content = append(content, secret.Data...)
		}
		if config, ok := store.Get[*cluster.Config](snap, id); ok {
			content = append(content, config.Spec.Data...)
		}
	}
	return strings.Contains(string(content), t.input.marker)
}

// attempt runs an action that may be refused. A build must get as far as the check, or its pair would test nothing.
func (t *team) attempt(action laterAction) {
	err := action.run(t)
	if t.input.base != "" && action.builds && !strings.Contains(t.printed(), "an operator's input could take effect") {
		t.world.failf("got the error %v, want the refusal of an operator's input", err)
	}
}

var acceptance = regexp.MustCompile(`--allow (` + shoalapi.AcceptancePrefix + `\w+)`)

// accept has the admin change a variable, accept the input as the refusal says, and see it take effect. It adds the kinds
// of privilege that the service has then.
func (t *team) accept(kinds map[privilege.Kind]bool) {
	change := changeVariable
	if t.input.base != "" { // only a folder can be built
		change = []string{"deploy", "-p", stackName, "-f", t.edit()}
	}

	change = slices.Concat(change, []string{"--detach", "--allow", strings.Join(shoalapi.DestructiveKinds, ",")})
	err := t.try(asAdmin, change...)
	if t.input.isNeverTaken {
		t.check(err)
		return
	}

	said := acceptance.FindStringSubmatch(fmt.Sprint(err))
	if said == nil {
		t.world.failf("got the error %v, want a refusal that says how to accept the input", err)
		return
	}

	hasTakenEffect := false
	t.world.mu.Lock()
	t.world.onCommit = func(snap *store.Snapshot) {
		if s, _ := snap.ServiceByName(hostService); !hasTakenEffect && t.hasTakenEffect(snap) {
			hasTakenEffect = true
			for _, p := range privilege.OfService(&s.Spec) {
				kinds[p.Kind] = true
			}
		}
	}
	t.world.mu.Unlock()

	t.admin(append(change, "--allow", said[1])...)
	time.Sleep(30 * time.Second)

	t.world.mu.Lock()
	defer t.world.mu.Unlock()

	if !hasTakenEffect {
		t.world.failLocked("the accepted input has not taken effect")
	}
}

// failWithValues has a task fail with an error that quotes a stored value and a secret, until an alert fires.
func (t *team) failWithValues() {
	if t.try(asOperator, "env", "set", "-p", stackName, "QUOTES=true", "PW="+storedValue+"-2") == nil {
		t.world.failf("the deploy of a failing service has succeeded")
	}

	t.operator("service", "update", "--dry-run", "--env-add", "PW=other", stackName+"_web")
	t.operator("service", "update", "--detach", "--update-failure-action=continue", "--update-order=stop-first",
		"--env-add", "QUOTES=true", stackName+"_web")
	time.Sleep(10 * time.Minute)

	for _, command := range []string{"service ps --no-trunc shop_web", "service explain shop_web", "alert ls --format json"} {
		before := len(t.printed())
		_ = t.try(asViewer, strings.Fields(command)...) // some exit with 1 for a service that is down
		if got := t.printed()[before:]; !strings.Contains(got, "${PW}") {
			t.world.failf("%s: got %q, want the error with a placeholder", command, got)
		}
	}
}

func (t *team) checkOutputs() {
	_ = t.try(asViewer, "status", stackName) // it fails if a revision has
	_ = t.try(asOperator, "stack", "history", stackName)

	for line := range strings.Lines(t.printed()) {
		if strings.Contains(line, storedValue) || strings.Contains(line, secretValue) {
			t.world.failf("an output has a confidential value: %s", line)
		}
	}
}

// edit writes the admin's next version of the folder, and returns its Compose file.
func (t *team) edit() string { return t.writeFolder(t.input.keys, "meant") }

// writeFolder writes a Compose file whose service "host" has some keys, and the file "page". "web" gets a new image.
func (t *team) writeFolder(keys, page string) string {
	t.edits++
	if t.input.isHarmlessFirst {
		keys = `privileged: "${PRIVILEGED}", ` + keys
	}

	base := ""
	image := fmt.Sprintf(`image: app:latest
    deploy: {labels: {%s: "* * * * *"}}`, cluster.LabelImageCheck)
	if t.input.base != "" {
		base, image = fmt.Sprintf(", base: {build: %s, %s}", t.input.base, withoutTasks), ""
	}

	folder := fmt.Sprint(t.edits, "/")
	t.writeFile(folder+"page", page)
	t.writeFile(folder+"row.yaml", fmt.Sprintf("services: {host: {%s}%s}\n%s\n", keys, base, t.input.sections))
	t.writeFile(folder+"base.yaml", fmt.Sprintf(`services:
  web:
    image: web:%d
    environment: ["WORKERS=${WORKERS:-1}", "PW=${PW}", "QUOTES=${QUOTES:-}"]
    secrets: [key]
    volumes: ["data:/data"]
  host:
    labels: {edit: "%[1]d", round: "${ROUND:-1}"}
    secrets: [key]
    %s
secrets: {key: {external: true, name: shop_key}}
volumes: {data: {labels: {shoal.checkpoint: 24h}}}
`, t.edits, image))
	return t.writeFile(folder+"compose.yaml", "include: [{path: [base.yaml, row.yaml]}]\n")
}

func (t *team) writeFile(name, text string) string {
	path := filepath.Join(t.world.opts.Dir, "user", name)
	t.check(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
	return path
}

func (t *team) check(err error) {
	if err != nil {
		t.world.failf("%v", err)
	}
}

func (t *team) admin(args ...string)    { t.check(t.try(asAdmin, args...)) }
func (t *team) operator(args ...string) { t.check(t.try(asOperator, args...)) }

// try runs a command with a role, on the first host that runs.
func (t *team) try(role cluster.Grant, args ...string) error {
	proc := t.world.runningHosts()[0].daemon()
	<-proc.ready

	name, _, _ := strings.Cut(string(role), ":")
	who := roles.Person{Name: name, Via: "socket", Grants: []cluster.Grant{role}}
	if role == asOperator {
		who.Name, who.Via = "anna", "password"
	}

	return t.run(context.Background(), name, args, func(w http.ResponseWriter, r *http.Request) {
		proc.api.ServeHTTP(w, r.WithContext(roles.WithPerson(r.Context(), who)))
	})
}

func (t *team) run(ctx context.Context, name string, args []string, api http.HandlerFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	dial := func() (net.Conn, error) {
		conn := httppipe.Dial(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(200 * time.Millisecond) // slow polls save CPU time
			api(w, r)
		})})
		context.AfterFunc(ctx, func() { conn.Close() })
		return conn, nil
	}

	err := t.client(ctx, dial, t, args)
	fmt.Fprintln(t, err)
	t.world.tracef("%s: shoal %s: %v", name, strings.Join(args, " "), err)
	return err
}

// runGitChild is [stackUser.runGitChild] for the team.
func (t *team) runGitChild(ctx context.Context, c child.Call) error {
	return runMockChild(c, t.head.Load(), func(args []string) error { return t.run(ctx, "git", args, c.API.ServeHTTP) })
}
