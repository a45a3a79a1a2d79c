package deploy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// watchInterval is how often --watch compares the inputs.
	watchInterval = time.Second
	// settleTime is how long they must then stay as they are, since an editor or a checkout writes in several steps.
	settleTime = 100 * time.Millisecond
)

// errInputsChanged ends the wait for a deploy that is already out of date.
var errInputsChanged = errors.New("the files have changed")

// Watch deploys at each change of a file. It ends only with ctx, or if the first deploy finds no Compose file.
func Watch(ctx context.Context, cli *dryrun.Cli, opts Options, waits bool) error {
	var last stamps
	for round := 0; ; round++ {
		d := New(cli, opts)
		err := d.Start(ctx)
		if round == 0 && errors.Is(err, compose.ErrNoProject) {
			return err
		}

		waitCtx, endWait := context.WithCancelCause(ctx)
		seen := d.stampInputs()
		changed := make(chan string, 1)
		go func() {
			changed <- d.awaitChange(ctx, seen.asOf(d.started, last))
			endWait(errInputsChanged)
		}()

		if err == nil && waits {
			err = d.Wait(waitCtx)
		} else if err == nil {
			d.Detach()
		}
		if waitCtx.Err() == nil {
			if err != nil {
				fmt.Fprintln(d.cli.Err(), err)
			}
			d.progress.Printf("Watching for changes. Ctrl-C ends this, and leaves the stack running.")
		}

		path := <-changed
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		last = d.stampInputs()
		d.progress.Printf("\n%s has changed.", daemon.Printable(source.ShortPath(path)))
	}
}

// stamp is what shows the change of a file. A folder has only a mode: its time also moves for files that do not count.
type stamp struct {
	size    int64
	mode    fs.FileMode
	changed int64 // in nanoseconds
}

// stamps holds those of the inputs that exist, by path.
type stamps map[string]stamp

// Inputs returns the paths that Load has read, and those that the builds will.
func (d *Deployment) Inputs(ctx context.Context) (paths []string) {
	for _, list := range d.inputs {
		paths = append(paths, list()...)
	}
	for _, c := range d.binds {
		paths = append(paths, c.Bind.Path) // also one that is taken for data
	}
	if d.stack != nil {
		paths = append(paths, build.Inputs(ctx, d.stack)...)
	}
	return paths
}

func (d *Deployment) stampInputs() stamps {
	all := stamps{}
	for _, list := range d.inputs {
		for _, path := range list() {
			info, err := os.Stat(path)
			if err != nil {
				info, err = os.Lstat(path) // a link to nothing is an input too
			}

			switch {
			case err != nil:
			case info.IsDir():
				all[path] = stamp{mode: info.Mode()}
			default:
				all[path] = stamp{info.Size(), info.Mode(), info.ModTime().UnixNano()}
			}
		}
	}
	return all
}

// asOf returns the stamps that a deploy which began at start can be trusted to have read. What has changed since then
// differs in them. before holds the stamps from just before that start, if any are known.
func (s stamps) asOf(start time.Time, before stamps) stamps {
	trusted, now := maps.Clone(s), time.Now()
	maps.DeleteFunc(trusted, func(_ string, file stamp) bool {
		return file.changed > start.UnixNano() && file.changed <= now.UnixNano()
	})

	for path, file := range before {
		if _, err := os.Lstat(path); err != nil {
			trusted[path] = file // it was deleted meanwhile
		}
	}
	return trusted
}

// firstDifference returns a path that has another stamp in other, or "".
func (s stamps) firstDifference(other stamps) string {
	var paths []string
	for _, side := range []stamps{s, other} {
		for path := range side {
			if s[path] != other[path] {
				paths = append(paths, path)
			}
		}
	}

	if len(paths) == 0 {
		return ""
	}
	return slices.Min(paths)
}

// awaitChange returns the path of an input that differs from known, once all have settled, or "" when ctx ends.
func (d *Deployment) awaitChange(ctx context.Context, known stamps) (path string) {
	var latest stamps
	_ = daemon.Poll(ctx, watchInterval, func() (bool, error) { // the caller looks at ctx
		latest = d.stampInputs()
		path = known.firstDifference(latest)
		return path != "", nil
	})

	// A file that never rests, such as a log, must not hold up the deploy.
	ctx, cancel := context.WithTimeout(ctx, watchInterval)
	defer cancel()

	for wait.Sleep(ctx, settleTime) == nil {
		previous := latest
		latest = d.stampInputs()
		if maps.Equal(previous, latest) {
			break
		}
	}
	return path
}
