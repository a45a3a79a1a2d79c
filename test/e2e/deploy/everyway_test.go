package deploy_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// sharedCompose has no `name`, so that a renamed folder means another stack. Its variables have defaults, so that a
// deploy without them would work, and break the site. %s is for more keys of web.
const sharedCompose = `services:
  web:
    build: web
    init: true
    depends_on: [db]
    environment: {API_KEY: "${API_KEY:-changeme}", PROJECT: "${COMPOSE_PROJECT_NAME}"}
    pre_start: [{command: ["true", "${API_KEY:-changeme}"]}]
    volumes: ["./pages:/www:ro"]
    secrets: [session]
    deploy:
      labels: {shoal.http: "${SITE:-dev.example.test}"}
      update_config: {monitor: 100ms}
    %s
  db:
    image: busybox
    init: true
    command: [sh, -c, "exec sleep 9999", "${DB_KEY:-changeme}"]
    container_name: database
    volumes: ["data:/data", /cache]
    secrets: [password]
    configs: [settings]
    deploy: {update_config: {monitor: 100ms}}
  report:
    image: busybox
    command: "true"
    deploy: {mode: replicated-job}
volumes: {data: {}}
configs: {settings: {file: db.conf}}
secrets:
  password: {file: password.txt}
  session: {file: session.txt, x-generate: true}
`

// sharedProject is the protected stack "shop", which several people deploy in different ways.
type sharedProject struct {
	e2e.FollowLab
	rng      *rand.Rand
	manager  int      // the host that has the swarm
	home     string   // contains the checkouts
	envFiles []string // untracked, and only in the author's folder
	isStored bool     // the swarm has the variables

	operator, viewer teamMember
	want             specsAndTasks
}

// deployWay is a way to deploy the project unchanged.
type deployWay struct {
	name   string
	deploy func() (output string, err error)
	// causes is empty if the deploy must succeed. Otherwise its refusal must name one of them.
	causes []string
}

// TestEveryWayToDeploy deploys one project in every way, in random order: while only the author has its variables,
// once the swarm stores them, and after a restore. Each deploy must change nothing. SHOAL_WAYS_SEEDS lists the seeds.
func TestEveryWayToDeploy(t *testing.T) {
	need.Programs(t, "restic")
	for word := range strings.FieldsSeq(cmp.Or(os.Getenv("SHOAL_WAYS_SEEDS"), "1 2")) {
		seed, err := strconv.ParseUint(word, 10, 64)
		if err != nil {
			t.Fatalf("SHOAL_WAYS_SEEDS: %v", err)
		}

		t.Run(word, func(t *testing.T) {
			p := newSharedProject(t, seed)
			p.tryEveryWay()
			p.storeVariables()
			p.tryEveryWay()
			p.changeVariable()
			p.restoreElsewhere()
			p.tryEveryWay()
		})
	}
}

func newSharedProject(t *testing.T, seed uint64) *sharedProject {
	p := &sharedProject{
		FollowLab: newFollowLab(t, 1),
		rng:       rand.New(rand.NewPCG(seed, 0)),
		manager:   1,
		home:      t.TempDir(),
		envFiles:  []string{".env"},
	}

	// A missing env_file is an error of its own, which would hide whether a missing .env is noticed.
	var moreKeys string
	if seed%2 == 0 {
		moreKeys, p.envFiles = "env_file: web.env", append(p.envFiles, "web.env")
	}

	p.Commit("shop", "Open the shop", map[string]string{
		"compose.yaml":     fmt.Sprintf(sharedCompose, moreKeys),
		"web/Dockerfile":   "FROM busybox\nVOLUME /uploads\nEXPOSE 80\nCMD exec httpd -f -h /www\n",
		"pages/index.html": "apples",
		"db.conf":          "workers = 4",
		".gitignore":       "*.env\n*.txt\n",
	})
	p.cloneInto("author/shop")
	p.cloneInto("colleague/shop")
	for name, text := range map[string]string{
		".env":         "SITE=shop.example.test\nAPI_KEY=" + markedValue + "1\nexport DB_KEY='" + markedValue + " $2'\n",
		"web.env":      "MAIL_KEY=\"" + markedValue + "\n3\"\r\n",
		"password.txt": markedValue + "4",
	} {
		p.Check(os.WriteFile(filepath.Join(p.home, "author/shop", name), []byte(text), 0o600))
	}

	p.CreateSecret("shop", "shop_git", e2e.GitToken)
	p.operator, p.viewer = p.addMember("olga", "operator:shop"), p.addMember("vera", "viewer")
	p.runAsAuthor("deploy")
	p.runAsAuthor("stack", "protect", "shop")
	p.CLI(1, "exec", "shop_db.1", "sh", "-c", "echo named >/data/rows; echo anonymous >/cache/rows")

	p.want = p.readState()
	return p
}

