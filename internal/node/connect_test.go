package node

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/node/rpc"
)

type fakeLink struct {
	addr   string
	closed chan string
}

func (l fakeLink) Close() error {
	l.closed <- l.addr
	return nil
}

// The first manager to respond wins, whatever the earlier ones do. No link or goroutine leaks.
func TestTheFirstManagerThatAnswersIsTaken(t *testing.T) {
	const never = time.Hour
	for _, c := range []struct {
		name  string
		takes map[string]time.Duration // dial time; a negative one fails after that long
		addrs []string
		got   string
		after time.Duration
		err   string
		late  string // the address whose link opens after the winner's
	}{
		{"the first", map[string]time.Duration{"a": time.Millisecond, "b": 0},
			[]string{"a", "b"}, "a", time.Millisecond, "", ""},
		{"two without power", map[string]time.Duration{"a": never, "b": never, "c": time.Millisecond},
			[]string{"a", "b", "c"}, "c", 2*dialStagger + time.Millisecond, "", ""},
		{"one that fails at once", map[string]time.Duration{"a": -1, "b": time.Millisecond},
			[]string{"a", "b"}, "b", time.Millisecond + 1, "", ""},
		{"a slow one is not given up", map[string]time.Duration{"a": 2 * time.Second, "b": -1},
			[]string{"a", "b"}, "a", 2 * time.Second, "", ""},
		{"both are slow", map[string]time.Duration{"a": dialStagger + 2, "b": 1},
			[]string{"a", "b"}, "b", dialStagger + 1, "", "a"},
		{"all fail", map[string]time.Duration{"a": -1, "b": -2}, []string{"a", "b"}, "", 3, "no a; no b", ""},
		{"none answers", map[string]time.Duration{"a": never}, []string{"a"}, "", rpc.DialTimeout, "no a", ""},
		{"there is none", nil, nil, "", 0, "this node knows no manager of its swarm", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), rpc.DialTimeout)
				defer cancel()
				closed := make(chan string, len(c.addrs))
				began := time.Now()
				l, err := dialFirst(ctx, c.addrs, func(ctx context.Context, addr string) (fakeLink, error) {
					takes := c.takes[addr]
					if addr != c.late {
						select {
						case <-time.After(max(takes, -takes)):
						case <-ctx.Done():
							return fakeLink{}, errors.New("no " + addr)
						}
					} else {
						<-time.After(takes)
					}

					if takes < 0 {
						return fakeLink{}, errors.New("no " + addr)
					}

					return fakeLink{addr, closed}, nil
				})
				took := time.Since(began)
				if l.addr != c.got || took != c.after || (err == nil) != (c.err == "") ||
					err != nil && err.Error() != c.err {
					t.Errorf("%q after %s, %v", l.addr, took, err)
				}

				if c.late != "" {
					if which := <-closed; which != c.late {
						t.Errorf("%s was closed", which)
					}
				}

				synctest.Wait()
				if len(closed) > 0 {
					t.Errorf("%s was closed", <-closed)
				}
			})
		})
	}
}
