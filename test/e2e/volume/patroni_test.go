package volume_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

const (
	// patroniSpareHost runs the writer, never loses power, and replaces a lost node in the end.
	patroniSpareHost = 4
	// patroniTimeout covers a boot, a crash recovery and a rewind.
	patroniTimeout = 3 * time.Minute
)

// patroniUpdate is a Compose file that replaces every task of the example.
const patroniUpdate = `
services:
  db: {environment: {VERSION: "2"}}
  patroni: {environment: {VERSION: "2"}}
  etcd: {environment: {VERSION: "2"}}
`

// patroniClient is a Compose file that adds the writer, with the connection settings of the example's README.
const patroniClient = `
services:
  writer:
    build: .
    init: true
    user: root
    command: python3 /writer/writer.py
    environment:
      DATABASE_URL:
        postgresql://app@db/app?connect_timeout=5&keepalives_idle=5&keepalives_interval=2&tcp_user_timeout=10000
    secrets: [{source: app_password, target: "env:PGPASSWORD"}]
    volumes: ["%s:/writer"]
    deploy: {placement: {constraints: [node.hostname == node4]}}
`

// patroniWriter inserts numbered rows, and notes the number and the time of each row that the database has confirmed.
const patroniWriter = `
import itertools, os, time, psycopg2

confirmed = open("/writer/confirmed", "x", buffering=1)
cursor = None
for row in itertools.count(1):
    try:
        if cursor is None:
            connection = psycopg2.connect(os.environ["DATABASE_URL"])
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute("CREATE TABLE IF NOT EXISTS written (id bigint PRIMARY KEY)")
        cursor.execute("INSERT INTO written VALUES (%s)", [row])
        print(row, time.time_ns(), file=confirmed)
        time.sleep(0.02)
    except psycopg2.Error as error:
        print(error, flush=True)
        cursor = None
        time.sleep(0.2)
`

// TestPatroni runs examples/postgres-ha under a writer, and no confirmed row may be lost. The primary's node loses
// power several times, together with all that its disk has not synced. The other events of the example's
// README follow.
func TestPatroni(t *testing.T) {
	cuts := testsize.Choose(2, 20)
	p := newPatroniLab(t)

	var pauses []time.Duration
	for cut := range cuts {
		pauses = append(pauses, p.survive(fmt.Sprint("power cut ", cut+1), p.cutPrimary))
	}

	slices.Sort(pauses)
	median := (pauses[(cuts-1)/2] + pauses[cuts/2]) / 2
	t.Logf("%d power cuts: no commit for %s in the median, from %s to %s", cuts, median, pauses[0], pauses[cuts-1])

	p.survive("switchover", p.switchOver)
	p.survive("rolling update", p.update)
	p.survive("power cut of all nodes", p.cutAll)
	p.survive("new copy of a standby", p.reinitStandby)
	p.survive("replacement of a node", p.replacePrimaryNode)
}

// patroniLab is the stack of examples/postgres-ha on three managers.
type patroniLab struct {
	*e2e.TestLab
	dir       string   // a copy of the example
	files     []string // the stack's Compose files in dir
	writerDir string
	via       int            // the manager that gets the commands
	hosts     map[string]int // where each task's data is, by the task's name

	primary, syncStandby int // their slots, when the cluster was last complete
}

func newPatroniLab(t *testing.T) *patroniLab {
	server := &lab.SmallServer{Memory: 2 << 30, Disk: 8 << 30, Inodes: 1 << 18}
	tl := e2e.NewLabWith(t, lab.Options{Nodes: patroniSpareHost, Small: server})
	if _, err := os.Stat(filepath.Join(tl.Root, lab.Software, "debian-12-slim")); err != nil {
		need.Missing(t, "no image of Debian with Patroni: run make test-long")
	}
	tl.CreateSwarm(patroniSpareHost, 3)

	p := &patroniLab{
		TestLab:   tl,
		dir:       t.TempDir(),
		files:     []string{"compose.yaml"},
		writerDir: t.TempDir(),
		via:       1,
		hosts:     map[string]int{},
	}
	p.Check(os.CopyFS(p.dir, os.DirFS(filepath.Join(p.Root, "examples/postgres-ha"))))
	t.Cleanup(p.explainFailure)

	for host := 1; host <= 3; host++ {
		p.run("node", "update", "--label-add", "postgres=true", p.Host(host).Name)
	}
	p.deploy()

	p.Check(os.WriteFile(filepath.Join(p.writerDir, "writer.py"), []byte(patroniWriter), 0o644))
	p.deployWith("writer.yaml", fmt.Sprintf(patroniClient, p.writerDir))
	p.waitForCluster()
	p.waitForCommits()
	return p
}