// cloneInto clones from the server's disk, and gives the clone the address that the swarm uses.
func (p *sharedProject) cloneInto(folder string) {
	dir := filepath.Join(p.home, folder)
	_, err := p.Server.Git("shop", "clone", "-q", ".", dir)
	p.Check(err)
	_, err = p.Server.Git("shop", "-C", dir, "remote", "set-url", "origin", p.Url+"shop")
	p.Check(err)
}

// runIn runs the client in a folder. Without a token it uses the manager's socket.
func (p *sharedProject) runIn(folder, token string, args ...string) (string, error) {
	p.T.Helper()
	ctx, cancel := context.WithTimeout(p.T.Context(), 5*time.Minute)
	defer cancel()

	cmd := p.CommandWithToken(ctx, p.manager, token, args...)
	cmd.Dir = filepath.Join(p.home, folder)
	if token == "" {
		cmd.Env = append(cmd.Env, "SHOAL_HOST=unix://"+p.Host(p.manager).Socket)
	}

	out, err := cmd.CombinedOutput()
	p.wantNoMark("the output of shoal "+strings.Join(args, " "), string(out)) // it may end in a CI log
	return string(out), err
}

func (p *sharedProject) runAsAuthor(args ...string) {
	p.T.Helper()
	out, err := p.runIn("author/shop", "", args...)
	p.T.Logf("$ shoal %s\n%s", strings.Join(args, " "), out)
	p.Check(err)
}

func (p *sharedProject) listWays() []deployWay {
	from := func(folder, token string, args ...string) func() (string, error) {
		return func() (string, error) { return p.runIn(folder, token, args...) }
	}
	renamed := func(args ...string) func() (string, error) {
		return func() (string, error) {
			before, after := filepath.Join(p.home, "author/shop"), filepath.Join(p.home, "author/store")
			p.Check(os.Rename(before, after))
			defer func() { p.Check(os.Rename(after, before)) }()
			return p.runIn("author/store", "", args...)
		}
	}

	var missing []string
	if !p.isStored {
		missing = p.envFiles
	}

	return []deployWay{
		{"the author's folder", from("author/shop", "", "deploy"), nil},
		{"compose up -f", from(".", "", "compose", "-f", "author/shop/compose.yaml", "up", "-d"), nil},
		{"a renamed folder with -p", renamed("deploy", "-p", "shop"), nil},
		{"a renamed folder", renamed("deploy"), []string{"shop.example.test"}},
		{"a second clone", from("colleague/shop", "", "deploy"), missing},
		{"a token in the author's folder", from("author/shop", p.operator.token, "deploy"), nil},
		{"a token in a second clone", from("colleague/shop", p.operator.token, "deploy"), missing},
		{"a viewer's token", from("author/shop", p.viewer.token, "deploy"), []string{"operator"}},
		{"Git", p.deployFromGit, missing},
		{"the console", p.deployFromConsole, missing},
	}
}

func (p *sharedProject) tryEveryWay() {
	ways := p.listWays()
	for _, i := range p.rng.Perm(len(ways)) {
		way := ways[i]
		out, err := way.deploy()
		p.T.Logf("%s: %v\n%s", way.name, err, out)

		namesCause := slices.ContainsFunc(way.causes, func(cause string) bool { return strings.Contains(out, cause) })
		switch mustFail := len(way.causes) > 0; {
		case !mustFail && err != nil:
			p.T.Errorf("%s: got %v, want success", way.name, err)
		case mustFail && (err == nil || !namesCause):
			p.T.Errorf("%s: got the error %v, want a refusal that names one of %q", way.name, err, way.causes)
		}
		p.wantUnchanged(way.name)
	}

	p.searchForMark()
}

// deployFromGit has the swarm deploy a new commit that does not touch the stack's files.
func (p *sharedProject) deployFromGit() (string, error) {
	p.Commit("shop", "Explain", map[string]string{"README.md": fmt.Sprint(p.rng.Uint64())})
	return p.runIn(".", "", "stack", "follow", "--safe-policy=false", "--git", p.Url+"shop", "--ca", p.CaFile,
		"--secret", "shop_git", "shop")
}

// deployFromConsole opens the stack's editor, adds a comment, and confirms the plan.
func (p *sharedProject) deployFromConsole() (string, error) {
	var source struct {
		Latest int
		Files  []struct{ Name, Text string }
	}
	out, err := p.callConsole(p.operator, "/api/views/source/shop", nil)
	p.Check(err)
	p.Check(json.Unmarshal([]byte(out), &source))
	source.Files[0].Text += "# Edited in the console.\n"

	input := map[string]any{"Target": "shop", "Revision": source.Latest, "Files": source.Files}
	plan, err := p.callConsole(p.operator, "/api/actions/deploy/preview", input)
	if err != nil {
		return plan, err
	}

	var preview struct{ Basis string }
	p.Check(json.Unmarshal([]byte(plan), &preview))
	input["Basis"] = preview.Basis
	out, err = p.callConsole(p.operator, "/api/actions/deploy", input)
	return plan + out, err
}

