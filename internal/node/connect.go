package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// dialStagger is how long to wait for one manager before also dialing the next. A live manager responds within
// milliseconds, a powered-off one never. Waiting out several of those in turn would get the node marked down.
const dialStagger = 500 * time.Millisecond

// connect opens the agent's link to the first manager that responds.
func (m *member) connect(ctx context.Context, n *localNode) (agent.Session, error) {
	connectBy := time.Now().Add(rpc.DialTimeout)
	addrs := m.rotateManagerAddrs()
	var fallbacks []string
	if attempt := m.connectAttempts.Add(1); m.manager == nil && attempt > fallbackAfterFailures {
		fallbacks = m.nextFallbackAddrs()

		// Alternate the order, because powered-off managers can use up the whole timeout.
		if attempt%2 == 0 {
			addrs = slices.Concat(fallbacks, addrs)
		} else {
			addrs = slices.Concat(addrs, fallbacks)
		}
	}

	l, err := dialFirst(ctx, addrs, func(ctx context.Context, addr string) (*link.Link, error) {
		l, err := link.Dial(ctx, addr, link.DialConfig{
			Identity:  m.identity,
			Boot:      m.announcedBoot(n),
			Handler:   n.linkHandler(),
			ConnectBy: connectBy,
			Dial:      n.machine.Dial,
			Log:       n.log,
		})
		if err == nil || !slices.Contains(fallbacks, addr) {
			m.recordContact(n, err)
		}
		if err != nil {
			return nil, fmt.Errorf("connecting to the manager at %s: %w", addr, err)
		}

		return l, nil
	})
	if _, refused := errors.AsType[*link.RefusedError](err); refused {
		return agent.Session{}, fmt.Errorf("%w: %w", agent.ErrRefused, err)
	}
	if err != nil {
		return agent.Session{}, err
	}

	m.connectAttempts.Store(0)
	m.link.Store(l)
	if m.manager == nil {
		m.checkAddress(n, l)
	}
	return agent.Session{RoundTripper: l, Done: l.Done(), Close: func() { l.Close() }}, nil
}

// dialFirst returns the first link that it can open and closes any later ones. It dials addrs in order, starting the
// next after a failure or after [dialStagger]. If all fail, it returns all their errors.
func dialFirst[L interface{ Close() error }](
	ctx context.Context,
	addrs []string,
	dial func(context.Context, string) (L, error),
) (first L, err error) {
	type result struct {
		link L
		err  error
	}

	ctx, cancel := context.WithCancel(ctx)
	results := make(chan result, len(addrs))
	pending := 0
	defer func() {
		cancel()
		go func() { // exits once the canceled dials return
			for range pending {
				if r := <-results; r.err == nil {
					r.link.Close()
				}
			}
		}()
	}()

	next := time.NewTimer(0)
	defer next.Stop()

	for len(addrs) > 0 || pending > 0 {
		select {
		case <-next.C:
		case r := <-results:
			pending--
			if r.err == nil {
				return r.link, nil
			}

			if err == nil {
				err = r.err
			} else {
				err = fmt.Errorf("%w; %w", err, r.err)
			}
		}

		if len(addrs) > 0 {
			addr := addrs[0]
			addrs = addrs[1:]
			pending++
			go func() {
				l, err := dial(ctx, addr)
				results <- result{l, err}
			}()
			next.Reset(dialStagger)
		}
	}

	if err == nil {
		err = errors.New("this node knows no manager of its swarm")
	}

	return first, err
}

// rotateManagerAddrs returns the managers' addresses, starting with a different one on each call. A manager's agent
// connects only to its own node.
func (m *member) rotateManagerAddrs() []string {
	if m.manager != nil {
		return []string{m.manager.LocalAddr()}
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	return rpc.DialOrder(m.state.NodeID, m.state.Managers, m.nextManager.Add(1))
}

// callFunc sends a request to a manager; see [rpc.Post].
type callFunc func(ctx context.Context, path string, in, out any) error

// callerFor returns a callFunc for the manager at addr. This node must be a manager.
func (m *member) callerFor(addr string) callFunc {
	return func(ctx context.Context, path string, in, out any) error {
		return m.manager.Call(ctx, addr, path, in, out)
	}
}

// callOwnManager sends a request over the agent's link.
func (m *member) callOwnManager(ctx context.Context, path string, in, out any) error {
	l := m.link.Load()
	if l == nil {
		return errdefs.ErrUnavailable.WithMessage("there is no connection to a manager")
	}
	return rpc.Post(ctx, l.Client(), path, in, out)
}

// callAnyManager sends a request to some manager. A worker uses its agent's link. A manager tries the others before
// itself, because after a demotion it may no longer know the leader.
func (m *member) callAnyManager(ctx context.Context, path string, in, out any) error {
	if m.manager == nil {
		return m.callOwnManager(ctx, path, in, out)
	}

	var errs []error
	for _, addr := range slices.Concat(m.otherManagerAddrs(), m.nextFallbackAddrs()) {
		err := m.manager.Call(ctx, addr, path, in, out)
		if err == nil {
			return nil
		}

		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}

	err := m.manager.Call(ctx, m.manager.LocalAddr(), path, in, out)
	if err == nil {
		return nil
	}

	return errors.Join(append(errs, err)...)
}

// otherManagerAddrs returns the addresses of the known managers, except this node.
func (m *member) otherManagerAddrs() []string {
	m.mu.Lock()
	defer m.mu.Unlock()

	var all []string
	for _, p := range m.state.Managers {
		if p.NodeID != m.state.NodeID {
			all = append(all, p.Addr)
		}
	}

	return all
}
