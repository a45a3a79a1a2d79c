package volume_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// rowStore is a service of testdata/databases, with a volume of the same name.
type rowStore struct {
	name, image string
	// insert adds the row $n from another container. list checks the store's integrity, and prints its rows.
	insert, list string
}

var rowStores = []rowStore{
	{
		name:   "postgres",
		image:  "postgres:15",
		insert: `env PGPASSWORD=secret psql -h postgres -U postgres -c "insert into notes values ($n)"`,
		list: `/usr/lib/postgresql/15/bin/pg_amcheck -U postgres --install-missing --heapallindexed postgres &&
			psql -U postgres -Atc 'select n from notes'`,
	},
	{
		name:   "mariadb",
		image:  "mariadb:10.11",
		insert: `mariadb -h mariadb -psecret -e "insert into shop.notes values ($n)"`,
		list: `mariadb -psecret -Ne 'check table shop.notes extended' | grep -q 'status.OK' &&
			mariadb -psecret -Ne 'select n from shop.notes'`,
	},
	{
		name:   "sqlite",
		image:  "python:3.11",
		insert: `curl -fsS -X POST sqlite:8000/$n`,
		list:   `python /release/app.py list`,
	},
	{
		name:   "redis", // it refuses to start with a damaged file
		image:  "redis:7",
		insert: `redis-cli -e -h redis rpush notes $n`,
		list:   `redis-cli -e lrange notes 0 -1`,
	},
	{
		name:   "worker",
		image:  "redis:7",
		insert: `redis-cli -e -h redis rpush jobs $n`,
		list:   `cat /data/done`,
	},
}

// writerLoop notes each confirmed row with the time of its confirmation. A row is the time at which it was sent.
const writerLoop = `while sleep 0.3; do
	n=$(date +%%s%%N)
	timeout 5 %s >/dev/null 2>&1 && echo $n $(date +%%s%%N) >>/confirmed/%s
done`

// The scripts that start each service. A bad release serves for a moment, and is then killed if the flag "broken"
// exists. Without that flag the test can examine the data that the release has left.
const (
	soundStart = `exec "$@"`
	badStart   = `(sleep 4; until [ -e /flags/broken ]; do sleep 1; done; kill -9 $$) & exec "$@"`
)

var plannedTime = regexp.MustCompile(`shop_(\w+) on node1 goes back to ((?:[\d-]+ )?\d\d:\d\d:\d\d)`)

// sentRow is a row that a store has confirmed to its writer.
type sentRow struct{ sent, confirmed time.Time }

// rowSet holds a store's rows, which are nanoseconds since 1970.
type rowSet map[int64]bool

// stepBack is a restore, which drops the rows from the time in its plan until its own.
type stepBack struct {
	planned      map[string]time.Time // by volume, cut to seconds
	began, ended time.Time
}

// drops reports whether the row must be gone from a store.
func (s stepBack) drops(store string, r sentRow) bool {
	return r.sent.After(s.planned[store].Add(time.Second)) && r.confirmed.Before(s.began)
}

// keeps reports whether the restore must have left the row alone.
func (s stepBack) keeps(store string, r sentRow) bool {
	return r.confirmed.Before(s.planned[store]) || r.sent.After(s.ended)
}

// databasesLab is a small server with the stack of testdata/databases, and a writer for each of its services.
type databasesLab struct {
	e2e.MixedSwarm
	project, flags, confirmed string // folders
}