func (p *sharedProject) storeVariables() {
	// The swarm would otherwise retry the refused commit between two imports.
	p.runAsAuthor("stack", "unfollow", "shop")
	for _, name := range p.envFiles {
		p.runAsAuthor("env", "import", name)
	}

	p.isStored = true
	p.wantUnchanged("env import")
}

// changeVariable makes the author's .env out of date. No later deploy may bring the old value back.
func (p *sharedProject) changeVariable() {
	const variable = "API_KEY=" + markedValue + "5"
	if out, err := p.runIn("colleague/shop", p.operator.token, "env", "set", variable); err != nil {
		p.T.Fatalf("env set: %v\n%s", err, out)
	}
	if got := p.CLI(p.manager, "exec", "shop_web.1", "env"); !strings.Contains(got, variable) {
		p.T.Fatalf("web has the environment\n%s\nwant %s", got, variable)
	}

	now := p.readState()
	p.want.Specs["shop_web"], p.want.Tasks["shop_web"] = now.Specs["shop_web"], now.Tasks["shop_web"]
	p.wantUnchanged("env set, apart from web,")
	p.searchForMark()
}

// restoreElsewhere loses the manager, and restores its backup on another host. Only the tasks may be new there.
func (p *sharedProject) restoreElsewhere() {
	readData := func() string {
		return p.CLI(p.manager, "exec", "shop_db.1", "cat", "/data/rows", "/cache/rows", "/run/secrets/password") +
			p.CLI(p.manager, "exec", "shop_web.1", "cat", "/run/secrets/session", "/www/index.html")
	}
	data := readData()

	repository, password := filepath.Join(p.Dir(), "backups"), p.WriteFile("password", "open sesame\n")
	p.runAsAuthor("backup", "create", "--all", "--keep", "all", "--password-file", password, "far", repository)
	p.WaitSaved(1)
	p.Check(p.Kill(p.T.Context(), 1))

	p.manager = 2
	p.Check(p.Start(p.T.Context(), 2))
	p.runAsAuthor("swarm", "restore", "--yes", "--place", repository, "--password-file", password,
		"--advertise-addr", p.Host(2).Addr)
	for _, m := range []teamMember{p.operator, p.viewer} {
		p.signIn(m, "/auth/password", map[string]any{"Name": m.name, "Password": e2e.StoryPassword})
	}

	p.want.Tasks = p.readState().Tasks
	p.wantUnchanged("the restore")
	if got := readData(); got != data {
		p.T.Errorf("the restored tasks have the data %q, want %q", got, data)
	}
}

// specsAndTasks has the spec and the sorted task IDs of every service in the swarm, by the service's name.
type specsAndTasks struct {
	Specs map[string]map[string]any
	Tasks map[string][]string
}

// readState waits until no revision is being rolled out, since the console does not wait.
func (p *sharedProject) readState() specsAndTasks {
	p.T.Helper()
	p.WaitFor(2*time.Minute, "the stack is live", func(context.Context) error {
		var stack shoalapi.Stack
		p.readAPI(shoalapi.PathStack.For("shop"), &stack)
		if latest := stack.Revisions[len(stack.Revisions)-1]; latest.State != cluster.RevisionLive {
			return fmt.Errorf("revision %d is %s", latest.Number, latest.State)
		}
		return nil
	})

	var services []struct {
		ID   string
		Spec map[string]any
	}
	var tasks []struct{ ID, ServiceID string }
	p.readAPI("/services", &services)
	p.readAPI("/tasks", &tasks)

	state := specsAndTasks{Specs: map[string]map[string]any{}, Tasks: map[string][]string{}}
	for _, s := range services {
		name := fmt.Sprint(s.Spec["Name"])
		state.Specs[name] = s.Spec
		for _, task := range tasks {
			if task.ServiceID == s.ID {
				state.Tasks[name] = append(state.Tasks[name], task.ID)
			}
		}
		slices.Sort(state.Tasks[name])
	}
	return state
}

func (p *sharedProject) readAPI(path string, out any) {
	p.T.Helper()
	status, body := p.CallAPI(p.manager, http.MethodGet, path, "")
	if err := json.Unmarshal([]byte(body), out); err != nil || status != http.StatusOK {
		p.T.Fatalf("%s: got status %d and %s: %v", path, status, body, err)
	}
}

func (p *sharedProject) wantUnchanged(step string) {
	p.T.Helper()
	got := p.readState()
	if diff := gocmp.Diff(p.want, got); diff != "" {
		p.T.Errorf("%s has changed the swarm (-want +got):\n%s", step, diff)
		p.want = got // so that later steps are not blamed
	}
}
