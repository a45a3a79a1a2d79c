package virtual_test

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/virtual"
)

// connectOrBeRefused returns an error unless a connection to the VIP is either accepted or refused.
func (sb *sandbox) connectOrBeRefused() error {
	return sb.ns.Do(func() error {
		c, err := net.DialTimeout("tcp4", netip.AddrPortFrom(vip, 80).String(), 20*time.Second)
		if errors.Is(err, unix.ECONNREFUSED) {
			return nil
		}
		if err != nil {
			return err
		}

		_ = c.(*net.TCPConn).SetLinger(0) // no port stays in TIME_WAIT
		return c.Close()
	})
}

// TestNoConnectionHangsWhileTheOnlyBackendReturns connects in a tight loop, as clients do while a database restarts.
func TestNoConnectionHangsWhileTheOnlyBackendReturns(t *testing.T) {
	sb := newSandbox(t)
	states := [][]network.VIP{{{Addr: vip}}, {{Addr: vip, Backends: tasks[:1]}}}

	// Each round ends with a backend. Otherwise a hanging connection would be refused when it retransmits.
	sb.apply(states[1]...)
	for round := 0; round < 1500 && !t.Failed(); round++ {
		if err := virtual.Change(sb.conn, states[1], states[0]); err != nil {
			t.Fatal(err)
		}

		var clients, started sync.WaitGroup
		var isOver atomic.Bool
		for range 4 {
			started.Add(1)
			clients.Go(func() {
				err := sb.connectOrBeRefused()
				started.Done()
				for err == nil && !isOver.Load() {
					err = sb.connectOrBeRefused()
				}
				if err != nil {
					t.Errorf("round %d: got %v, want a connection or a refusal", round, err)
				}
			})
		}

		started.Wait()
		if err := virtual.Change(sb.conn, states[0], states[1]); err != nil {
			t.Error(err)
		}
		isOver.Store(true)
		clients.Wait()
	}
}
