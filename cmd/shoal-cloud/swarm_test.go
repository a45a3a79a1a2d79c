//go:build !race

package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/lab/cloudtest"
)

// hookTime is how long a modelled AWS machine takes to join its swarm, and to leave it.
const hookTime = 5 * time.Second

// host models a server.
type host struct {
	cloudtest.Machine
	number   int
	bootedAt time.Time
	endsAt   time.Time // zero unless it has been stopped
	isDead   bool      // it hangs, and the cloud has not noticed

	key, firstKey, nextKey string
	swarm                  *swarm
	node                   *node
}

func (h *host) address() string { return fmt.Sprint("192.0.2.", h.number) }

func (h *host) isGone() bool { return !h.endsAt.IsZero() && !time.Now().Before(h.endsAt) }

func (h *host) isUp() bool { return !h.isDead && !h.isGone() }

// swarm models a cluster.
type swarm struct {
	nodes      []*node
	protected  []string
	pinned     []string // services that only a worker suits
	isRestored bool
}

type node struct {
	cloud.Node
	host     *host
	label    string
	stranded []string
}

func (s *swarm) add(h *host, serverID string, role cloud.Role) {
	name := fmt.Sprint("node", h.number)
	h.swarm, h.node = s, &node{Node: cloud.Node{ID: name, Name: name, ServerID: serverID, Role: role}, host: h}
	s.nodes = append(s.nodes, h.node)
}

func (s *swarm) remove(id string) {
	s.nodes = slices.DeleteFunc(s.nodes, func(n *node) bool { return n.ID == id })
}

func (s *swarm) find(n cloud.Node) *node {
	return s.nodes[slices.IndexFunc(s.nodes, func(other *node) bool { return other.ID == n.ID })]
}

func makeKey(seed string) string {
	private := ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32s", seed))
	public, _ := ssh.NewPublicKey(private.Public()) // it knows Ed25519
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(public)))
}

var keyInUserData = regexp.MustCompile(`"ed25519_public":"([^"]+)"`)

// Boot implements [cloudtest.Hosts].
func (w *world) Boot(m cloudtest.Machine) (int, string) {
	h := &host{Machine: m, number: len(w.hosts) + 1, bootedAt: time.Now()}
	h.key = makeKey(h.address())
	if match := keyInUserData.FindStringSubmatch(m.UserData); match != nil {
		h.key, h.firstKey = match[1], match[1]
	}

	w.hosts = append(w.hosts, h)
	w.peak = max(w.peak, len(w.listKept()))
	return h.number, h.address()
}

// listKept returns the hosts that have not been stopped.
func (w *world) listKept() []*host {
	return slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return !h.endsAt.IsZero() })
}

// State implements [cloudtest.Hosts].
func (w *world) State(n int) cloudtest.HostState {
	w.runAgents()
	switch h := w.hosts[n-1]; {
	case h.isGone():
		return cloudtest.Gone
	case h.node != nil || (h.Parameters["Restore"] == "true" && time.Since(h.bootedAt) >= hookTime):
		return cloudtest.Ready
	}
	return cloudtest.Booting
}

// runAgents does what shoal-aws does on the machines.
func (w *world) runAgents() {
	for _, h := range w.hosts {
		switch {
		case h.Stack == "":
		case h.isGone() && h.node != nil:
			h.swarm.remove(h.node.ID)
		case h.isUp() && h.node == nil && time.Since(h.bootedAt) >= hookTime:
			s := w.findSwarmOfStack(h.Stack)
			if s == nil && h.Role == "manager" && h.Parameters["Restore"] != "true" {
				s = &swarm{}
			}
			if s != nil {
				s.add(h, fmt.Sprint("i-", h.number), cloud.Role(h.Role))
			}
		}
	}
}

func (w *world) findSwarmOfStack(name string) *swarm {
	for _, h := range w.listKept() {
		if h.Stack == name && h.swarm != nil {
			return h.swarm
		}
	}
	return nil
}

// Stop implements [cloudtest.Hosts]. It is where a test notices a loss.
func (w *world) Stop(n int, withNotice bool) {
	h := w.hosts[n-1]
	h.endsAt = time.Now()
	if withNotice {
		h.endsAt = h.endsAt.Add(hookTime)
	}

	isVacated := h.node == nil || (len(h.node.Volumes) == 0 && h.node.Role == cloud.Worker && h.node.IsDrained)
	if !isVacated && !w.mayLoseAll {
		w.t.Errorf("a server was deleted whose node is %+v", h.node.Node)
	}
}

// ReadConsole implements [cloudtest.Hosts].
func (w *world) ReadConsole(n int) string {
	if w.State(n) != cloudtest.Ready {
		return "[    0.000000] Linux version 6.1\n"
	}
	return "-----BEGIN SSH HOST KEY KEYS-----\r\n" + w.hosts[n-1].key + " root@host\r\n" +
		"-----END SSH HOST KEY KEYS-----\r\n"
}

// Route implements [cloudtest.Hosts].
func (w *world) Route(address string, n int) { w.routes[address] = w.hosts[n-1] }

// session implements [cloud.Swarm] for one run of a command.
type session struct {
	*world
	name     string
	restores bool
	fault    *fault
	manager  *host
}

