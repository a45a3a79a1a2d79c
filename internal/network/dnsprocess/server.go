package dnsprocess

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/network/dns"
)

const (
	// daemonFD is the connection to the daemon that has started the server.
	daemonFD = 3
	// socketVariable holds the path of the control socket in the server's environment.
	socketVariable = "SHOAL_DNS_SOCKET"
	// orphanCheckInterval is how often a server without a daemon checks whether it is still needed.
	orphanCheckInterval = time.Second
	// gcPercent keeps little room for garbage, since most of the heap is what the daemon's packages set up.
	gcPercent = 40
)

// server is the state of the process shoal-dns. Queries use only dns and catchUps.
type server struct {
	log      *slog.Logger
	level    slog.LevelVar
	dns      *dns.Server
	catchUps atomic.Pointer[catchUpTracker]

	socketPath string
	socketID   fileID
	listener   *net.UnixListener // nil until the first update
	listenErr  error

	zones      map[string][]dns.Record
	tables     map[string]*dns.Names // built from zones
	containers map[string]container
	sessions   map[string]*dns.Session // one for each container
}

// Run is the main function of the server. It returns when the server is no longer needed.
func Run() error {
	socketPath := os.Getenv(socketVariable)
	if socketPath == "" {
		return fmt.Errorf("%s is for internal use: the daemon starts its DNS server itself", Arg)
	}

	daemon, err := openChannel(daemonFD)
	if err != nil {
		return fmt.Errorf("connecting to the daemon: %w", err)
	}

	_ = os.WriteFile("/proc/self/comm", []byte(Name), 0) // only ps needs it
	// A reload may be sent to all processes of the daemon's program, and the reader of the log may end.
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
	syscall.Umask(0o077)
	debug.SetGCPercent(gcPercent)
	go debug.FreeOSMemory()

	s := newServer(socketPath)
	for ; daemon != nil; daemon = s.awaitDaemon() {
		if err := s.serveDaemon(daemon); err != nil {
			return err
		}
	}

	s.drain()
	return nil
}

func newServer(socketPath string) *server {
	s := &server{
		socketPath: socketPath,
		zones:      map[string][]dns.Record{},
		tables:     map[string]*dns.Names{},
		containers: map[string]container{},
		sessions:   map[string]*dns.Session{},
	}

	s.log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: &s.level})).With("process", Name)
	s.dns = dns.New(dns.Config{Log: s.log})
	return s
}

// serveDaemon applies a daemon's updates until the connection ends, which is no error.
func (s *server) serveDaemon(daemon *channel) error {
	defer daemon.conn.Close()

	// A failure to send shows in the next receive.
	_ = daemon.sendUpdate(update{
		Program:    identifyFile(ownProgram),
		Zones:      s.zones,
		Containers: slices.Collect(maps.Values(s.containers)),
	})

	catchUps := newCatchUpTracker(func(c catchUp) { _ = daemon.send(reply{CatchUp: &c}) })
	s.catchUps.Store(catchUps)
	defer catchUps.record(update{Applied: math.MaxUint64}) // nobody is left to wait for

	for {
		u, err := daemon.receiveUpdate()
		if err != nil {
			s.log.Debug("the connection to the daemon has ended", "error", err)
			return nil
		}

		catchUps.record(u) // before the names that depend on it
		if err := s.apply(u); err != nil {
			return err
		}

		s.claimSocket()
		_ = daemon.send(reply{})
	}
}

func (s *server) apply(u update) error {
	s.level.Set(slog.LevelInfo)
	if u.Debug {
		s.level.Set(slog.LevelDebug)
	}

	// The names come first, since queries may be waiting in a new container's sockets.
	if len(u.Zones) > 0 {
		s.setZones(u.Zones)
	}

	for _, id := range u.Removed {
		s.removeContainer(id)
	}
	for _, c := range u.Containers {
		if err := s.putContainer(c); err != nil {
			return fmt.Errorf("serving DNS to container %s: %w", c.ID, err)
		}
	}
	return nil
}

func (s *server) setZones(zones map[string][]dns.Record) {
	for id, records := range zones {
		if len(records) == 0 {
			delete(s.zones, id)
			delete(s.tables, id)
			continue
		}

		s.zones[id] = records
		s.tables[id] = dns.NewNames(records)
	}

	s.dns.SetNames(dns.Join(slices.Collect(maps.Values(s.tables))...))
}

