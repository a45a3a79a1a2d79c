package treecopy

import (
	"context"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// A file that has changed within busyTime is expected to change again before a freeze.
	busyTime = 30 * time.Second
	// The speed of reading is the best of sampleRounds readings of sampleBytes.
	sampleBytes  = 48 << 20
	sampleRounds = 3
	// negligibleRead spares small volumes the further readings.
	negligibleRead = 100 * time.Millisecond
	// readMargin allows for the changed blocks, which a freeze also has to write, and for a busy machine.
	readMargin = 2
)

// EstimateFreeze returns how long a frozen pass will take after a pass that has copied everything. A freeze lists all
// files, and reads those that keep changing in full. The estimate reads only a sample of them.
func (src Source) EstimateFreeze(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	x, _, err := scanTree(ctx, src.Dir)
	if err != nil {
		return 0, err
	}
	defer x.release()
	listing := time.Since(began)

	r, err := openRoot(src.Dir)
	if err != nil {
		return 0, err
	}
	defer r.close()

	busy, total := src.listBusyFiles(r, x)
	if total == 0 {
		return listing, nil
	}

	// The pass before the freeze leaves the files in the page cache if they fit, as does the first reading here.
	rounds := sampleRounds
	if total > memory.total {
		rounds = 1
	}

	var best time.Duration
	for round := range rounds {
		began := time.Now()
		readSample(ctx, r, x, busy)
		whole := time.Duration(float64(time.Since(began)) * max(1, float64(total)/sampleBytes))
		if round == 0 || whole < best {
			best = whole
		}
		if best < negligibleRead {
			break
		}
	}
	return listing + readMargin*best, context.Cause(ctx)
}

// listBusyFiles returns the files that a freeze would read, and the bytes that they take on the disk.
func (src Source) listBusyFiles(r *root, x *index) (busy []*entry, total int64) {
	_ = os.MkdirAll(src.IndexDir, 0o700) // without it, no file counts as cloned
	cloner := sender{cloneDir: src.IndexDir}
	readsAll, since := !stampsMappedWrites(r), time.Now().Add(-busyTime)

	for _, e := range x.entries {
		isBusy := readsAll || time.Unix(e.ctime.sec, e.ctime.nsec).After(since)
		if e.kind != unix.S_IFREG || e.link != "" || !isBusy {
			continue
		}

		var st unix.Stat_t
		f, err := r.openEntry(e, &st)
		if err != nil { // it is gone, or the pass will report the error
			continue
		}

		if clone := cloner.tryClone(f, e.size); clone != nil {
			clone.Close()
		} else {
			busy, total = append(busy, e), total+min(e.size, st.Blocks*512)
		}
		unix.Close(f.fd)
	}
	return busy, total
}

// readSample hashes the first sampleBytes of the files as a pass does.
func readSample(ctx context.Context, r *root, x *index, files []*entry) {
	var read int64
	d := newDiffer(newEncoder(io.Discard), x)
	for _, e := range files {
		f, err := r.openEntry(e, new(unix.Stat_t))
		if err != nil {
			continue
		}

		size := min(e.size, sampleBytes-read)
		_, err = d.diff(ctx, f.fd, size, nil)
		unix.Close(f.fd)

		read += size
		if err != nil || read == sampleBytes {
			return
		}
	}
}
