package agent

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/network"
)

// scriptedNetwork fails with the error at the index of the desired version.
type scriptedNetwork []error

func (s scriptedNetwork) Apply(_ context.Context, d network.Desired) error { return s[d.Version] }

func TestApplierLogsEachChangeOfErrorOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := errors.New("first"), errors.New("second")
		script := scriptedNetwork{first, first, first, second, second, nil, second}
		applier := newNetworkApplier(script)

		var log bytes.Buffer
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = applier.run(ctx, slog.New(slog.NewTextHandler(&log, nil))) }()

		for version := range script {
			applier.setDesired(network.Desired{Version: uint64(version)}, true, false)
			synctest.Wait()
		}

		if got := log.String(); strings.Count(got, "error=first") != 1 || strings.Count(got, "error=second") != 2 {
			t.Errorf("log:\n%s", got)
		}
	})
}

// busyNetwork has an open request to the task "old" until it is closed.
type busyNetwork chan struct{}

func (busyNetwork) Apply(context.Context, network.Desired) error { return nil }

func (b busyNetwork) BusyTasks() []string {
	select {
	case <-b:
		return nil
	default:
		return []string{"old"}
	}
}

func TestApplierReportsBusyTasksWithoutWaitingForThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		request := make(busyNetwork)
		applier := newNetworkApplier(request)
		go func() { _ = applier.run(t.Context(), slog.New(slog.DiscardHandler)) }()

		for _, version := range []uint64{1, 2} {
			applier.setDesired(network.Desired{Version: version}, true, false)
			<-applier.kernelUpdated
			if got, _ := applier.watchStatus(); got.applied != version || len(got.busyTasks) != 1 {
				t.Errorf("got %+v, want version %d with a busy task", got, version)
			}
		}

		close(request)
		<-applier.kernelUpdated
		if got, _ := applier.watchStatus(); len(got.busyTasks) != 0 {
			t.Errorf("got %+v, want no busy task", got)
		}
	})
}
