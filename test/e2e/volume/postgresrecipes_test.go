package volume_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// The headings of the recipes in docs/guides/databases.md, and the time that the first restores.
const (
	restoreRecipe    = "Restore a database to five minutes ago: point-in-time recovery"
	lostServerRecipe = "Restore PostgreSQL after its server is lost"
	upgradeRecipe    = "Upgrade PostgreSQL to a new major version"
	rollbackRecipe   = "Roll back a failed PostgreSQL upgrade"

	guideTime = "2027-01-04 14:29 +01:00"
)

// recipeApplication is a service for the example, whose commands connect with a role and a password of their own.
const recipeApplication = `
services:
  web:
    image: python:3.11
    command: sleep infinity
    stop_signal: SIGKILL
    environment: {PGHOST: db, PGUSER: app, PGPASSWORD: app-password, PGDATABASE: orders}
    depends_on: {db: {condition: service_healthy}}
`

// asCompose turns the guide's commands into those that the example's README gives for Docker Compose.
var asCompose = strings.NewReplacer(
	"shoal volume backup shop_archive", "docker-compose exec -T db pitr prepare",
	"shoal deploy --allow data", "docker-compose up -d --wait",
	"shoal deploy", "docker-compose up -d --wait",
	"shoal compose start", "docker-compose start --wait",
	"shoal service run shop_db", "docker-compose run --rm db",
	"shoal compose", "docker-compose",
)

// TestPostgresGoesBackInTime follows the guide's point-in-time recovery with examples/postgres-pitr: after mistakes,
// after the loss of the database's node, and after the loss of the whole swarm.
func TestPostgresGoesBackInTime(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(2, 1)
	r := newRecipeLab(tl)
	r.run("echo sesame >password; shoal backup create --password-file password offsite $PWD/../backups")
	r.run("shoal node update --availability pause node1")
	r.deploy()
	r.run("shoal node update --availability active node1")

	r.goBackAndForth()
	r.goBackToCheckpoint()
	r.checkRefusals()
	r.checkFullArchive()
	r.checkPruning()
	r.loseServers()
}

// TestPostgresMajorUpgrade follows the guide from PostgreSQL 15 to 17, back, and to 17 again.
func TestPostgresMajorUpgrade(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	r := newRecipeLab(tl)
	r.addApplication()
	r.run("shoal backup create offsite $PWD/../backups")
	r.deploy()
	r.run("shoal stack protect shop")

	r.failUpgrades()
	r.upgradeTwice()
}

// TestPostgresRecipesUnderCompose follows both recipes with Docker Compose and dockerd.
func TestPostgresRecipesUnderCompose(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	e2e.NeedCondaProgram(tl, "compose5", "docker-compose")
	if _, err := tl.DockerVersion(t.Context()); err != nil {
		need.Missing(t, "%v", err)
	}
	tl.Check(tl.StopDaemon(t.Context(), 1))
	tl.Check(tl.StartDocker(t.Context(), 1))

	r := newRecipeLab(tl)
	r.usesCompose = true
	r.addApplication()
	r.deploy()

	r.upgradeTwice()
}

// recipeLab is a user with a copy of examples/postgres-pitr, who types the commands of the guide to databases.
type recipeLab struct {
	*e2e.TestLab
	dir, guide  string
	host        int // the manager that gets the commands
	usesCompose bool
}

func newRecipeLab(tl *e2e.TestLab) *recipeLab {
	tl.NeedSoftware()
	guide, err := os.ReadFile(filepath.Join(tl.Root, "docs/guides/databases.md"))
	tl.Check(err)

	r := &recipeLab{TestLab: tl, dir: filepath.Join(tl.T.TempDir(), "shop"), guide: string(guide), host: 1}
	r.Check(os.CopyFS(r.dir, os.DirFS(filepath.Join(r.Root, "examples/postgres-pitr"))))

	// A scheduled backup would save rows that the tests expect to be lost.
	r.editComposeFile("*/15 * * * *", "0 0 29 2 *")
	return r
}

