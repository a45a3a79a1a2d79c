// Package floating keeps an address on one of the swarm's managers, which share a subnet.
//
// The leader holds it, so Raft's election also decides the move and no message is needed. Without a leader the subnet
// is the witness: a manager holds the address while no other host responds to it. The address has a lifetime in the
// kernel, so a daemon that crashes or hangs loses it too.
package floating

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

const (
	// pollInterval is how often the role is checked, and refreshInterval how often a holder renews and announces.
	pollInterval    = 100 * time.Millisecond
	refreshInterval = time.Second
	// lifetime is how long the address outlives its holder's daemon. With soleLifetime, it survives a restart of the
	// only manager.
	lifetime     = 3 * time.Second
	soleLifetime = 5 * time.Minute
	// electionTime is how long a manager waits for a leader before it takes an abandoned address.
	electionTime = 3 * time.Second
)

// Role is a manager's place in the Raft group.
type Role int

// The roles.
const (
	Leaderless Role = iota
	Follower
	Leader
	SoleManager
)

// Host changes a machine's addresses. Its methods may be called concurrently, and return within a second.
type Host interface {
	// Check returns an error if the host cannot hold addr.
	Check(addr netip.Addr) error
	// InUse reports whether another host responds to addr.
	InUse(addr netip.Addr) (bool, error)
	// Hold adds addr or renews its lifetime, and announces it to the subnet.
	Hold(addr netip.Addr, lifetime time.Duration) error
	// Release removes addr if Hold added it.
	Release(addr netip.Addr) error
}

// CheckFree returns an error unless host can hold addr and no other host has it.
func CheckFree(host Host, addr netip.Addr) error {
	inUse, err := host.InUse(addr)
	if inUse {
		return errors.New("another host responds to it: choose an unused address, or stop keepalived first")
	}
	return err
}

// Keeper holds and releases addresses for one manager. It is safe for concurrent use once its fields are set.
type Keeper struct {
	Host Host
	Role func() Role
	Log  *slog.Logger

	failures sync.Map // address to the error of its last step
}

// Keep holds addr whenever it is this manager's turn, until ctx is done. It then leaves the address to expire, so that
// clients are served until the next holder has announced it.
func (k *Keeper) Keep(ctx context.Context, addr netip.Addr) {
	defer k.failures.Delete(addr)

	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	c := claim{host: k.Host, addr: addr}
	for {
		if role := k.Role(); role != c.role || time.Now().After(c.due) {
			held := c.held
			k.recordOutcome(addr, c.step(role))
			if c.held != held {
				k.Log.Info("a floating address moved", "address", addr, "held", c.held)
			}
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (k *Keeper) recordOutcome(addr netip.Addr, err error) {
	if err == nil {
		k.failures.Delete(addr)
	} else if _, known := k.failures.Swap(addr, err); !known {
		k.Log.Warn("cannot hold or release a floating address", "address", addr, "error", err)
	}
}

// Failure returns the error of the latest attempt to hold or release addr. It does not ask the kernel.
func (k *Keeper) Failure(addr netip.Addr) error {
	failure, _ := k.failures.Load(addr)
	err, _ := failure.(error)
	return err
}

// Problem explains why this manager fails to hold addr, or would fail. It returns "" if all is well.
func (k *Keeper) Problem(addr netip.Addr) string {
	err := cmp.Or(k.Failure(addr), k.Host.Check(addr))
	if err == nil {
		return ""
	}
	return fmt.Sprintf("cannot hold the floating address %s: %s", addr, err)
}

// claim holds one manager's state for one address.
type claim struct {
	host Host
	addr netip.Addr
	held bool
	role Role
	due  time.Time // of the next step, unless the role changes
	// leaderLostAt is zero if this manager has never known a leader. Its records may then be outdated.
	leaderLostAt time.Time
}

func (c *claim) step(role Role) error {
	if role == Leaderless && c.role != Leaderless {
		c.leaderLostAt = time.Now()
	}

	// The jitter separates leaderless managers that took the address at the same moment.
	c.role = role
	c.due = time.Now().Add(refreshInterval - rand.N(refreshInterval/2))

	wanted, err := c.isWanted()
	switch {
	case wanted && role == SoleManager:
		err = c.host.Hold(c.addr, soleLifetime)
	case wanted:
		err = c.host.Hold(c.addr, lifetime)
	case c.held:
		err = errors.Join(err, c.host.Release(c.addr))
	}

	c.held = wanted
	return err
}

func (c *claim) isWanted() (bool, error) {
	if c.role != Leaderless {
		return c.role != Follower, nil
	}
	if !c.held && (c.leaderLostAt.IsZero() || time.Since(c.leaderLostAt) < electionTime) {
		return false, nil
	}

	inUse, err := c.host.InUse(c.addr)
	return !inUse && err == nil, err
}