// TestDatabasesGoBackAndForth takes PostgreSQL, MariaDB, SQLite, Redis and a worker through two failed releases, a
// hotfix, two steps back and one forward. The server has a disk of 4 GB, and PostgreSQL has a disk of its own.
func TestDatabasesGoBackAndForth(t *testing.T) {
	server := &lab.SmallServer{Memory: 2 << 30, Disk: 4e9, Inodes: 1 << 17}
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 1, Small: server})
	tl.NeedSoftware()
	tl.CreateSwarm(1, 1)

	d := databasesLab{
		MixedSwarm: e2e.MixedSwarm{TestLab: tl, Current: filepath.Join(tl.Root, "bin")},
		project:    t.TempDir(),
		flags:      t.TempDir(),
		confirmed:  t.TempDir(),
	}
	t.Setenv("FLAGS", d.flags)
	d.Check(os.CopyFS(d.project, os.DirFS("testdata/databases")))
	d.Check(d.deployRelease("first", soundStart))
	d.mountOwnDisk()
	d.startWriters()
	d.checkRows("the first release")

	brokenAt := time.Now()
	for _, release := range []string{"bad", "worse"} {
		d.RunOn(1, "touch "+d.flags+"/broken")
		if d.deployRelease(release, badStart) == nil {
			t.Fatalf("the %s release has gone live", release)
		}

		d.RunOn(1, "rm "+d.flags+"/broken")
		d.checkRows("the " + release + " release")
	}

	// A failed revision counts as live if all its services run when the next one comes.
	running := d.TaskIDs("shop_postgres")
	d.RunOn(1, "touch "+d.flags+"/broken")
	d.WaitFor(time.Minute, "PostgreSQL crashes again", func(context.Context) error {
		if slices.Equal(d.TaskIDs("shop_postgres"), running) {
			return fmt.Errorf("%v still runs", running)
		}
		return nil
	})

	fixedAt := time.Now()
	d.Check(d.deployRelease("hotfix", soundStart))
	d.RunOn(1, "rm "+d.flags+"/broken")
	d.checkRows("the hotfix")

	first := d.goBack(fixedAt)
	d.checkRows("the first step back", first)

	second := d.goBack(brokenAt)
	d.checkRows("the second step back", second)
	for _, s := range rowStores {
		start := d.CLI(1, "exec", "shop_"+s.name+".1", "cat", "/release/start.sh")
		if !strings.Contains(start, "first") {
			t.Errorf("two steps back, %s runs %q, want the first release", s.name, start)
		}
	}

	forward := d.goBack(second.began, "--undo")
	d.checkRows("the step forward", first, forward)
	d.RunOn(1, "mountpoint "+d.dataDir("shop_postgres"))
}

func (d databasesLab) dataDir(volume string) string {
	return filepath.Join(d.Host(1).Data, "engine/volumes", volume, "_data")
}

func (d databasesLab) deployRelease(name, script string) error {
	d.Check(os.WriteFile(filepath.Join(d.project, "release/start.sh"), []byte(script+" # "+name+"\n"), 0o644))
	_, err := d.RunLogged(d.Current, "deploy", "-p", "shop", "-f", filepath.Join(d.project, "compose.yaml"))
	return err
}

// mountOwnDisk creates the tables, and then moves PostgreSQL's files to a loop device.
func (d databasesLab) mountOwnDisk() {
	d.WaitOutput(1, "CREATE TABLE", "exec", "shop_postgres.1", "psql", "user=postgres host=127.0.0.1 password=secret",
		"-c", "create table notes (n bigint primary key)")
	d.WaitOutput(1, "done", "exec", "shop_mariadb.1", "mariadb", "-h127.0.0.1", "-psecret", "-Ne",
		"create database shop; create table shop.notes (n bigint primary key); select 'done'")

	d.CLI(1, "service", "scale", "shop_postgres=0")
	d.RunOn(1, fmt.Sprintf("mke2fs -q -t ext4 -d %s %s 300M && rm -r %[1]s/* && mount -o loop %[2]s %[1]s",
		d.dataDir("shop_postgres"), filepath.Join(d.Host(1).Dir, "postgres.img")))
	d.CLI(1, "service", "scale", "--detach", "shop_postgres=1")
}

// startWriters starts services outside the stack, so that they keep writing through its releases and restores.
func (d databasesLab) startWriters() {
	for _, s := range rowStores {
		d.CLI(1, "service", "create", "--detach", "--name", "write-"+s.name, "--network", "shop_default", "--init",
			"--mount", "type=bind,target=/confirmed,source="+d.confirmed, "--entrypoint", "sh", s.image,
			"-c", fmt.Sprintf(writerLoop, s.insert, s.name))
	}
}

// goBack restores the stack. Its plan must name times from the step that began at since.
func (d databasesLab) goBack(since time.Time, flags ...string) stepBack {
	d.T.Helper()
	_, err := d.RunLogged(d.Current, "stack", "history", "shop")
	d.Check(err)

	step := stepBack{planned: map[string]time.Time{}, began: time.Now()}
	out, err := d.RunLogged(d.Current, append([]string{"stack", "rollback", "--with-data", "--yes", "shop"},
		flags...)...)
	d.Check(err)
	step.ended = time.Now()
	if strings.Contains(out, "by hand") {
		d.T.Error("the plan takes the code of a failed release for a change by hand")
	}

	for _, match := range plannedTime.FindAllStringSubmatch(strings.Join(strings.Fields(out), " "), -1) {
		moment := match[2]
		if len(moment) == len(time.TimeOnly) {
			moment = step.began.Format(time.DateOnly) + " " + moment
		}

		step.planned[match[1]], err = time.ParseInLocation(time.DateTime, moment, time.Local)
		d.Check(err)
	}

	for _, s := range rowStores {
		if at := step.planned[s.name]; at.Before(since.Truncate(time.Second)) {
			d.T.Fatalf("the plan takes %s back to %s, want a time from %s on", s.name, at, since)
		}
	}
	return step
}

