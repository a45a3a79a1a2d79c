package manager

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/rpc"
)

// close waits for a dial in progress, but must not block other callers meanwhile. Regression test for seed 1062 of
// sim/swarm.
func TestNobodyWaitsForTheEndOfLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(ctx context.Context, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		p := newLinkPool(link.DialConfig{
			Identity: pki.NewHolder(&pki.Identity{}),
			Dial:     dial,
			Log:      slog.New(slog.DiscardHandler),
		})
		dialed, closed := make(chan error, 1), make(chan struct{})
		go func() {
			_, err := p.get(t.Context(), "192.0.2.1:2377")
			dialed <- err
		}()
		synctest.Wait()
		go func() {
			p.close()
			close(closed)
		}()
		synctest.Wait()
		began := time.Now()
		if _, err := p.get(t.Context(), "192.0.2.2:2377"); !errors.Is(err, errPoolClosed) || time.Since(began) > 0 {
			t.Errorf("after %s: %v", time.Since(began), err)
		}

		if err := <-dialed; err == nil {
			t.Error("the dial has succeeded")
		}

		<-closed
		if took := time.Since(began); took > rpc.DialTimeout {
			t.Errorf("closing took %s", took)
		}
	})
}