// putContainer starts to serve a container, or changes its view.
func (s *server) putContainer(c container) error {
	if old, ok := s.containers[c.ID]; ok {
		old.closeSockets() // c has copies of the same sockets
		s.containers[c.ID] = c
		s.sessions[c.ID].SetView(s.buildView(c))
		return nil
	}

	udp, err := wrapSocket(c.sockets[0], net.FilePacketConn)
	if err != nil {
		return err
	}
	tcp, err := wrapSocket(c.sockets[1], net.FileListener)
	if err != nil {
		return err
	}

	s.containers[c.ID] = c
	s.sessions[c.ID] = s.dns.Serve(s.buildView(c), udp, tcp)
	return nil
}

func (s *server) removeContainer(id string) {
	c, ok := s.containers[id]
	if !ok {
		return
	}

	_ = s.sessions[id].Close()
	c.closeSockets()
	delete(s.sessions, id)
	delete(s.containers, id)
}

func (s *server) buildView(c container) *dns.View {
	view := &dns.View{
		Networks:     c.View.Networks,
		Addrs:        c.View.Addrs,
		Subnets:      c.View.Subnets,
		Links:        c.View.Links,
		LocalSuffix:  c.View.LocalSuffix,
		BeforeAnswer: func() { s.catchUps.Load().await(c.ID) },
	}

	var dialer net.Dialer
	switch {
	case len(c.View.Resolvers) > 0:
		view.Upstreams.List = func() []netip.AddrPort { return c.View.Resolvers }
		view.Upstreams.Dial = func(ctx context.Context, proto, addr string) (conn net.Conn, err error) {
			err = inNamespace(c.Namespace, func() (err error) {
				conn, err = dialer.DialContext(ctx, proto, addr)
				return err
			})
			return conn, err
		}
	case c.View.ResolvConf != "":
		view.Upstreams.List = func() []netip.AddrPort { return dns.HostServers(c.View.ResolvConf) }
		view.Upstreams.Dial = dialer.DialContext
	}

	return view
}

func (s *server) ownsSocket() bool {
	return s.listener != nil && identifyFile(s.socketPath) == s.socketID
}

// claimSocket makes this the server that the next daemon finds. After a failure it still answers queries.
func (s *server) claimSocket() {
	if s.ownsSocket() {
		return
	}

	err := s.listen()
	if err != nil && s.listenErr == nil {
		s.log.Warn("containers will not resolve names while the daemon is down", "socket", s.socketPath, "error", err)
	}
	s.listenErr = err
}

// listen replaces the control socket in one step, so that a starting daemon always finds a server.
func (s *server) listen() error {
	temp := s.socketPath + ".new"
	_ = os.Remove(temp) // a crash may have left it
	listen := func(addr *net.UnixAddr) (*net.UnixListener, error) { return net.ListenUnix("unix", addr) }
	listener, err := openUnixSocket(temp, listen)
	if err != nil {
		return err
	}

	listener.SetUnlinkOnClose(false)
	if s.listener != nil {
		s.listener.Close()
	}

	s.listener, s.socketID = listener, identifyFile(temp)
	return os.Rename(temp, s.socketPath)
}

// awaitDaemon returns the connection of the next daemon, or nil if the server should exit.
func (s *server) awaitDaemon() *channel {
	for s.ownsSocket() && len(s.containers) > 0 {
		_ = s.listener.SetDeadline(time.Now().Add(orphanCheckInterval))
		conn, err := s.listener.AcceptUnix()
		if err == nil {
			if _, err := identifyPeer(conn); err == nil {
				return newChannel(conn)
			}
			conn.Close()
		} else if !errors.Is(err, os.ErrDeadlineExceeded) {
			time.Sleep(orphanCheckInterval) // as for a lack of descriptors
		}

		// After a downgrade, a daemon removes containers without telling. Our sockets would keep their interfaces.
		for id, c := range s.containers {
			if !c.hasNamespace() {
				s.removeContainer(id)
			}
		}
	}

	return nil
}

// drain answers the queries that the server has read, and leaves the others to its successor.
func (s *server) drain() {
	if s.listener != nil {
		s.listener.Close()
	}

	var sessions sync.WaitGroup
	for id, session := range s.sessions {
		s.containers[id].closeSockets()
		sessions.Go(session.Drain)
	}
	sessions.Wait()
}
