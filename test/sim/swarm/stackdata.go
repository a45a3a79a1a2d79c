package swarm

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The application has its volumes at these paths. Each has a file "rows", with a number for each write. The database
// also has "schema", with each version of the code whose migration it has seen, and "password".
const (
	rowsPath    = "/data"
	uploadsPath = "/uploads"
	resultsPath = "/results"
)

// findPathOfVolume returns where the application mounts a volume.
func findPathOfVolume(name string) string {
	if path := "/" + strings.TrimPrefix(name, stackName+"_"); path == uploadsPath || path == resultsPath {
		return path
	}
	return rowsPath
}

// appData is what the oracle knows of the application's data.
type appData struct {
	ledgers map[string]*ledger // by path
	lastRow int
	// confirmed has the rows that some disk must have.
	confirmed map[string]bool

	// schema is what the database had when it last ran. A stack without a database has an external one, which is this.
	schema []int
	// pending has the migrations that have ended while the database was away.
	pending []int
	// mayBeOlder is set while the user has replaced the data without the code, which then restarts on it.
	mayBeOlder bool
	// mayDowngrade is set while the user goes back to an earlier revision, and downgraded has the versions that have
	// met newer files for that reason.
	mayDowngrade bool
	downgraded   map[int]bool
	// hasDeleted has the versions whose migration has deleted the rows. Whoever releases one agrees to that only once.
	hasDeleted map[int]bool
	// hasWritten has the versions that have changed data, apart from a log before they were ready.
	hasWritten map[int]bool
	// isDamaged means that a release has done something to the data that a person may want to take back.
	isDamaged bool
	// wasLive has the programs that have run in a live revision. isSuspect means that another one has written to a volume,
	// or connected to a service, since the stack was last live.
	wasLive   map[program]bool
	isSuspect bool
	// isCalledCompatible means that the user has said that all versions can read each other's files.
	isCalledCompatible bool
	// needsWarning means that a variable has gone back onto upgraded files, of which the deploy must tell.
	needsWarning bool
}

// program tells apart what a release can change in a container.
type program struct {
	version
	color string
}

func newAppData() appData {
	return appData{
		ledgers:    map[string]*ledger{rowsPath: {}, uploadsPath: {}, resultsPath: {}},
		confirmed:  map[string]bool{},
		downgraded: map[int]bool{},
		hasDeleted: map[int]bool{},
		hasWritten: map[int]bool{},
		wasLive:    map[program]bool{},
	}
}

// editData changes or reads what the oracle knows of the data.
func (o *stackOracle) editData(edit func(*appData)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	edit(&o.data)
}