// readConfirmed waits until a store has confirmed rows that were sent after since, and returns all confirmed rows.
func (d databasesLab) readConfirmed(store string, since time.Time) (rows []sentRow) {
	d.T.Helper()
	const newRows = 10
	d.WaitFor(2*time.Minute, store+" confirms new rows", func(context.Context) error {
		notes, err := os.ReadFile(filepath.Join(d.confirmed, store))
		if err != nil {
			return err
		}

		rows = nil
		for line := range strings.Lines(string(notes)) {
			var sent, confirmed int64
			if _, err := fmt.Sscanf(line, "%d %d\n", &sent, &confirmed); err != nil {
				return err
			}
			rows = append(rows, sentRow{time.Unix(0, sent), time.Unix(0, confirmed)})
		}

		if len(rows) < newRows || rows[len(rows)-newRows].sent.Before(since) {
			return fmt.Errorf("it has confirmed %d in all", len(rows))
		}
		return nil
	})
	return rows
}

// readRows checks the integrity of a stack's store, and returns its rows. Those of the worker are its jobs.
func (d databasesLab) readRows(stack string, s rowStore) rowSet {
	d.T.Helper()
	rows := rowSet{}
	read := func(service, script string) {
		d.WaitFor(time.Minute, stack+"_"+service+" is sound", func(ctx context.Context) error {
			out, err := d.Shoal(ctx, 1, "exec", stack+"_"+service+".1", "sh", "-c", script)
			if err != nil {
				return fmt.Errorf("%w\n%.1000s", err, out)
			}

			for field := range strings.FieldsSeq(out) {
				var n int64
				if _, err := fmt.Sscan(field, &n); err != nil {
					return fmt.Errorf("the row %q: %w", field, err)
				}
				rows[n] = true
			}
			return nil
		})
	}

	if s.name == "worker" { // in the order in which a job travels, so that none slips through
		read("redis", "redis-cli -e lrange jobs 0 -1 && redis-cli -e lrange taken 0 -1")
	}
	read(s.name, s.list)
	return rows
}

// readSetAside starts the stack on a copy of the data that each restore has set aside, and returns the rows by store.
func (d databasesLab) readSetAside() map[string][]rowSet {
	d.T.Helper()
	found := map[string][]rowSet{}
	for _, e := range d.InspectTimeline("shop") {
		if e.Kind != shoalapi.TimelineSetAside || !strings.Contains(e.Summary, "by a restore") {
			continue
		}

		copies := d.T.TempDir()
		for _, v := range e.Volumes {
			store, _, _ := strings.Cut(strings.TrimPrefix(v.Name, "shop_"), "@")
			d.RunOn(1, fmt.Sprintf("cp -a %s %s/%s", d.dataDir(v.Name), copies, store))
		}

		d.T.Setenv("DATA", copies+"/")
		stack := "copy" + filepath.Base(copies)
		d.CLI(1, "deploy", "--detach", "-p", stack, "-f", filepath.Join(d.project, "compose.yaml"))
		d.T.Setenv("DATA", "")
		for _, s := range rowStores {
			found[s.name] = append(found[s.name], d.readRows(stack, s))
		}
		d.CLI(1, "stack", "rm", stack)
	}
	return found
}

// checkRows compares each store with the confirmed rows. The restores are those that today's data has been through.
func (d databasesLab) checkRows(event string, restores ...stepBack) {
	d.T.Helper()
	since := time.Now()
	setAside := d.readSetAside()

	for _, s := range rowStores {
		confirmed := d.readConfirmed(s.name, since)
		rows := d.readRows("shop", s)

		var onlyAside int
		faults := map[string][]string{}
		for _, r := range confirmed {
			n, fault := r.sent.UnixNano(), ""
			switch {
			case rows[n] && slices.ContainsFunc(restores, func(b stepBack) bool { return b.drops(s.name, r) }):
				fault = "has rows from after the time in the plan"
			case rows[n]:
			case !slices.ContainsFunc(setAside[s.name], func(aside rowSet) bool { return aside[n] }):
				fault = "has lost rows from all disks"
			case !slices.ContainsFunc(restores, func(b stepBack) bool { return !b.keeps(s.name, r) }):
				fault = "lacks rows that no plan has dropped"
			default:
				onlyAside++
			}

			if fault != "" {
				faults[fault] = append(faults[fault], r.sent.Format("15:04:05.000"))
			}
		}

		for fault, times := range faults {
			d.T.Errorf("after %s, %s %s: %v", event, s.name, fault, times)
		}
		d.T.Logf("after %s, %s has confirmed %d rows, and %d are set aside", event, s.name, len(confirmed), onlyAside)
	}
	d.T.Logf("the disk: %s", d.RunOn(1, "df -m --output=used,avail "+d.Host(1).Data+" | tail -1"))
}