func replaceOnce(t *testing.T, text, old, replacement string) string {
	t.Helper()
	if count := strings.Count(text, old); count != 1 {
		t.Fatalf("got %q %d times, want it once in:\n%s", old, count, text)
	}
	return strings.Replace(text, old, replacement, 1)
}

func (r *recipeLab) writeFile(name, text string) {
	r.Check(os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o644))
}

func (r *recipeLab) editComposeFile(old, replacement string) {
	text, err := os.ReadFile(filepath.Join(r.dir, "compose.yaml"))
	r.Check(err)
	r.writeFile("compose.yaml", replaceOnce(r.T, string(text), old, replacement))
}

func (r *recipeLab) addApplication() {
	if _, err := os.Stat(filepath.Join(r.Root, lab.Software, "postgres-17")); err != nil {
		need.Missing(r.T, "no image of PostgreSQL 17: run make test-long")
	}
	r.editComposeFile("\nservices:\n", recipeApplication)
}

// readBlock returns a code block of a section of the guide. The first has the index 0.
func (r *recipeLab) readBlock(heading string, index int) string {
	r.T.Helper()
	_, section, _ := strings.Cut(r.guide, "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")

	blocks := e2e.CodeBlock.FindAllStringSubmatch(section, -1)
	if index >= len(blocks) {
		r.T.Fatalf("the section %q has %d code blocks, want at least %d", heading, len(blocks), index+1)
	}
	return blocks[index][1]
}

// try runs a command line in the project's folder, answers its question with yes, and returns both of its streams.
func (r *recipeLab) try(line string) (string, error) {
	ctx, cancel := context.WithTimeout(r.T.Context(), e2e.FirstDeployTimeout)
	defer cancel()

	socket := r.Host(r.host).Socket
	if r.usesCompose {
		socket, line = r.Host(r.host).DockerSocket(), asCompose.Replace(line)
	}

	cmd := r.Command(ctx, r.host, "sh", "-ec", line)
	cmd.Dir, cmd.Stdin = r.dir, strings.NewReader("y\n")
	cmd.Env = []string{
		fmt.Sprintf("PATH=%[1]s/bin:%[1]s/bin/compose5/bin:%s", r.Root, os.Getenv("PATH")),
		"HOME=" + filepath.Dir(r.dir),
		"DOCKER_HOST=unix://" + socket,
	}

	began := time.Now()
	out, err := cmd.CombinedOutput()
	r.T.Logf("%.1f s: %s\n%s", time.Since(began).Seconds(), line, out)
	return strings.TrimSpace(string(out)), err
}

func (r *recipeLab) run(line string) string {
	r.T.Helper()
	out, err := r.try(line)
	if err != nil {
		_, _ = r.try("shoal compose logs --tail 30 db") // for the test's log
		r.T.Fatalf("%s: %v", line, err)
	}
	return out
}

func (r *recipeLab) wantFailure(line, reason string) {
	r.T.Helper()
	if out, err := r.try(line); err == nil || !strings.Contains(out, reason) {
		r.T.Fatalf("%s: got %v, want a failure with %q", line, err, reason)
	}
}

// follow runs the commands of a block one by one, so that each can ask its question.
func (r *recipeLab) follow(block string) {
	r.T.Helper()
	for line := range strings.Lines(strings.NewReplacer("&&\n", "&&", "|\n", "|").Replace(block)) {
		r.run(strings.TrimSpace(line))
	}
}

// pasteAndFail runs a block that must fail. Like a user's shell, it goes on after a command has failed.
func (r *recipeLab) pasteAndFail(block, reason string) {
	r.T.Helper()
	r.wantFailure("set +e\n"+block, reason)
}

func (r *recipeLab) wantStopped(service string) {
	r.T.Helper()
	if _, err := r.try("shoal compose exec -T " + service + " true"); err == nil {
		r.T.Fatalf("%s runs, want it stopped", service)
	}
}

