package swarm

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The application has its database and its uploads at these paths. Both volumes have a file "rows", with a number for
// each write. The database also has "schema", with each version of the code whose migration it has seen.
const (
	rowsPath    = "/data"
	uploadsPath = "/uploads"
)

// appData is what the oracle knows of the application's data. It checks two rules:
//
//   - "Live" is never said while the schema is older than the code.
//   - No confirmed row disappears unless a person has agreed to that.
type appData struct {
	ledgers map[string]*ledger // by path

	// schema is what the database had when it last ran. A stack without a database has an external one, which is this.
	schema []int
	// pending has the migrations that have ended while the database was away.
	pending []int
	// mayBeOlder is set while the user has replaced the data without the code, which then restarts on it.
	mayBeOlder bool
	// mayDowngrade is set while the user goes back to an earlier revision; see checkFormatLocked.
	mayDowngrade bool
	// hasDeleted has the versions whose migration has deleted the rows. Whoever releases one agrees to that only once.
	hasDeleted map[int]bool
}

func newAppData() appData {
	return appData{ledgers: map[string]*ledger{rowsPath: {}, uploadsPath: {}}, hasDeleted: map[int]bool{}}
}

// ledger has everything that the visitors were told of one path.
type ledger struct {
	history []rowsAtTime
	// losses has what was found in place of the confirmed rows, and agreed the times to which the user has agreed to go
	// back. Both are cleared after each step.
	losses []rowsAtTime
	agreed []time.Time
	// restored has the losses of earlier steps.
	restored []rowsAtTime
}

type rowsAtTime struct {
	rows string
	at   time.Time
}

func (l *ledger) rowsAt(at time.Time) string {
	for _, entry := range slices.Backward(l.history) {
		if !entry.at.After(at) {
			return entry.rows
		}
	}
	return ""
}

// hadAround reports whether these were the rows at about that time. Clients print whole seconds.
func (l *ledger) hadAround(at time.Time, rows string) bool {
	// Restored rows may be copied before the first visitor has seen them.
	for _, found := range l.restored {
		if found.rows == rows && l.rowsAt(at) == l.rowsAt(found.at.Add(-1)) {
			return true
		}
	}

	return l.rowsAt(at.Add(-time.Second)) == rows || slices.ContainsFunc(l.history, func(entry rowsAtTime) bool {
		return entry.at.Sub(at).Abs() <= time.Second && entry.rows == rows
	})
}

// mountedVolume is a volume in a running container. It is zero if no such container runs.
type mountedVolume struct {
	host   *host
	volume string
	// visit notes a connection to the container.
	visit func()
}

func (m mountedVolume) isWritable() bool {
	return m.host != nil && m.host.currentEngine() != nil && !m.host.isFrozen(m.volume)
}

func (m mountedVolume) read(file string) string {
	data, _ := os.ReadFile(filepath.Join(m.host.dataDir(m.volume), file)) // a new volume has no files
	return string(data)
}

// write is a client's write, through a connection to the container.
func (m mountedVolume) write(file, text string) {
	m.visit()
	m.writeFromInside(file, text)
}

func (m mountedVolume) writeFromInside(file, text string) {
	if err := os.WriteFile(filepath.Join(m.host.dataDir(m.volume), file), []byte(text), 0o600); err != nil {
		m.host.world.failf("a running task cannot write: %v", err)
	}
}

// findMount returns the volume that production has at a path.
func (o *stackOracle) findMount(path string) mountedVolume {
	for _, h := range o.world.hosts {
		for _, c := range h.runningTasks() {
			for _, m := range c.Mounts {
				if m.Destination == path && !o.parseContainer(c.Image, c.Labels).isOfPreview() {
					return mountedVolume{h, m.Name, func() { o.visited.Store(c.ID, true) }}
				}
			}
		}
	}
	return mountedVolume{}
}

// runVisitors adds a row and an upload every other second, until ctx is done.
func (o *stackOracle) runVisitors(ctx context.Context) {
	// A fake container cannot be frozen or killed in the middle of a write, so visitors come when nothing else happens.
	time.Sleep(137 * time.Nanosecond)

	for n := 1; ctx.Err() == nil; n++ {
		o.mu.Lock()
		if len(o.data.pending) > 0 {
			o.updateSchemaLocked()
		}
		for path, l := range o.data.ledgers {
			if m := o.findMount(path); m.isWritable() {
				l.confirm(m, fmt.Sprintf("%s%d ", l.readRows(m), n))
			}
		}
		o.mu.Unlock()

		time.Sleep(2 * time.Second)
	}
}

// readRows returns a volume's rows, and notes a loss if they are not the confirmed ones.
func (l *ledger) readRows(m mountedVolume) string {
	rows, want := m.read("rows"), l.rowsAt(time.Now())
	if rows != want {
		m.host.world.tracef("    %s on %s has %s, and not %s", m.volume, m.host.name, countRows(rows), countRows(want))
		l.losses = append(l.losses, rowsAtTime{rows, time.Now()})
	}
	return rows
}

func (l *ledger) confirm(m mountedVolume, rows string) {
	m.write("rows", rows)
	l.history = append(l.history, rowsAtTime{rows, time.Now()})
}

