package volume_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

const pgbench = "/usr/lib/postgresql/15/bin/pgbench"

// megabytesPerScale is what one unit of pgbench's scale takes with a fill factor of 10.
const megabytesPerScale = 130

// busyStack has few buffers, so that PostgreSQL writes to all its files within seconds, as it does after hours of load.
const busyStack = `services:
  db:
    image: postgres:15
    command: postgres -c shared_buffers=4MB -c max_wal_size=256MB
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 5s, timeout: 20s, start_period: 5m}
  web:
    image: hello:${VERSION:-1}
volumes:
  data:
    labels: {shoal.checkpoint: 24h}
`

var proposedFreeze = regexp.MustCompile(`volume\s+update\s+--freeze\s+(\w+)`)

// busyLab is a small server with a database under load.
type busyLab struct{ *e2e.TestLab }

// TestABusyDatabaseStaysProtected backs up PostgreSQL and takes its checkpoint under pgbench, on ext4 with 1 GB of
// memory. It raises --freeze only as Shoal proposes. SHOAL_DATA_MB sets the size; 5000 needs 16 GB of disk.
func TestABusyDatabaseStaysProtected(t *testing.T) {
	need.Programs(t, "restic")
	megabytes := int64(testsize.Megabytes(t, 150))
	if megabytes < 15 {
		t.Fatalf("SHOAL_DATA_MB is %d, want at least 15", megabytes)
	}

	server := &lab.SmallServer{Disk: (megabytes*12/5 + 3000) << 20, Inodes: 1 << 17}
	b := busyLab{e2e.NewLabWith(t, lab.Options{Nodes: 1, Small: server})}
	b.NeedSoftware()
	b.CreateSwarm(1, 1)

	file := filepath.Join(t.TempDir(), "compose.yaml")
	b.Check(os.WriteFile(file, []byte(busyStack), 0o644))
	deploy := []string{"stack", "deploy", "--wait", "-c", file, "shop"}
	b.followProposals(deploy...)

	// The pause depends on the size of the files, which a low fill factor reaches with a tenth of the rows.
	b.followProposals("exec", "shop_db.1", pgbench, "-U", "postgres", "-i", "-I", "dtGp", "--fillfactor", "10",
		"-s", fmt.Sprint(max(1, megabytes/megabytesPerScale)), "postgres")
	size, err := b.query("select pg_size_pretty(pg_database_size('postgres'))")
	b.Check(err)
	t.Logf("the database has %s", size)

	b.CLI(1, "service", "create", "--name", "load", "--network", "shop_default", "--restart-condition", "none",
		"--env", "PGPASSWORD=secret", "--entrypoint", pgbench, "postgres:15",
		"-h", "db", "-U", "postgres", "-n", "-c", "4", "-R", "50", "-T", "86400", "-P", "5", "postgres")
	b.waitForTransactions()

	// A small database fits into the default freeze, so it gets one that nothing fits into.
	isSmall, firstFreeze := megabytes <= 500, "2s"
	if isSmall {
		firstFreeze = "1ms"
	}

	b.CLI(1, "backup", "create", "local", filepath.Join(b.Host(1).Dir, "repo"))
	b.CLI(1, "volume", "update", "--freeze", firstFreeze, "--backup", "local", "shop_data")
	b.waitForFirstBackup()

	if isSmall {
		b.CLI(1, "volume", "update", "--freeze", firstFreeze, "shop_data")
	}
	t.Setenv("VERSION", "2")
	b.followProposals(deploy...)
	checkpoints := b.InspectShop(1).Checkpoints
	if len(checkpoints) != 1 {
		t.Fatalf("got the checkpoints %+v, want one", checkpoints)
	}
	t.Logf("the checkpoint took %s", checkpoints[0].Took)

	b.waitForTransactions()
	if log := b.ReadLog(1, "load"); regexp.MustCompile(`abort|error|[1-9]\d* failed`).MatchString(log) {
		t.Fatalf("transactions have failed:\n%s", log)
	}
	b.CLI(1, "service", "rm", "load")

	if isSmall { // the disk has no room for a third copy of a large database
		b.followProposals("stack", "rollback", "--with-data", "--yes", "shop")
		b.waitForBalancedBooks()
		b.followProposals("volume", "restore", "--yes", "shop_data")
		b.waitForBalancedBooks()
	}
}

// followProposals runs a slow command, and repeats it with each freeze that its error proposes.
func (b busyLab) followProposals(args ...string) {
	b.T.Helper()
	ctx, cancel := context.WithTimeout(b.T.Context(), 30*time.Minute)
	defer cancel()

	for {
		began := time.Now()
		out, err := b.Shoal(ctx, 1, args...)
		b.T.Logf("shoal %s %s took %s:\n%s", args[0], args[1], time.Since(began).Round(time.Second), out)
		if err == nil {
			return
		}
		b.acceptProposal(err.Error())
	}
}

// acceptProposal sets the freeze that a failure proposes. Proposals rise, and end at the highest limit.
func (b busyLab) acceptProposal(failure string) {
	b.T.Helper()
	match := proposedFreeze.FindStringSubmatch(failure)
	if match == nil {
		b.T.Fatalf("a failure without a proposal: %s", failure)
	}

	b.T.Log(failure)
	b.CLI(1, "volume", "update", "--freeze", match[1], "shop_data")
}

// waitForFirstBackup asks the API, because a client in a loop would take the CPU from the backup.
func (b busyLab) waitForFirstBackup() {
	lastFailure := ""
	b.WaitFor(30*time.Minute, "the first backup is tested", func(context.Context) error {
		var volumes []cluster.VolumeStatus
		_, body := b.CallAPI(1, http.MethodGet, "/shoal/v1/volumes", "")
		b.Check(json.Unmarshal([]byte(body), &volumes))

		i := slices.IndexFunc(volumes, func(v cluster.VolumeStatus) bool { return v.Name == "shop_data" })
		backup := volumes[i].Backup
		if failure := backup.Saved.Err + backup.Tested.Err; failure != "" && failure != lastFailure {
			lastFailure = failure
			b.acceptProposal(failure)
		}
		if backup.Tested.At.IsZero() {
			return fmt.Errorf("the last failure is %q", lastFailure)
		}

		b.T.Logf("the backup paused the database for %s", backup.Froze)
		return nil
	})
}

func (b busyLab) query(sql string) (string, error) {
	return b.TryCLI(1, "exec", "shop_db.1", "psql", "-U", "postgres", "-Atc", sql)
}

func (b busyLab) waitUntilTrue(what, sql string) {
	b.T.Helper()
	b.WaitFor(3*time.Minute, what, func(context.Context) error {
		if out, err := b.query(sql); out != "t" {
			return fmt.Errorf("the query returns %q (%v)", out, err)
		}
		return nil
	})
}

// waitForTransactions fails if pgbench has ended, as it does when it loses its connections.
func (b busyLab) waitForTransactions() {
	count, err := b.query("select count(*) from pgbench_history")
	b.Check(err)
	b.T.Logf("%s transactions so far", count)
	b.waitUntilTrue("pgbench goes on", "select count(*) > 300 + "+count+" from pgbench_history")
}

// waitForBalancedBooks checks that the data shows one moment: each transaction adds one amount to both tables.
func (b busyLab) waitForBalancedBooks() {
	b.waitUntilTrue("the accounts match their history",
		"select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)")
}
