package dnsprocess

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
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

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/heap"
	"shoal.dev/shoal/internal/network/dns"
)

const (
	// parentFD is a server's connection to the daemon that has started it, and an opener's to its server.
	parentFD = 3
	// socketVariable holds the path of the control socket in the server's environment.
	socketVariable = "SHOAL_DNS_SOCKET"
	// orphanCheckInterval is how often a server without a daemon checks whether it is still needed.
	orphanCheckInterval = time.Second
	// gcPercent keeps little room for garbage, since most of the heap is what the daemon's packages set up.
	gcPercent = 40
)

// server is the state of the process shoal-dns. Queries use only dns, catchUps, hostServers and opener.
type server struct {
	log      *slog.Logger
	level    slog.LevelVar
	dns      *dns.Server
	catchUps atomic.Pointer[catchUpTracker]
	// hostServers is [update].HostServers.
	hostServers atomic.Pointer[[]netip.AddrPort]

	// The first update sets these; see dropPrivileges.
	droppedAt  time.Time
	socketPath string
	socketFile *os.File
	listener   *net.UnixListener // nil if the socket could not be created
	opener     *opener           // nil if no container needed one

	lacksOpener bool // a later container needs one

	zones      map[string][]dns.Record
	tables     map[string]*dns.Names // built from zones
	containers map[string]container
	sessions   map[string]*dns.Session // none for a container that waits for a successor
	anchors    map[string]*os.File     // a socket of each container that needs the opener
}

// Run is the main function of the server. It returns when the server is no longer needed.
func Run() error {
	socketPath, name := os.Getenv(socketVariable), os.Args[0]
	if socketPath == "" {
		return fmt.Errorf("%s is for internal use: the daemon starts its DNS server itself", Arg)
	}

	parent, err := openChannel(parentFD)
	if err != nil {
		return fmt.Errorf("connecting to the parent of %s: %w", name, err)
	}

	_ = os.WriteFile("/proc/self/comm", []byte(name), 0) // only ps needs it
	// A reload may be sent to all processes of the daemon's program, and the reader of the log may end.
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
	syscall.Umask(0o077)
	debug.SetGCPercent(gcPercent)
	go debug.FreeOSMemory()

	if name == openerName {
		runOpener(parent.conn)
		return nil
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go heap.ReleaseAtRest(ctx)

	s := newServer(socketPath)
	for daemon := parent; daemon != nil; daemon = s.awaitDaemon() {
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
		anchors:    map[string]*os.File{},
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

		if s.droppedAt.IsZero() {
			if err := s.dropPrivileges(u); err != nil {
				return err
			}
		}

		catchUps.record(u) // before the names that depend on it
		if err := s.apply(u); err != nil {
			return err
		}

		_ = daemon.send(reply{NeedsSuccessor: s.needsSuccessor()})
	}
}

func (s *server) apply(u update) error {
	s.level.Set(slog.LevelInfo)
	if u.Debug {
		s.level.Set(slog.LevelDebug)
	}

	s.hostServers.Store(&u.HostServers)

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
	}
	s.containers[c.ID] = c

	if c.needsOpener() && s.anchors[c.ID] == nil {
		anchor, err := duplicateSocket(c.sockets[0])
		if err != nil {
			return err
		}
		s.anchors[c.ID] = anchor
	}

	awaitsSuccessor := c.needsOpener() && s.opener == nil
	s.lacksOpener = s.lacksOpener || awaitsSuccessor
	if session := s.sessions[c.ID]; session != nil {
		session.SetView(s.buildView(c))
		return nil
	}
	if awaitsSuccessor { // its queries wait in the sockets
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

	s.sessions[c.ID] = s.dns.Serve(s.buildView(c), udp, tcp)
	return nil
}

func (s *server) removeContainer(id string) {
	c, ok := s.containers[id]
	if !ok {
		return
	}

	if session := s.sessions[id]; session != nil {
		_ = session.Close()
	}
	if anchor := s.anchors[id]; anchor != nil {
		anchor.Close()
	}

	c.closeSockets()
	delete(s.anchors, id)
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

	switch {
	case c.needsOpener():
		anchor := s.anchors[c.ID]
		view.Upstreams.List = func() []netip.AddrPort { return c.View.Resolvers }
		view.Upstreams.Dial = func(ctx context.Context, proto, addr string) (net.Conn, error) {
			return s.opener.dial(ctx, anchor, proto, addr)
		}
	case c.View.ResolvConf != "":
		view.Upstreams.List = func() []netip.AddrPort { return s.listHostServers(c.View.ResolvConf) }
		view.Upstreams.Dial = new(net.Dialer).DialContext
	}

	return view
}

// listHostServers returns the servers in a resolv.conf. If only root may read that, it relies on the daemon.
func (s *server) listHostServers(path string) []netip.AddrPort {
	if errors.Is(syscall.Access(path, unix.R_OK), fs.ErrPermission) {
		return *s.hostServers.Load()
	}
	return dns.HostServers(path)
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
		for _, id := range s.listUnmounted() {
			s.removeContainer(id)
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