func countRows(rows string) string { return fmt.Sprint(strings.Count(rows, " "), " rows") }

// updateSchemaLocked reads the schema from the database's volume, and applies the migrations that have ended.
func (o *stackOracle) updateSchemaLocked() {
	d := &o.data
	if !o.app.HasDatabase {
		d.schema, d.pending = append(d.schema, d.pending...), nil
		return
	}

	m := o.findMount(rowsPath)
	if !m.isWritable() {
		return
	}

	d.schema = nil
	for field := range strings.FieldsSeq(m.read("schema")) {
		code, _ := strconv.Atoi(field) // a damaged file has no migration that any code needs
		d.schema = append(d.schema, code)
	}

	for _, code := range d.pending {
		if slices.Contains(d.schema, code) {
			continue
		}

		d.schema = append(d.schema, code)
		m.write("schema", fmt.Sprint(m.read("schema"), " ", code))
		if o.traits[code] == deletesRows {
			o.deleteRowsLocked(m, code)
		}
	}
	d.pending = nil
}

func (o *stackOracle) deleteRowsLocked(m mountedVolume, code int) {
	l := o.data.ledgers[rowsPath]
	if rows := l.readRows(m); o.data.hasDeleted[code] {
		o.world.failf("the migration of code %d has run again unasked, and deleted %s", code, countRows(rows))
	}

	o.data.hasDeleted[code] = true
	l.confirm(m, "")
}

// lacksMigrationLocked reports whether the schema is older than a version of the code.
func (o *stackOracle) lacksMigrationLocked(code int) bool {
	o.updateSchemaLocked()
	covers := func(migrated int) bool { return migrated >= code }
	return o.app.Migration != "" && !slices.ContainsFunc(slices.Concat(o.data.schema, o.data.pending), covers)
}

var (
	saysLive = regexp.MustCompile(`Revision \d+ is live|revision \d+: live|Nothing has changed`)
	// goesBackTo matches the plans of `stack restore`, `stack rollback --with-data` and `volume restore`.
	goesBackTo = regexp.MustCompile(stackName + `_(\w+) (?:on \w+ goes back to|as of) (?:[\d-]+ )?([\d:]{8})`)
)

// readOutput checks what a client prints. The user agrees to the times that a plan names, and to no others.
func (o *stackOracle) readOutput(text string) {
	if plan := goesBackTo.FindStringSubmatch(text); plan != nil {
		path := rowsPath
		if plan[1] == "uploads" {
			path = uploadsPath
		}

		// A run takes less than a day.
		at := time.Now().Truncate(time.Second)
		for at.Format(time.TimeOnly) != plan[2] && at.After(o.world.start) {
			at = at.Add(-time.Second)
		}
		o.agreeToGoBack(path, at)
	}

	if said := saysLive.FindString(text); said != "" {
		o.checkSchema(said)
	}
}

// checkSchema checks that the database has the migrations of the code that serves.
func (o *stackOracle) checkSchema(said string) {
	running := o.listRunning(func(c appContainer) bool { return c.service == "web" && !c.isMigration })

	o.mu.Lock()
	defer o.mu.Unlock()
	for _, c := range running {
		if !o.askedFor[c.code] && o.lacksMigrationLocked(c.code) {
			o.world.failf("a client says %q while code %d runs on the migrations %v", said, c.code, o.data.schema)
		}
	}
}

// agreeToGoBack lets a path have its rows of that time again, during this step. The zero time stands for no rows.
func (o *stackOracle) agreeToGoBack(path string, at time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()

	l := o.data.ledgers[path]
	l.agreed = append(l.agreed, at)
}

func (o *stackOracle) allowOlderData(isAllowed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.data.mayBeOlder = isAllowed
}

// checkWentBack checks that all paths have got their rows of an earlier time during this step.
func (o *stackOracle) checkWentBack() {
	o.mu.Lock()
	defer o.mu.Unlock()

	for path, l := range o.data.ledgers {
		if len(l.losses) == 0 || l.losses[len(l.losses)-1].rows == "" {
			o.world.failf("%s has not got its earlier rows back", path)
		}
	}
}

// checkLosses checks that the user has agreed to each loss of rows since the last call.
func (o *stackOracle) checkLosses() {
	o.mu.Lock()
	defer o.mu.Unlock()

	for path, l := range o.data.ledgers {
		for _, loss := range l.losses {
			if !slices.ContainsFunc(l.agreed, func(at time.Time) bool { return l.hadAround(at, loss.rows) }) {
				o.world.failf("at %.0fs, %s had %s instead of the confirmed %s, and nobody had agreed to that",
					loss.at.Sub(o.world.start).Seconds(), path, countRows(loss.rows),
					countRows(l.rowsAt(loss.at.Add(-1))))
			}
		}

		l.restored = append(l.restored, l.losses...)
		l.losses, l.agreed = nil, nil
	}
}

// findLastLoss returns when a path was last found with other rows during this step, or the zero time.
func (o *stackOracle) findLastLoss(path string) time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()

	if losses := o.data.ledgers[path].losses; len(losses) > 0 {
		return losses[len(losses)-1].at
	}
	return time.Time{}
}
