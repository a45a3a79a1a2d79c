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
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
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

// Watch deploys at each change of a file. It ends only with ctx, or if the first deploy finds no Compose file.
func Watch(ctx context.Context, cli *dryrun.Cli, opts Options, waits bool) error {
	var last stamps
	for round := 0; ; round++ {
		p, submitted, err := loadAndSubmit(ctx, cli, opts)
		if round == 0 && errors.Is(err, compose.ErrNoProject) {
			return err
		}

		list := func() []string { return append(p.listUploaded(ctx), p.read.paths...) }
		waitCtx, endWait := context.WithCancelCause(ctx)
		seen := stampInputs(list())
		changed := make(chan string, 1)
		go func() {
			changed <- awaitChange(ctx, list, seen.asOf(p.started, last))
			endWait(observe.ErrInputsChanged)
		}()

		if err == nil && waits {
			err = submitted.Wait(waitCtx)
		} else if err == nil {
			submitted.Detach()
		}
		if waitCtx.Err() == nil {
			if err != nil {
				fmt.Fprintln(cli.Err(), err)
			}
			p.out.Printf("Watching for changes. Ctrl-C ends this, and leaves the stack running.")
		}

		path := <-changed
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		last, opts.Recreates = stampInputs(list()), false // that was asked for once
		p.out.Printf("\n%s has changed.", daemon.Printable(source.ShortPath(path)))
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
func (p Project) Inputs(ctx context.Context) []string {
	paths := append(p.listUploaded(ctx), p.read.paths...)
	for _, c := range p.files.choices {
		paths = append(paths, c.Bind.Path) // also one that is taken for data
	}
	return paths
}

// listUploaded returns the paths that builds and mounts take.
func (p Project) listUploaded(ctx context.Context) (paths []string) {
	if p.opts.HasNoFolder || p.stack == nil {
		return nil
	}

	ctx = context.WithoutCancel(ctx)
	for _, c := range p.files.choices {
		paths = append(paths, c.Inputs()...)
	}
	return append(paths, build.Inputs(ctx, p.stack)...)
}

func stampInputs(paths []string) stamps {
	all := stamps{}
	for _, path := range paths {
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
func awaitChange(ctx context.Context, list func() []string, known stamps) (path string) {
	var latest stamps
	_ = daemon.Poll(ctx, watchInterval, func() (bool, error) { // the caller looks at ctx
		latest = stampInputs(list())
		path = known.firstDifference(latest)
		return path != "", nil
	})

	// A file that never rests, such as a log, must not hold up the deploy.
	ctx, cancel := context.WithTimeout(ctx, watchInterval)
	defer cancel()

	for wait.Sleep(ctx, settleTime) == nil {
		previous := latest
		latest = stampInputs(list())
		if maps.Equal(previous, latest) {
			break
		}
	}
	return path
}
