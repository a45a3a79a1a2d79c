package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/process"
	"shoal.dev/shoal/internal/engine/containerd/logstore"
	"shoal.dev/shoal/internal/engine/ledger"
)

// roundInterval is how often shoald fetches the counts.
const roundInterval = 10 * time.Second

// runDaemon treats a running edge as shoald does, until ctx is done: it checks it, fetches its counts and stores its
// access log. It returns an error for a missing count or a dropped line, which would flatter the edge.
func runDaemon(ctx context.Context, control, configFile string) error {
	text, err := os.ReadFile(configFile)
	if err != nil {
		return err
	}

	var config httproute.Config
	if err := json.Unmarshal(text, &config); err != nil {
		return err
	}

	dir, err := os.MkdirTemp(".", "logs")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	limits := logstore.Limits{Bytes: 1 << 30, Age: time.Hour}
	store := &checkedStore{Store: logstore.New(dir, limits, func() []*ledger.Container { return nil }, slog.Default())}
	supervisor := process.NewSupervisor("", control, slog.Default()) // without a program, it starts no edge of its own
	supervisor.KeepLogIn(store)
	supervisor.Apply(&config)

	var group sync.WaitGroup
	group.Go(func() { store.Run(ctx) })
	group.Go(func() { _ = supervisor.Run(ctx) }) // the checks below show any failure
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-time.After(roundInterval):
			supervisor.Counts(ctx)
		}
	}
	group.Wait()

	counts := supervisor.Counts(context.WithoutCancel(ctx))
	switch {
	case counts == nil || len(counts.Tallies) == 0:
		return errors.New("the edge has counted nothing")
	case store.dropped.Load():
		return errors.New("the edge has dropped lines of its access log")
	case config.Services["web"].AccessLog == httproute.LogAll && !store.used.Load():
		return errors.New("the edge has logged nothing")
	}
	return nil
}

// checkedStore notes what kinds of line it is given.
type checkedStore struct {
	*logstore.Store
	used, dropped atomic.Bool
}

func (s *checkedStore) AppendAccess(service, stack string, lines iter.Seq2[time.Time, []byte]) error {
	s.used.Store(true)
	return s.Store.AppendAccess(service, stack, func(yield func(time.Time, []byte) bool) {
		for at, line := range lines {
			if bytes.HasPrefix(line, []byte(`{"dropped"`)) {
				s.dropped.Store(true)
			}
			if !yield(at, line) {
				return
			}
		}
	})
}