// ledger has all that was confirmed of one path.
type ledger struct {
	history []rowsAtTime
	// losses has what was found in place of the confirmed rows, and agreed the times to which the user has agreed to go
	// back. Both are cleared once they have been compared.
	losses []rowsAtTime
	agreed []time.Time
	// agreedEarlier has the agreements that have ended. Their rows may have been replaced before any program saw them.
	agreedEarlier []time.Time
	// restored has the earlier losses.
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

// readRows returns a volume's rows, and notes a loss if they are not the confirmed ones.
func (l *ledger) readRows(p *appProcess, path string) string {
	rows, want := p.read(path, "rows"), l.rowsAt(time.Now())
	if rows != want {
		p.host.world.tracef("    %s on %s has %s, and not %s", path, p.host.name, countRows(rows), countRows(want))
		l.losses = append(l.losses, rowsAtTime{rows, time.Now()})
		l.history = append(l.history, rowsAtTime{rows, time.Now()})
	}
	return rows
}

func (l *ledger) writeRows(p *appProcess, path, rows string) {
	p.write(path, "rows", rows)
	l.history = append(l.history, rowsAtTime{rows, time.Now()})
}

func countRows(rows string) string { return fmt.Sprint(strings.Count(rows, " "), " rows") }

// confirmRow has a process add a row to a path.
func (o *stackOracle) confirmRow(p *appProcess, path string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if len(o.data.pending) > 0 {
		o.updateSchemaLocked()
	}

	o.data.lastRow++
	l, row := o.data.ledgers[path], strconv.Itoa(o.data.lastRow)
	l.writeRows(p, path, l.readRows(p, path)+row+" ")
	o.data.confirmed[row], o.data.hasWritten[p.code] = true, true
	o.data.noteContact(p)

	if o.app.has(smallDisk) && path == rowsPath {
		p.writeLargeFile()
	}
}

// noteContact notes that a process has written to a volume, or has connected to a service.
func (o *stackOracle) noteContact(p *appProcess) { o.editData(func(d *appData) { d.noteContact(p) }) }

func (d *appData) noteContact(p *appProcess) {
	d.isSuspect = d.isSuspect || p.isMigration || !d.wasLive[program{p.version, p.color}]
}

// noteDamage notes that a process has upgraded the files of its volume.
func (o *stackOracle) noteDamage(p *appProcess) {
	o.editData(func(d *appData) {
		if !p.isOfPreview() {
			d.isDamaged, d.hasWritten[p.code] = true, true
		}
	})
}

// checkDowngrade checks that a person has asked for a program that has just started on the files of a newer one.
func (o *stackOracle) checkDowngrade(p *appProcess, format int) {
	o.editData(func(d *appData) {
		d.downgraded[p.code] = d.downgraded[p.code] || d.mayDowngrade || d.isCalledCompatible
		switch {
		case d.downgraded[p.code], p.isOfPreview():
		case o.app.has(versionVariable) && p.service == "web": // the manual's exception for a changed variable
			d.downgraded[p.code], d.needsWarning = true, true
		default:
			o.reportf(ruleUpgradedData, "%s starts version %d on the files of version %d, unasked",
				p.task, p.code, format)
		}
	})
}

// updateSchemaLocked reads the schema from the database's volume, and applies the migrations that have ended.
func (o *stackOracle) updateSchemaLocked() {
	d := &o.data
	if o.app.has(externalDatabase) {
		d.schema, d.pending = append(d.schema, d.pending...), nil
		return
	}

	p := o.findWriter(rowsPath)
	if p == nil {
		return
	}

	d.schema = nil
	for field := range strings.FieldsSeq(p.read(rowsPath, "schema")) {
		code, _ := strconv.Atoi(field) // a damaged file has no migration that any code needs
		d.schema = append(d.schema, code)
	}

	for _, code := range d.pending {
		if slices.Contains(d.schema, code) {
			continue
		}

		d.schema = append(d.schema, code)
		p.accepted.Add(1)
		p.write(rowsPath, "schema", fmt.Sprint(p.read(rowsPath, "schema"), " ", code))
		if o.traits[code] == deletesRows {
			o.deleteRowsLocked(p, code)
		}
	}
	d.pending = nil
}

func (o *stackOracle) deleteRowsLocked(p *appProcess, code int) {
	d, l := &o.data, o.data.ledgers[rowsPath]
	rows := l.readRows(p, rowsPath)
	if d.hasDeleted[code] {
		o.reportf(ruleWrites, "the migration of code %d has run again unasked, and deleted %s", code, countRows(rows))
	}

	for row := range strings.FieldsSeq(rows) {
		delete(d.confirmed, row)
	}
	d.hasDeleted[code], d.hasWritten[code], d.isDamaged = true, true, true
	l.writeRows(p, rowsPath, "")
}

// lacksMigrationLocked reports whether the schema is older than a version of the code.
func (o *stackOracle) lacksMigrationLocked(code int) bool {
	o.updateSchemaLocked()

	// The schema of restored data is unknown until its database has started.
	if len(o.data.ledgers[rowsPath].agreed) > 0 && o.app.hasDatabaseService() && o.findWriter(rowsPath) == nil {
		return false
	}

	covers := func(migrated int) bool { return migrated >= code }
	return o.app.hasMigration() && !slices.ContainsFunc(slices.Concat(o.data.schema, o.data.pending), covers)
}

var (
	saysLive = regexp.MustCompile(`Revision \d+ is live|revision \d+: live|Nothing has changed`)
	// goesBackTo matches the plans of `stack restore`, `stack rollback --with-data` and `volume restore`.
	goesBackTo = regexp.MustCompile(stackName + `_(\w+) (?:on \w+ goes back to|as of) (?:[\d-]+ )?([\d:]{8})`)
)

// readOutput checks what a client prints. The user agrees to the times that a plan names, and to no others.
func (o *stackOracle) readOutput(text string) {
	for _, plan := range goesBackTo.FindAllStringSubmatch(text, -1) {
		// A run takes less than a day.
		at := time.Now().Truncate(time.Second)
		for at.Format(time.TimeOnly) != plan[2] && at.After(o.world.start) {
			at = at.Add(-time.Second)
		}
		o.agreeToGoBack(findPathOfVolume(plan[1]), at)
	}

	// That warning comes before the rollback begins, and on a terminal it is a question.
	if strings.Contains(joinLines(text), "repeat the damage that was undone") {
		o.editData(func(d *appData) {
			clear(d.hasDeleted)
			d.mayBeOlder = true
		})
	}

	// The plan of a restore says this before its question.
	if strings.Contains(joinLines(text), "The next deploy runs the migrations.") {
		o.editData(func(d *appData) { d.mayBeOlder = true })
	}

	if said := saysLive.FindString(text); said != "" {
		o.checkSchema(said)
	}
}

// checkSchema checks that the database has the migrations of the code that serves.
func (o *stackOracle) checkSchema(said string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for _, p := range o.listServers() {
		if p.service == "web" && !o.askedFor[p.code] && o.lacksMigrationLocked(p.code) {
			o.reportf(ruleRelease, "a client says %q while code %d runs on the migrations %v",
				said, p.code, o.data.schema)
		}
	}
}

// agreeToGoBack lets a path have its rows of that time again. The zero time stands for no rows.
func (o *stackOracle) agreeToGoBack(path string, at time.Time) {
	o.editData(func(d *appData) { d.ledgers[path].agreed = append(d.ledgers[path].agreed, at) })
}

// agreeToStartEmpty lets all paths start without rows.
func (o *stackOracle) agreeToStartEmpty() {
	for _, path := range []string{rowsPath, uploadsPath, resultsPath} {
		o.agreeToGoBack(path, time.Time{})
	}
}

// agreeToReplacedRows lets each path have rows again that another version of its data has replaced.
func (o *stackOracle) agreeToReplacedRows() {
	o.editData(func(d *appData) {
		for _, l := range d.ledgers {
			for _, loss := range slices.Concat(l.restored, l.losses) {
				l.agreed = append(l.agreed, loss.at.Add(-1))
			}
			l.agreed = append(l.agreed, l.agreedEarlier...)
			l.agreed = append(l.agreed, time.Now()) // no program may have seen the replacement yet
		}
	})
}

// checkLiveRows checks that the user has agreed to each loss of rows since the last call, and reports whether there
// was one. An agreement lasts until a program has seen the data again.
func (o *stackOracle) checkLiveRows() (hasGoneBack bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for path, l := range o.data.ledgers {
		p := o.findWriter(path)
		if p != nil {
			l.readRows(p, path)
		}

		for _, loss := range l.losses {
			if !slices.ContainsFunc(l.agreed, func(at time.Time) bool { return l.hadAround(at, loss.rows) }) {
				o.reportf(ruleWrites, "%s has %s instead of the confirmed %s, and nobody has agreed to that",
					path, countRows(loss.rows), countRows(l.rowsAt(loss.at.Add(-1))))
			}
		}

		hasGoneBack = hasGoneBack || len(l.losses) > 0
		l.restored, l.losses = append(l.restored, l.losses...), nil
		if p != nil {
			l.agreedEarlier, l.agreed = append(l.agreedEarlier, l.agreed...), nil
		}
	}
	return hasGoneBack
}

// takeVanishedRows returns the confirmed rows that are neither on a disk nor in a backup, and forgets them.
func (o *stackOracle) takeVanishedRows(repositories *resticMock) []string {
	o.mu.Lock()
	defer o.mu.Unlock()

	vanished := maps.Clone(o.data.confirmed)
	note := func(data []byte) {
		for row := range strings.FieldsSeq(string(data)) {
			delete(vanished, row)
		}
	}

	for _, data := range repositories.listFilesNamed("rows") {
		note(data)
	}
	_ = filepath.WalkDir(o.world.opts.Dir, func(path string, _ fs.DirEntry, _ error) error { // it returns no error
		if filepath.Base(path) == "rows" {
			data, _ := os.ReadFile(path) // an unreadable file has no rows
			note(data)
		}
		return nil
	})

	maps.DeleteFunc(o.data.confirmed, func(row string, _ bool) bool { return vanished[row] })
	return slices.Sorted(maps.Keys(vanished))
}