func (r *recipeLab) query(sql string) string {
	r.T.Helper()
	return r.run(`shoal compose exec -T db psql -U postgres -qAtc "` + sql + `" orders`)
}

func (r *recipeLab) inDatabase(script string) string {
	r.T.Helper()
	return r.run("shoal compose exec -T db sh -ec '" + script + "'")
}

func (r *recipeLab) insert(row string) { r.query("INSERT INTO items (name) VALUES ('" + row + "')") }
func (r *recipeLab) backUp()           { r.run("shoal volume backup shop_archive") }

const listRows = "SELECT string_agg(name, ' ' ORDER BY id) FROM items"

func (r *recipeLab) wantRows(want string) {
	r.T.Helper()
	if got := r.query(listRows); got != want {
		r.T.Fatalf("got the rows %q, want %q", got, want)
	}
}

// deploy starts the stack, backs it up, and then writes the row "a".
func (r *recipeLab) deploy() {
	if r.usesCompose {
		r.writeFile(".env", "DB_PASSWORD=first\n")
	} else {
		r.run("shoal env set --generate DB_PASSWORD")
	}

	r.run("shoal deploy")
	r.run(`shoal compose exec -T db psql -U postgres -c "CREATE ROLE app LOGIN PASSWORD 'app-password'" ` +
		`-c "CREATE DATABASE orders OWNER app"`)
	r.query("SET ROLE app; CREATE TABLE items (id serial PRIMARY KEY, name text)")
	r.backUp()
	r.insert("a")
}

// deleteRows makes the mistake, and returns a time just before it.
func (r *recipeLab) deleteRows() string {
	before := r.query("SELECT now()")
	r.query("DELETE FROM items")
	return before
}

func (r *recipeLab) restore(to string) {
	r.T.Helper()
	r.follow(replaceOnce(r.T, r.readBlock(restoreRecipe, 0), guideTime, to))
}

// goBackAndForth restores to a full minute, to a time on the new timeline, and to a time on an abandoned timeline.
func (r *recipeLab) goBackAndForth() {
	minute := time.Now().Truncate(time.Minute).Add(time.Minute)
	r.WaitFor(2*time.Minute, "the next minute begins", func(context.Context) error {
		if left := time.Until(minute); left > 0 {
			return fmt.Errorf("%s are left", left)
		}
		return nil
	})

	r.insert("b")
	abandoned := r.deleteRows()
	r.restore(minute.In(time.FixedZone("", 3600)).Format("2006-01-02 15:04 -07:00"))
	r.wantRows("a")

	r.insert("c")
	r.restore(r.deleteRows())
	r.wantRows("a c")

	r.restore(abandoned)
	r.wantRows("a b")

	r.insert("later")
	r.run("shoal compose restart db")
	r.editComposeFile("PITR_DAYS: 7", "PITR_DAYS: 8")
	r.run("shoal deploy")
	r.wantRows("a b later")
}

// goBackToCheckpoint takes the database and its archive back together, and restores to a time after that.
func (r *recipeLab) goBackToCheckpoint() {
	const required = "\n      shoal.checkpoint: 24h\n      shoal.freeze: 60s"
	r.editComposeFile("shoal.backup: none", "shoal.backup: none"+required)
	r.editComposeFile("shoal.keep: 7d,4w", "shoal.keep: 7d,4w"+required)

	rows := r.query(listRows)
	r.run("echo >>pitr; shoal deploy")
	r.insert("undone")
	r.backUp()
	r.run("shoal stack rollback --with-data --yes shop")

	// PostgreSQL now writes other WAL under the names that it had archived before the rollback.
	r.insert("redone")
	r.backUp()
	r.restore(r.deleteRows())
	r.wantRows(rows + " redone")
}

