package store

import (
	"fmt"
	"io"
	"math"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
)

// restoreBatchSize is how many records of a snapshot are read before they are decoded in parallel.
const restoreBatchSize = 1024

func (in *interner) decodeAll(batch []snapshotRecord) ([]cluster.Object, error) {
	out := make([]cluster.Object, len(batch))
	var workers errgroup.Group
	perWorker := len(batch)/runtime.GOMAXPROCS(0) + 1
	for from := 0; from < len(batch); from += perWorker {
		workers.Go(func() (err error) {
			for i := from; i < min(from+perWorker, len(batch)); i++ {
				out[i], err = in.decodeSnapshotRecord(&batch[i])
				if err != nil {
					return err
				}
			}

			return nil
		})
	}

	return out, workers.Wait()
}

func (in *interner) decodeSnapshotRecord(r *snapshotRecord) (cluster.Object, error) {
	if cluster.New(r.Kind) == nil {
		return nil, fmt.Errorf("the snapshot has a record of unknown kind %q", strings.ToValidUTF8(string(r.Kind), "?"))
	}

	o, err := in.decode(r.Kind, r.Data)
	if err != nil {
		return nil, fmt.Errorf("reading a %s of the snapshot: %w", r.Kind, err)
	}
	if o.Key() == "" {
		return nil, fmt.Errorf("the snapshot has a %s without an ID", r.Kind)
	}

	return o, nil
}

// Restore replaces the store's contents with the output of [Snapshot.Persist]. On error the store is unchanged.
func (s *Store) Restore(r io.Reader) error {
	dec := decMode.NewDecoder(r)
	var header snapshotHeader
	if err := dec.Decode(&header); err != nil {
		return fmt.Errorf("reading the snapshot's header: %w", err)
	}
	if header.Format != snapshotFormat {
		return fmt.Errorf("the snapshot has format %d; this version of Shoal reads format %d",
			header.Format, snapshotFormat)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	t := newTables()
	deltas := loadDeltas{}
	in := newInterner(math.MaxInt)

	batch := make([]snapshotRecord, restoreBatchSize)
	for n := len(batch); n == len(batch); { // until a short batch
		for n = 0; n < len(batch); n++ {
			batch[n] = snapshotRecord{Data: batch[n].Data[:0]} // reuse the previous batch's buffer
			if err := dec.Decode(&batch[n]); err != nil {
				return fmt.Errorf("the snapshot is truncated or damaged: %w", err)
			}
			if batch[n].Kind == "" {
				break
			}
		}

		records, err := in.decodeAll(batch[:n])
		if err != nil {
			return err
		}

		for _, o := range records {
			old := t.get(o.Kind(), o.Key())
			deltas.replace(old, o)
			t.put(old, o)
		}
	}

	deltas.applyTo(t)
	s.tables = t
	s.clock.entryTime, s.clock.appliedAt = header.At, time.Now()
	s.requests = once.HistoryAfter(header.Index)
	s.advanceLocked(header.Index)
	s.notifyLocked(header.Index, []Event{{Reset: true}})
	return nil
}