// logIn returns the host of a server, if ssh would accept its key.
func (s *session) logIn(server cloud.Server) (*host, error) {
	s.runAgents()
	h := s.hosts[slices.IndexFunc(s.hosts, func(h *host) bool { return h.address() == server.Address })]
	switch {
	case !h.isUp():
		return nil, errors.New("no route to host")
	case !slices.Contains(s.knownHosts[server.Address], h.key):
		s.t.Errorf("ssh does not know the key of %s", server.Name)
		return nil, errors.New("host key verification failed")
	}
	return h, nil
}

// onServer changes a host, in a call that may fail.
func (s *session) onServer(server cloud.Server, change func(*host)) error {
	return s.change(func() error {
		h, err := s.logIn(server)
		if err == nil {
			change(h)
		}
		return err
	})
}

func (s *session) change(do func() error) error { return s.fault.around(true, do) }

// query reads from the swarm, in a call that may fail.
func (s *session) query(do func(*swarm)) error {
	return s.fault.around(false, func() error {
		s.runAgents()
		if !s.manager.isUp() || s.manager.node.Role != cloud.Manager {
			return errors.New("the manager is gone")
		}

		do(s.manager.swarm)
		return nil
	})
}

func (s *session) Trust(_ context.Context, server cloud.Server, keys []string) error {
	return s.fault.around(false, func() error {
		s.knownHosts[server.Address] = keys
		return nil
	})
}

func (s *session) GenerateHostKey(_ context.Context, server cloud.Server) (string, error) {
	key := makeKey("next " + server.Address)
	return key, s.onServer(server, func(h *host) { h.nextKey = key })
}

func (s *session) SwitchHostKey(_ context.Context, server cloud.Server) error {
	return s.onServer(server, func(h *host) { h.key = h.nextKey })
}

func (*session) ReadRelease(_ context.Context, arch string) ([]byte, error) {
	return []byte("the release for " + arch), nil
}

func (s *session) Join(_ context.Context, servers []cloud.Server) error {
	target := &swarm{isRestored: s.restores}
	for _, server := range servers {
		h, err := s.logIn(server)
		if err != nil {
			return err
		}
		if h.swarm != nil {
			target = h.swarm
		}
	}

	for _, server := range servers {
		err := s.onServer(server, func(h *host) {
			if h.key == h.firstKey {
				s.t.Errorf("%s joins with the host key from its user data", server.Name)
			}
			if h.node == nil {
				target.add(h, server.ID, server.Role)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *session) SaveContext(manager cloud.Server, _ ...cloud.Server) error {
	return s.onServer(manager, func(h *host) { s.contexts[s.name] = h })
}

func (s *session) RemoveContext() error {
	return s.change(func() error {
		delete(s.contexts, s.name)
		return nil
	})
}

func (s *session) Connect(_ context.Context, server cloud.Server) error {
	h, err := s.logIn(server)
	if err != nil {
		return err
	}
	if h.node == nil {
		return errors.New("it is not a manager")
	}

	s.manager = h
	return s.query(func(*swarm) {})
}

func (s *session) ListNodes(context.Context) (nodes []cloud.Node, err error) {
	err = s.query(func(sw *swarm) {
		for _, n := range sw.nodes {
			n.IsReady = n.host.isUp()
			nodes = append(nodes, n.Node)
		}
	})
	return nodes, err
}

func (*session) CheckPlatform(_ context.Context, arch string) error {
	return fmt.Errorf("the image of web does not exist for %s", arch)
}

func (s *session) FindStranded(_ context.Context, n cloud.Node) (stranded []string, err error) {
	err = s.query(func(sw *swarm) {
		stranded = slices.Clone(sw.find(n).stranded)
		if !sw.find(n).host.isUp() {
			stranded = []string{"its disk"}
		}
	})
	return stranded, err
}

func (s *session) ListProtected(context.Context) (names []string, err error) {
	err = s.query(func(sw *swarm) { names = sw.protected })
	return names, err
}

func (s *session) ListPinned(context.Context, []cloud.Node) (names []string, err error) {
	err = s.query(func(sw *swarm) { names = sw.pinned })
	return names, err
}

func (s *session) CopyLabels(_ context.Context, from, to cloud.Node) error {
	return s.change(func() error {
		s.manager.swarm.find(to).label = s.manager.swarm.find(from).label
		return nil
	})
}

// Vacate may fail after each of its steps.
func (s *session) Vacate(_ context.Context, leaving, heir cloud.Node, _ bool) error {
	from, to := s.manager.swarm.find(leaving), s.manager.swarm.find(heir)
	if from.host == s.manager || from == to || to.IsDrained {
		s.t.Errorf("%s is vacated through %s, to %+v", from.Name, s.manager.node.Name, to.Node)
	}

	for _, step := range []func(){
		func() { to.Volumes, from.Volumes = slices.Concat(to.Volumes, from.Volumes), nil },
		func() { from.IsDrained = true },
		func() { from.Role = cloud.Worker },
	} {
		if err := s.change(func() error { step(); return nil }); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) Forget(ctx context.Context, n cloud.Node) error {
	err := cloud.Await(ctx, time.Second, time.Minute, "the node to be down", func() (bool, error) {
		isUp := func(other *node) bool { return other.ID == n.ID && other.host.isUp() }
		return !slices.ContainsFunc(s.manager.swarm.nodes, isUp), nil
	})
	if err != nil {
		return err
	}

	return s.change(func() error {
		s.manager.swarm.remove(n.ID)
		return nil
	})
}
