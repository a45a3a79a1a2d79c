package follow

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	logFormat durable.Format = 1
	// logTimeout bounds a request to the other managers.
	logTimeout = 30 * time.Second
	// maxCopyPause is the longest time between two requests for a log that no manager has sent.
	maxCopyPause = time.Hour
)

// ErrNoLog means that a manager does not have an attempt's log.
var ErrNoLog = errdefs.ErrNotFound.WithMessage("this manager does not have the log")

// LogRequest asks for an attempt's log from a byte on.
type LogRequest struct {
	Attempt string
	Offset  int
}

// Logs keeps the logs of attempts on one manager. A running attempt's log is in the leader's memory. Once the attempt
// has ended, every manager keeps a copy on its disk for as long as a record lists the attempt. It is safe for
// concurrent use.
type Logs struct {
	Dir   string
	Store *store.Store
	// AskManagers returns what [Logs.ReadLocal] returns on any other manager that has the log.
	AskManagers func(context.Context, LogRequest) (shoalapi.FollowLog, error)
	// ReadBarrier waits until Store has all that the leader has written.
	ReadBarrier func(context.Context) error
	Log         *slog.Logger

	running sync.Map // of *output, by attempt
}

// logFile is the stored form of a log. Skipped counts the bytes that were dropped before Text.
type logFile struct {
	Skipped int
	Text    string
}

func (l *Logs) pathOf(attempt string) string {
	return filepath.Join(l.Dir, filepath.Base(attempt+".json"))
}

// Read returns a part of a log from whichever manager has it.
func (l *Logs) Read(ctx context.Context, r LogRequest) (shoalapi.FollowLog, error) {
	if part, err := l.ReadLocal(r); err == nil {
		return part, nil
	}

	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()

	return l.AskManagers(ctx, r)
}

// ReadLocal returns a part of a log, or [ErrNoLog].
func (l *Logs) ReadLocal(r LogRequest) (shoalapi.FollowLog, error) {
	part := shoalapi.FollowLog{Attempt: r.Attempt}
	if running, ok := l.running.Load(r.Attempt); ok {
		o := running.(*output).read(r.Offset, maxLog)
		part.Offset, part.Text = o.Skipped, o.Text
		part.Next, part.IsRunning = o.Skipped+len(o.Text), true
		return part, nil
	}

	var file logFile
	if err := logFormat.Read(l.pathOf(r.Attempt), &file); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			l.Log.Warn("cannot read the log of a Git deploy", "error", err)
		}
		return part, ErrNoLog
	}

	start := min(max(r.Offset-file.Skipped, 0), len(file.Text))
	part.Offset, part.Text = file.Skipped+start, file.Text[start:]
	part.Next = file.Skipped + len(file.Text)
	return part, nil
}

// begin makes an attempt's output readable while it grows.
func (l *Logs) begin(o *output) { l.running.Store(o.run, o) }

// end moves an attempt's output to the disk. A full disk costs the log, and not the deploy.
func (l *Logs) end(stack string, o *output) {
	defer l.running.Delete(o.run)

	isListed := func() bool {
		record, ok := store.Get[*cluster.Follow](l.Store.Snapshot(), stack)
		return ok && record.FindAttempt(o.run) >= 0
	}
	if !isListed() {
		return
	}

	all := o.read(0, maxLog)
	if err := l.save(o.run, logFile{all.Skipped, all.Text}); err != nil {
		l.Log.Warn("cannot store the log of a Git deploy", "stack", stack, "error", err)
	}

	// If the stack was removed meanwhile, Run may have looked for its files too early.
	if !isListed() {
		_ = os.Remove(l.pathOf(o.run)) // Run tries again at the next change
	}
}

func (l *Logs) save(attempt string, file logFile) error {
	if err := durable.MkdirAll(l.Dir, 0o700); err != nil {
		return err
	}
	return logFormat.Write(l.pathOf(attempt), file)
}

// Run copies the logs that this manager lacks, and removes those of forgotten attempts, until ctx is done.
func (l *Logs) Run(ctx context.Context) {
	watcher, _ := l.Store.Watch()
	defer watcher.Close()

	retries := map[string]backoff{}
	for ctx.Err() == nil {
		files, _ := os.ReadDir(l.Dir) // it does not exist before the first log
		next := l.copyMissing(ctx, files, retries)
		if err := l.removeForgotten(ctx, files); err != nil {
			l.Log.Debug("cannot remove old logs of Git deploys", "error", err)
			next = order.Earliest(next, time.Now().Add(time.Minute))
		}

		awaitChange(ctx, watcher, nil, next, cluster.KindFollow)
	}
}

// listAttempts returns the states of all recorded attempts, by ID.
func (l *Logs) listAttempts() map[string]cluster.FollowState {
	states := map[string]cluster.FollowState{}
	for record := range store.List[*cluster.Follow](l.Store.Snapshot()) {
		for _, a := range record.Attempts {
			states[a.ID] = a.Result.State
		}
	}
	return states
}

// attemptOf returns the attempt that a log file belongs to, also while the file has its temporary name.
func attemptOf(file fs.DirEntry) string {
	id, _, _ := strings.Cut(file.Name(), ".")
	return id
}

// copyMissing returns when to try again, or zero.
func (l *Logs) copyMissing(ctx context.Context, files []fs.DirEntry, retries map[string]backoff) (next time.Time) {
	missing := l.listAttempts()
	for _, file := range files {
		delete(missing, strings.TrimSuffix(file.Name(), ".json"))
	}
	maps.DeleteFunc(retries, func(id string, _ backoff) bool { return missing[id] == "" })

	for id, state := range missing {
		if !state.Ended() && state != cluster.FollowInCanaryPhase {
			continue
		}

		if retries[id].isOver() {
			part, err := l.Read(ctx, LogRequest{Attempt: id})
			if err == nil && !part.IsRunning && l.save(id, logFile{part.Offset, part.Text}) == nil {
				continue
			}
			retries[id] = retries[id].extend(time.Second, maxCopyPause)
		}
		next = order.Earliest(next, retries[id].until)
	}
	return next
}

func (l *Logs) removeForgotten(ctx context.Context, files []fs.DirEntry) error {
	dropListed := func() {
		listed := l.listAttempts()
		files = slices.DeleteFunc(files, func(file fs.DirEntry) bool { return listed[attemptOf(file)] != "" })
	}

	dropListed()
	if len(files) == 0 {
		return nil
	}

	// A manager that has just started has old records, or none.
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()

	if err := l.ReadBarrier(ctx); err != nil {
		return err
	}

	dropListed()
	for _, file := range files {
		if err := os.RemoveAll(filepath.Join(l.Dir, file.Name())); err != nil {
			return err
		}
	}
	return nil
}
