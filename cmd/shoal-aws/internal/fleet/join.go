package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

const (
	listenAddr = "0.0.0.0:2377"
	// claimTimeout is how long the holder of a claim must be gone before another machine may create the swarm.
	// It exceeds republishInterval, so that a live swarm replaces a deleted invitation first.
	claimTimeout = 2 * time.Minute
	// republishInterval is how often the leader checks that unchanged invitations are still there.
	republishInterval = time.Minute
)

// With Restore=true, dist/aws.yaml gives the first claim to restoreHolder, so that no machine creates a swarm.
const (
	firstClaim    = "first-1"
	restoreHolder = "restore"
)

var (
	errNoSwarmYet    = errors.New("waiting for the first manager to create the swarm")
	errAwaitsRestore = errors.New("waiting for 'shoal up --restore', because the stack has Restore=true")
)

// invitation is the value of the parameters "manager" and "worker". Machines of different versions read it.
type invitation struct {
	Swarm    string   `json:"swarm"`
	Token    string   `json:"token"`
	Managers []string `json:"managers"`
}

// readInvitation returns nil if there is none.
func readInvitation(ctx context.Context, p Parameters, role swarm.NodeRole) (*invitation, error) {
	value, err := p.Get(ctx, string(role))
	if err != nil || value == "" {
		return nil, err
	}

	var inv invitation
	if json.Unmarshal([]byte(value), &inv) != nil || inv.Swarm == "" {
		return nil, fmt.Errorf("parameter %s was not written by Shoal: delete it", p.Path(string(role)))
	}

	return &inv, nil
}

// enterSwarm joins the swarm. Only if there has never been one may a manager create it.
func (m *Member) enterSwarm(ctx context.Context) error {
	id, addr, err := m.cfg.Machines.Self(ctx)
	if err != nil {
		return err
	}

	switch inv, err := readInvitation(ctx, m.cfg.Parameters, m.cfg.Role); {
	case err != nil:
		return err
	case inv != nil:
		return m.join(ctx, inv, addr)
	case m.cfg.Role != swarm.NodeRoleManager:
		return m.explainWait(ctx)
	}

	if err := m.claimCreation(ctx, id); err != nil {
		return err
	}

	m.cfg.Log.Info("creating the swarm")
	_, err = m.cfg.API.SwarmInit(ctx, client.SwarmInitOptions{ListenAddr: listenAddr, AdvertiseAddr: addr})
	return err
}

// explainWait returns why there is no swarm for a worker to join.
func (m *Member) explainWait(ctx context.Context) error {
	// The error does not matter: the workers of an older template may not read the claim.
	if holder, _ := m.cfg.Parameters.Get(ctx, firstClaim); holder == restoreHolder {
		return errAwaitsRestore
	}
	return errNoSwarmYet
}

func (m *Member) join(ctx context.Context, inv *invitation, addr string) error {
	// A join has time for only two managers that are silent, so start with another one each time.
	m.joins++
	first := m.joins % max(len(inv.Managers), 1)

	_, err := m.cfg.API.SwarmJoin(ctx, client.SwarmJoinOptions{
		ListenAddr:    listenAddr,
		AdvertiseAddr: addr,
		RemoteAddrs:   slices.Concat(inv.Managers[first:], inv.Managers[:first]),
		JoinToken:     inv.Token,
	})
	if err != nil {
		return fmt.Errorf("cannot join swarm %s, and will not create a second one: %w\n"+
			"if all managers are lost, run 'shoal swarm restore' on one new manager", inv.Swarm, err)
	}

	return nil
}

// claimCreation returns nil if this machine is the one to create the swarm. Claims are never deleted or replaced,
// because that could not be done atomically: an abandoned one is followed by one with the next number.
func (m *Member) claimCreation(ctx context.Context, id string) error {
	name := fmt.Sprint("first-", m.claim+1)
	holder, err := m.cfg.Parameters.Get(ctx, name)
	if err == nil && holder == "" {
		if err := m.cfg.Parameters.Create(ctx, name, id); err != nil {
			return err
		}

		holder, err = m.cfg.Parameters.Get(ctx, name)
	}

	switch {
	case err != nil || holder == id:
		return err
	case holder == restoreHolder:
		return errAwaitsRestore
	case holder == "":
		return errNoSwarmYet
	}

	switch gone, err := m.cfg.Machines.Gone(ctx, []string{holder}); {
	case err != nil:
		return err
	case len(gone) == 0:
		m.goneSince = time.Time{}
	case m.goneSince.IsZero():
		m.goneSince = time.Now()
	case time.Since(m.goneSince) > claimTimeout:
		m.goneSince = time.Time{}
		m.claim++
	}

	return fmt.Errorf("waiting for machine %s to create the swarm; terminate it if it is stuck", holder)
}

// publisher keeps the invitations current while its node is the leader.
type publisher struct {
	Config
	published [2]invitation
	due       time.Time
}

func (p *publisher) publish(ctx context.Context) error {
	if !isLeader(ctx, p.API) {
		p.due = time.Time{}
		return nil
	}

	current, err := p.makeInvitations(ctx)
	if err != nil || reflect.DeepEqual(current, p.published) && time.Now().Before(p.due) {
		return err
	}

	// The managers' invitation comes first: once it exists, no machine creates a swarm.
	for i, role := range []swarm.NodeRole{swarm.NodeRoleManager, swarm.NodeRoleWorker} {
		if err := p.write(ctx, role, current[i]); err != nil {
			return err
		}
	}

	p.published = current
	p.due = time.Now().Add(republishInterval)
	return nil
}

// makeInvitations returns the managers' invitation and the workers'.
func (p *publisher) makeInvitations(ctx context.Context) ([2]invitation, error) {
	result, err := p.API.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return [2]invitation{}, err
	}

	nodes, err := p.API.NodeList(ctx, client.NodeListOptions{Filters: client.Filters{}.Add("role", "manager")})
	if err != nil {
		return [2]invitation{}, err
	}

	var addrs []string
	for _, n := range nodes.Items {
		if s := n.ManagerStatus; s != nil && (s.Leader || s.Reachability == swarm.ReachabilityReachable) {
			addrs = append(addrs, s.Addr)
		}
	}

	s := result.Swarm
	return [2]invitation{{s.ID, s.JoinTokens.Manager, addrs}, {s.ID, s.JoinTokens.Worker, addrs}}, nil
}

// write stores an invitation. The swarm that creates the managers' parameter owns both.
func (p *publisher) write(ctx context.Context, role swarm.NodeRole, inv invitation) error {
	name := string(role)
	value, _ := json.Marshal(inv) // cannot fail for strings

	stored, err := readInvitation(ctx, p.Parameters, role)
	if err == nil && stored == nil {
		if err := p.Parameters.Create(ctx, name, string(value)); err != nil {
			return err
		}

		stored, err = readInvitation(ctx, p.Parameters, role)
	}

	switch {
	case err != nil || reflect.DeepEqual(stored, &inv):
		return err
	case stored == nil:
		return fmt.Errorf("parameter %s is not readable yet", p.Parameters.Path(name))
	case role == swarm.NodeRoleManager && stored.Swarm != inv.Swarm:
		return fmt.Errorf("new machines join another swarm, %s; if that is lost for good, delete parameter %s",
			stored.Swarm, p.Parameters.Path(name))
	}

	return p.Parameters.Put(ctx, name, string(value))
}