func (p *patroniLab) explainFailure() {
	if !p.T.Failed() {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, command := range []string{"volume ls --swarm", "stack ps --no-trunc pg", "stack logs --tail 30 pg"} {
		p.T.Log(p.Shoal(ctx, p.via, strings.Fields(command)...))
	}
}

// run runs a command that may build the image, or wait for a rolling update.
func (p *patroniLab) run(args ...string) string {
	p.T.Helper()
	ctx, cancel := context.WithTimeout(p.T.Context(), e2e.FirstDeployTimeout)
	defer cancel()

	out, err := p.Shoal(ctx, p.via, args...)
	if err != nil {
		p.T.Fatalf("%v\n%s", err, out)
	}
	return out
}

func (p *patroniLab) deploy() {
	args := []string{"deploy"}
	for _, file := range p.files {
		args = append(args, "-f", filepath.Join(p.dir, file))
	}
	p.run(args...)
}

// deployWith adds a Compose file to those of the stack, and deploys them.
func (p *patroniLab) deployWith(file, text string) {
	p.Check(os.WriteFile(filepath.Join(p.dir, file), []byte(text), 0o644))
	p.files = append(p.files, file)
	p.deploy()
}

func patroniTask(slot int) string   { return fmt.Sprint("pg_patroni.", slot) }
func patroniMember(slot int) string { return fmt.Sprint("patroni-", slot) }

// survive lets an event happen, waits until the cluster is complete again, and checks that the primary has every
// confirmed row. It returns the longest time without a commit.
func (p *patroniLab) survive(name string, event func()) time.Duration {
	begin := time.Now()
	event()
	p.waitForCluster()
	confirmed := p.waitForCommits()

	stored := map[string]bool{}
	rows := p.run("exec", patroniTask(p.primary), "psql", "-Atc", "SELECT id FROM written", "app")
	for id := range strings.FieldsSeq(rows) {
		stored[id] = true
	}

	var pause time.Duration
	for i, row := range confirmed {
		if !stored[row.id] {
			p.T.Fatalf("%s: row %s is lost, which was confirmed %s after the event began",
				name, row.id, row.at.Sub(begin))
		}
		if i > 0 && row.at.After(begin) {
			pause = max(pause, row.at.Sub(confirmed[i-1].at).Round(100*time.Millisecond))
		}
	}

	p.T.Logf("%s: took %s; no commit for %s; all %d confirmed rows are there",
		name, time.Since(begin).Round(time.Second), pause, len(confirmed))
	return pause
}

// confirmedRow is a line that the writer has noted.
type confirmedRow struct {
	id string
	at time.Time
}

// waitForCommits waits until the writer has had ten more rows confirmed, and returns all confirmed rows.
func (p *patroniLab) waitForCommits() []confirmedRow {
	const wanted = 10
	since := time.Now()

	var rows []confirmedRow
	p.WaitFor(patroniTimeout, "the writer commits", func(context.Context) error {
		notes, err := os.ReadFile(filepath.Join(p.writerDir, "confirmed"))
		if err != nil {
			return err
		}

		rows = rows[:0]
		for line := range strings.Lines(string(notes)) {
			id, at, _ := strings.Cut(strings.TrimSpace(line), " ")
			nanoseconds, err := strconv.ParseInt(at, 10, 64)
			if err != nil {
				return err
			}
			rows = append(rows, confirmedRow{id, time.Unix(0, nanoseconds)})
		}

		if len(rows) < wanted || rows[len(rows)-wanted].at.Before(since) {
			return fmt.Errorf("fewer than %d of the %d confirmed rows are new", wanted, len(rows))
		}
		return nil
	})
	return rows
}

// waitForCluster waits until the cluster can lose a node again: etcd is complete, and two standbys stream from the
// primary. No member may have left the node of its data.
func (p *patroniLab) waitForCluster() {
	for _, service := range []string{"pg_etcd", "pg_patroni"} {
		var hosts []int
		for _, task := range p.WaitRunning(p.via, service, 3, patroniTimeout) {
			host, err := strconv.Atoi(strings.TrimPrefix(task.Node, "node"))
			p.Check(err)

			p.hosts[task.Name] = cmp.Or(p.hosts[task.Name], host)
			if host != p.hosts[task.Name] || slices.Contains(hosts, host) {
				p.T.Fatalf("%s runs on node%d, want the members on different nodes, as in %v", task.Name, host, p.hosts)
			}
			hosts = append(hosts, host)
		}
	}

	p.WaitFor(patroniTimeout, "etcd has three healthy members", func(ctx context.Context) error {
		_, err := p.Shoal(ctx, p.via, "exec", "pg_etcd.1", "etcdctl", "endpoint", "health", "--cluster")
		return err
	})
	p.WaitFor(patroniTimeout, "the primary has two standbys", p.readRoles)
}

// readRoles notes the primary and the synchronous standby. It returns an error unless both standbys stream.
func (p *patroniLab) readRoles(ctx context.Context) error {
	out, err := p.Shoal(ctx, p.via, "exec", patroniTask(1), "curl", "-fsS", "http://127.0.0.1:8008/cluster")
	if err != nil {
		return err
	}

	var cluster struct{ Members []struct{ Name, Role string } }
	if err := json.Unmarshal([]byte(out), &cluster); err != nil {
		return err
	}

	slots := map[string]int{}
	for _, member := range cluster.Members {
		slots[member.Role], err = strconv.Atoi(strings.TrimPrefix(member.Name, "patroni-"))
		if err != nil {
			return err
		}
	}

	p.primary, p.syncStandby = slots["leader"], slots["sync_standby"]
	if p.primary == 0 || p.syncStandby == 0 {
		return fmt.Errorf("the members are %v", cluster.Members)
	}

	standbys, err := p.Shoal(ctx, p.via, "exec", patroniTask(p.primary), "psql", "-Atc",
		"SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming' ORDER BY 1")
	if err == nil && standbys != "async\nsync" {
		return fmt.Errorf("the streaming standbys are %q, want one async and one sync", standbys)
	}
	return err
}

// cutPower cuts the link first, so that the host's programs cannot tell anybody about their failing disk.
func (p *patroniLab) cutPower(host int) {
	p.Check(p.Cut(p.T.Context(), host))
	p.Check(p.CutPower(p.T.Context(), host))
}

// losePrimary cuts the power of the primary's host, waits for the failover, and returns the host.
func (p *patroniLab) losePrimary() int {
	host := p.hosts[patroniTask(p.primary)]
	p.via = host%3 + 1
	p.cutPower(host)

	p.waitForCommits()
	p.WaitNodeStatus(p.via, host, "Down", time.Minute)
	return host
}

func (p *patroniLab) cutPrimary() {
	p.Check(p.Start(p.T.Context(), p.losePrimary()))
}

func (p *patroniLab) cutAll() {
	for host := 1; host <= 3; host++ {
		p.cutPower(host)
	}
	for host := 1; host <= 3; host++ {
		p.Check(p.Start(p.T.Context(), host))
	}

	p.waitForCommits()
}

func (p *patroniLab) switchOver() {
	next := p.syncStandby
	p.run("exec", patroniTask(1), "patronictl", "switchover", "--force", "--candidate", patroniMember(next))

	p.waitForCluster()
	if p.primary != next {
		p.T.Fatalf("the primary is member %d after the switchover, want %d", p.primary, next)
	}
}

func (p *patroniLab) update() {
	p.deployWith("update.yaml", patroniUpdate)

	for slot := 1; slot <= 3; slot++ {
		if version := p.run("exec", patroniTask(slot), "printenv", "VERSION"); version != "2" {
			p.T.Fatalf("member %d has version %q after the update, want 2", slot, version)
		}
	}
}

func (p *patroniLab) reinitStandby() {
	slot := p.syncStandby
	out := p.run("exec", patroniTask(slot), "patronictl", "reinit", "--force", "--wait", "pg", patroniMember(slot))
	if !strings.Contains(out, "Reinitialize is completed") {
		p.T.Fatalf("patronictl reinit printed no success:\n%s", out)
	}
}

// replacePrimaryNode loses the primary's node for good, and gives its members empty volumes on the spare host.
func (p *patroniLab) replacePrimaryNode() {
	lost := p.losePrimary()
	p.run("node", "update", "--label-add", "postgres=true", p.Host(patroniSpareHost).Name)

	volumeOf := strings.NewReplacer("patroni.", "postgres-", "etcd.", "etcd-")
	for task, host := range p.hosts {
		if host == lost {
			p.run("volume", "forget", "--yes", volumeOf.Replace(task))
			p.hosts[task] = patroniSpareHost
		}
	}
}
