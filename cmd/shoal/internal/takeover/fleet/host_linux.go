package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	// defaultDockerExecRoot is where dockerd has its sockets unless it is told otherwise.
	defaultDockerExecRoot = "/run/docker"
	// callerPatience is how long a host waits for a silent caller. The next one waits as long, with its stack stopped.
	callerPatience = 15 * time.Second
)

// NewHost returns the host of a machine. It answers the operations of this package.
func NewHost(m *setup.Machine) (*Host, error) {
	shoal, err := client.New(client.WithDialContext(m.DialDaemon))
	if err != nil {
		return nil, err
	}

	docker, err := client.New(client.WithDialContext(m.DialDocker))
	if err != nil {
		return nil, err
	}

	h := &Host{Shoal: shoal, Docker: docker}
	h.Handle("/", setup.NewProxy(m.DialDocker))
	opFacts.Handle(h, func(ctx context.Context, id string) (Facts, error) { return h.readFacts(ctx, m, id) })
	return h, nil
}

// Serve answers one caller, until that leaves and all operations have returned.
func (h *Host) Serve(ctx context.Context, conn io.ReadWriteCloser) error {
	listener, err := setup.Listen(conn, callerPatience)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { listener.Close() })()

	var working sync.RWMutex
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		working.RLock()
		defer working.RUnlock()
		h.ServeHTTP(w, r)
	})

	_ = (&http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}).Serve(listener) // ends with the caller
	working.Lock()
	defer working.Unlock()
	return nil
}

func (h *Host) readFacts(ctx context.Context, m *setup.Machine, nodeID string) (Facts, error) {
	ours, err := h.Shoal.Info(ctx, client.InfoOptions{})
	if err != nil || ours.Info.Swarm.NodeID != nodeID {
		return Facts{}, errors.New("its shoald is not the one that /etc/shoal/daemon.json describes")
	}

	facts := Facts{ShoalRoot: ours.Info.DockerRootDir, DockerExecRoot: defaultDockerExecRoot}
	conn, err := m.DialDocker(ctx, "", "")
	if errors.Is(err, setup.ErrNoDocker) {
		return facts, nil
	} else if err == nil {
		conn.Close()
	}

	theirs, err := h.Docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return facts, fmt.Errorf("dockerd does not answer: %w", err)
	}

	info := theirs.Info
	facts.DockerVersion, facts.DockerRoot, facts.DockerID = info.ServerVersion, info.DockerRootDir, info.Swarm.NodeID
	if info.Swarm.ControlAvailable && info.Swarm.Cluster != nil {
		facts.DockerSwarmID = info.Swarm.Cluster.ID
	}

	facts.Addrs, err = listAddrs()
	if err != nil {
		return facts, err
	}

	settings, err := m.DockerSettings()
	if root, ok := settings["exec-root"]; ok {
		err = json.Unmarshal(root, &facts.DockerExecRoot)
	}

	return facts, err
}

// containerInterface matches the names of the interfaces that either side makes.
var containerInterface = regexp.MustCompile(`^(docker|shoal|veth|br-[0-9a-f]{12}$)`)

func listAddrs() (found []netip.Addr, _ error) {
	interfaces, err := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 || containerInterface.MatchString(i.Name) {
			continue
		}

		addrs, _ := i.Addrs() // it may be gone by now
		for _, a := range addrs {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
				found = append(found, prefix.Addr())
			}
		}
	}

	slices.SortStableFunc(found, func(a, b netip.Addr) int { return order.TrueFirst(!a.IsPrivate(), !b.IsPrivate()) })
	return found, err
}
