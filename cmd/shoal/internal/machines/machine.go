package machines

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// machine is a target of `up`, with its connection and what is known about it.
type machine struct {
	target

	shell    *shell
	arch     string
	hostname string
	sshAddr  netip.Addr // where sshd accepted the connection, if known

	setup      *setup.Client
	api        *client.Client
	facts      setup.Facts
	membership swarm.Info
	cloudRole  swarm.NodeRole // empty unless it is in an Auto Scaling group
	serverID   string         // empty unless `shoal cloud` has bought it

	joinsAs swarm.NodeRole // empty if it was in the swarm already
	force   bool           // failed checks are only warnings

	asDocker       bool // it is to serve Docker's socket
	seemsBehindNAT bool // see guessNAT
}

func (m *machine) isBare() bool { return m.facts.NodeID == "" }

func (m *machine) isDormant() bool { return m.facts.Dormant }

// wantsOtherAddr reports whether addr= names another IP address than the one that the machine has in its swarm.
func (m *machine) wantsOtherAddr() bool {
	wanted, err := netip.ParseAddr(m.addr)
	return err == nil && wanted.String() != m.membership.NodeAddr
}

func (m *machine) close() {
	if m.setup != nil {
		m.setup.Close()
	}
	if m.shell != nil {
		m.shell.close()
	}
}

// logIn opens a session, identifies the system and becomes root.
func (m *machine) logIn(ctx context.Context, prompts *prompter) error {
	var err error
	m.shell, err = startSSH(ctx, m.target, os.Stderr)
	if err != nil {
		return fmt.Errorf("%w; install an OpenSSH client", err)
	}

	uid, err := m.shell.readReply()
	if err != nil {
		return fmt.Errorf("cannot log in; make this work first: ssh %s", strings.Join(m.sshArgs(), " "))
	}

	reply, err := m.shell.expand("$(uname -snm) $SSH_CONNECTION")
	if err != nil {
		return err
	}

	var system, arch, ignored, addr string
	_, _ = fmt.Sscan(reply, &system, &m.hostname, &arch, &ignored, &ignored, &addr) // some servers set no variable
	if system != "Linux" {
		return fmt.Errorf("its system is %q, and a node needs Linux", system)
	}

	m.arch = goArch(arch)
	m.sshAddr, _ = netip.ParseAddr(addr)
	if uid == "0" {
		return nil
	}

	return m.shell.becomeRoot(ctx, m.target, prompts)
}

func (m *machine) startSetup(src *source) error {
	var err error
	m.setup, err = m.shell.startSetup(src, m.arch)
	if err != nil {
		return err
	}

	m.api, err = client.New(client.WithHost("tcp://"+m.name()), client.WithHTTPClient(&http.Client{
		Transport: &http.Transport{DialContext: m.setup.DialContext},
	}), daemon.AsOwnClient())
	return err
}

func (m *machine) inspect(ctx context.Context) error {
	var err error
	m.facts, err = m.setup.Inspect(ctx, m.port)
	if err == nil && m.facts.Version != "" {
		err = m.refreshMembership(ctx)
	}
	if err == nil {
		err = m.followCloudRole()
	}
	if err == nil && m.followDocker() {
		return m.inspect(ctx) // with the other port
	}

	return err
}

func (m *machine) refreshMembership(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	result, err := m.api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return err
	}

	m.cloudRole = cloudinfo.FromRows(result.Info.SystemStatus).Role
	m.membership = result.Info.Swarm
	m.facts.NodeID = m.membership.NodeID
	switch m.membership.LocalNodeState {
	case swarm.LocalNodeStateLocked:
		return errors.New("it is a locked manager; run there: shoal swarm unlock")
	case swarm.LocalNodeStateError:
		return errors.New(m.membership.Error)
	}

	return nil
}

// problems returns the findings that matter in the machine's role.
func (m *machine) problems() []doctor.Finding {
	problems := slices.Clone(m.facts.Problems)
	i := slices.IndexFunc(problems, func(f doctor.Finding) bool { return f.Check == portCheck(m.port) })
	if i < 0 {
		return problems
	}
	if m.joinsAs != swarm.NodeRoleManager {
		return slices.Delete(problems, i, i+1)
	}

	holder, _, _ := strings.Cut(problems[i].Found, ": ")
	problems[i].Found = holder + "\na manager needs it; free it, or add ,role=worker or ,addr=IP:PORT"
	return problems
}

// portCheck returns the name of doctor's check of a manager's port.
func portCheck(port uint16) string { return fmt.Sprintf("port %d/tcp", port) }

// needsInstall reports whether `up` installs version here. It leaves members to `upgrade`, which takes one at a time.
func (m *machine) needsInstall(version string) bool { return m.isBare() && m.facts.Version != version }

// install replaces the machine's problems with the warnings of the installation's own checks.
func (m *machine) install(ctx context.Context, src *source) (err error) {
	m.facts.Problems = nil
	r := setup.Request{
		Labels:   m.engineLabels(),
		Settings: m.settings(),
		Timeout:  defaultStartTimeout,
		Force:    m.force,
	}
	if !m.needsInstall(src.version) {
		m.facts.Problems, err = m.setup.Install(ctx, r, http.NoBody)
		return err
	}

	file, err := src.read(m.arch, m.facts.Format)
	if err != nil {
		return err
	}

	r.Version = src.version
	m.facts.Problems, err = m.setup.Install(ctx, r, bytes.NewReader(file))
	if err != nil {
		return err
	}

	m.facts.Version = src.version
	return nil
}

func (m *machine) listenAddr() string { return net.JoinHostPort("0.0.0.0", strconv.Itoa(int(m.port))) }

// founderAddr returns what a first manager advertises: by default, the address at which ssh reached it.
func (m *machine) founderAddr() string {
	if m.sshAddr.IsGlobalUnicast() {
		return cmp.Or(m.addr, m.sshAddr.String())
	}
	return m.addr
}

// createSwarm makes the machine the first manager.
func (m *machine) createSwarm(ctx context.Context, spec swarm.Spec) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	_, err := m.api.SwarmInit(ctx, client.SwarmInitOptions{
		ListenAddr:    m.listenAddr(),
		AdvertiseAddr: m.founderAddr(),
		DataPathPort:  m.tunnelPort(),
		Spec:          spec,
	})
	if err != nil {
		return fmt.Errorf("%w\nto choose the machine's address, add ,addr=IP to it", err)
	}

	return m.refreshMembership(ctx)
}

// join adds the machine to s. By default it advertises the address from which it reaches the managers.
func (m *machine) join(ctx context.Context, s *swarmView) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	inspected, err := s.api.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return fmt.Errorf("fetching the join token: %w", err)
	}

	tokens := inspected.Swarm.JoinTokens
	options := client.SwarmJoinOptions{ListenAddr: m.listenAddr(), AdvertiseAddr: m.addr, JoinToken: tokens.Worker}
	if m.joinsAs == swarm.NodeRoleManager {
		options.JoinToken = tokens.Manager
	}

	for _, n := range s.nodes {
		if isReachable(n) {
			options.RemoteAddrs = append(options.RemoteAddrs, n.ManagerStatus.Addr)
		}
	}

	if _, err := m.api.SwarmJoin(ctx, options); err != nil {
		return fmt.Errorf("joining through %s: %w", strings.Join(options.RemoteAddrs, ", "), err)
	}

	return m.refreshMembership(ctx)
}