// checkRefusals tries restores that must leave the database as it is, and a start without the database's files.
func (r *recipeLab) checkRefusals() {
	const restore = "shoal service run shop_db pitr restore "
	rows := r.query(listRows)
	r.wantFailure(restore+"latest", "stop it first")
	r.wantFailure("shoal compose exec -T db flock /archive/base pitr prepare", "another 'pitr prepare' is running")

	tooLate := replaceOnce(r.T, r.readBlock(restoreRecipe, 0), guideTime, "tomorrow")
	r.pasteAndFail(tooLate, "recovery ended before configured recovery target was reached")
	r.wantStopped("db")

	r.wantFailure(restore+"yesterday", "no base backup from before")
	r.wantFailure(restore+"teatime", "invalid date")
	r.wantFailure(restore+"''", "usage")
	r.wantFailure("shoal service run shop_db env PGDATA=/tmp/empty pitr serve", "an archive, but no database")

	r.run("shoal compose start")
	r.wantRows(rows)
}

// checkFullArchive lets the next WAL file meet a full disk. The backup must fail, and work again when there is room.
func (r *recipeLab) checkFullArchive() {
	r.insert("full")
	file := "/archive/wal/" + r.query("SELECT pg_walfile_name(pg_current_wal_lsn())") + ".gz"
	r.inDatabase("ln -s /dev/full " + file)
	r.wantFailure("shoal volume backup shop_archive", "cannot archive its WAL")

	// A full disk leaves the beginning of the file.
	r.inDatabase(fmt.Sprintf("rm %[1]s; gzip </bin/bash | head -c 999 >%[1]s; chown postgres %[1]s", file))
	r.WaitFor(2*time.Minute, "the backup works again", func(context.Context) error {
		_, err := r.try("shoal volume backup shop_archive")
		return err
	})

	rows := r.query(listRows)
	r.restore(r.deleteRows())
	r.wantRows(rows)
}

// checkPruning lets all base backups grow old, and then takes a file out of the WAL.
func (r *recipeLab) checkPruning() {
	const listTimelines = `cd /archive/wal; ls | grep -v history | cut -c 1-8 | uniq`
	timelines := strings.Fields(r.inDatabase(listTimelines))
	wantBases := func(want int) {
		r.T.Helper()
		if got := strings.Fields(r.inDatabase("ls /archive/base")); len(got) != want {
			r.T.Fatalf("got the base backups %q, want %d", got, want)
		}
	}

	// The last of the old base backups stays, because the days since then need it.
	r.inDatabase(`cd /archive/base; for file in *; do mv $file 2001${file#????}; done`)
	r.insert("pruned")
	r.backUp()
	wantBases(2)
	if got, want := r.inDatabase(listTimelines), timelines[len(timelines)-1]; got != want {
		r.T.Fatalf("got WAL of the timelines %q, want only %s of %s", got, want, timelines)
	}

	r.backUp()
	wantBases(2)

	r.insert("gap")
	file := r.query("SELECT pg_walfile_name(pg_current_wal_lsn())")
	r.backUp()
	r.insert("behind")
	r.backUp()
	r.inDatabase("rm /archive/wal/" + file + ".gz")

	r.run("shoal compose stop")
	r.wantFailure("shoal service run shop_db pitr restore latest", "missing or damaged")
	r.run("shoal compose start")

	r.backUp()
	wantBases(3)
}

// loseServers loses the database's node, and then the only manager.
func (r *recipeLab) loseServers() {
	// Only the rows of the last backup outlive the node.
	rows := r.query(listRows)
	r.insert("saved")
	r.backUp()
	r.insert("unsaved")
	r.Check(r.Kill(r.T.Context(), 2))
	r.WaitNodeStatus(1, 2, "Down", time.Minute)
	r.follow(r.readBlock(lostServerRecipe, 0))
	r.wantRows(rows + " saved")

	// The last backup has the mistake, and the restore goes to a time before it.
	r.insert("moved")
	before := r.deleteRows()
	r.backUp()
	r.WaitSaved(1)
	r.Check(r.Kill(r.T.Context(), 1))

	r.host = 3
	r.wantFailure("shoal swarm restore --yes --place $PWD/../backups --password-file password --advertise-addr "+
		r.Host(3).Addr, "shop_data")
	rest := replaceOnce(r.T, r.readBlock(lostServerRecipe, 0), "shoal volume restore --to node1 shop_archive\n", "")
	r.follow(replaceOnce(r.T, rest, "latest", "'"+before+"'"))
	r.wantRows(rows + " saved moved")
}

