package virtual_test

import (
	"errors"
	"os"
	"testing"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/virtual"
)

func TestOnlyConnectionsToATaskThatIsGoneAreReset(t *testing.T) {
	for name, rewrites := range map[string]bool{"by the same daemon": false, "after a restart": true} {
		t.Run(name, func(t *testing.T) {
			sb := newSandbox(t)
			old := []network.VIP{{Addr: vip, Backends: tasks[:1]}, {Addr: other, Backends: tasks[1:2]}}
			sb.apply(old...)
			toGone, err1 := sb.dial("tcp4", vip)
			toDraining, err2 := sb.dial("tcp4", other)
			if err := errors.Join(err1, err2); err != nil {
				t.Fatal(err)
			}
			defer toGone.Close()
			defer toDraining.Close()

			next := []network.VIP{{Addr: vip}, {Addr: other}}
			if rewrites {
				sb.apply(next...)
			} else if err := virtual.Change(sb.conn, old, next); err != nil {
				t.Fatal(err)
			}
			if err := virtual.ResetConnections(sb.ns, tasks[:1], false); err != nil {
				t.Fatal(err)
			}

			if got, err := query(toGone); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("got %q and %v from the task that is gone, want a reset", got, err)
			}
			if got, err := query(toDraining); got != tasks[1].String() {
				t.Errorf("got %q and %v from the draining task, want its answer", got, err)
			}
		})
	}
}