// failUpgrades pastes the upgrade with half a dump, and with a dump that fails. The application must not start.
func (r *recipeLab) failUpgrades() {
	load := r.readBlock(upgradeRecipe, 2)
	r.follow(r.readBlock(upgradeRecipe, 0))
	r.writeFile("compose.override.yaml", r.readBlock(upgradeRecipe, 1))
	r.run(`sed -i '/name:/s/17/17failed/' compose.override.yaml`)

	r.run(`mv ~/all.sql whole.sql; sed '/^COPY/q' whole.sql >~/all.sql`)
	r.pasteAndFail(load, "")
	r.wantStopped("web")

	r.run(`sed 's/^CREATE TABLE/CREATE FABLE/' whole.sql >~/all.sql`)
	r.pasteAndFail(load, "syntax error")
	r.wantStopped("web")

	r.run("rm compose.override.yaml")
	r.follow(r.readBlock(rollbackRecipe, 0))
	r.wantRows("a")
}

// upgradeTwice upgrades, goes back because the application fails, upgrades again, and restores the new version.
func (r *recipeLab) upgradeTwice() {
	inApplication := func(sql string) string {
		return `shoal compose exec -T web python -c 'import psycopg, sys; ` +
			`psycopg.connect(autocommit=True).execute(sys.argv[1])' "` + sql + `"`
	}
	upgrade := func(edit string) {
		r.follow(r.readBlock(upgradeRecipe, 0))
		r.writeFile("compose.override.yaml", edit)
		r.follow(r.readBlock(upgradeRecipe, 2))
		r.wantVersion("17")
	}

	// PostgreSQL 17 has dropped this column.
	report := inApplication("SELECT checkpoints_timed FROM pg_stat_bgwriter")
	r.run(report)

	edit := r.readBlock(upgradeRecipe, 1)
	upgrade(edit)
	r.run(inApplication("INSERT INTO items (name) VALUES ('left')"))
	r.wantRows("a left")
	r.wantFailure(report, "does not exist")

	r.run("rm compose.override.yaml")
	r.follow(r.readBlock(rollbackRecipe, 0))
	r.wantVersion("15")
	r.run(report)
	r.run(inApplication("INSERT INTO items (name) VALUES ('back')"))
	r.restore(r.deleteRows())
	r.wantRows("a back")

	// This time the image creates the application's database, which the dump has too.
	edit = replaceOnce(r.T, edit, "postgres:17\n", "postgres:17\n    environment: {POSTGRES_DB: orders}\n")
	r.guide = replaceOnce(r.T, r.guide, "CREATE DATABASE postgres ", "CREATE DATABASE orders ")
	upgrade(strings.NewReplacer("data17", "data17b", "archive17", "archive17b").Replace(edit))
	r.run(inApplication("INSERT INTO items (name) VALUES ('new')"))
	r.wantRows("a back new")

	// A load into a volume that has the data already, as after a name was used again, must stop.
	r.pasteAndFail(r.readBlock(upgradeRecipe, 2), "already exists")

	if r.usesCompose {
		r.backUp()
	} else {
		r.guide = strings.ReplaceAll(r.guide, "shop_archive", "shop_archive17b")
		r.run("shoal volume backup shop_archive17b")
	}
	r.restore(r.deleteRows())
	r.wantRows("a back new")
}

func (r *recipeLab) wantVersion(major string) {
	r.T.Helper()
	if got := r.query("SHOW server_version"); !strings.HasPrefix(got, major+".") {
		r.T.Fatalf("got PostgreSQL %s, want %s", got, major)
	}
}
