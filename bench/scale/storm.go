package scale

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network/netns"
)

const (
	stormManagers = 3
	// bridgeAddr connects the benchmark's network namespace to those of the second and third manager.
	bridgeAddr = "198.18.0.254"
)

// storm is a swarm of several managers, each under a memory cap.
type storm struct {
	options  HollowOptions
	report   *bench.Report
	managers []*hollowManager
	nodes    []*hollowNode
	progress *progress
}

// runStorm caps the memory of three managers at twice their steady size, kills the leader, and then restarts all
// three at once. It fails if another manager dies, a worker is marked down, or a task is started or stopped.
func runStorm(ctx context.Context, o HollowOptions, r *bench.Report) (err error) {
	s := &storm{options: o, report: r}
	defer func() {
		for _, m := range s.managers {
			err = errors.Join(err, m.close())
		}
	}()

	if err := s.populate(ctx); err != nil {
		return err
	}
	if err := s.capMemory(ctx); err != nil {
		return err
	}
	if err := s.survive(ctx, "the leader's death", s.killLeader); err != nil {
		return err
	}

	return s.survive(ctx, "the restart of all", s.restartAll)
}

// populate creates the swarm and waits until all tasks run.
func (s *storm) populate(ctx context.Context) error {
	if err := runIP(ctx,
		"link add managers type bridge", "addr add "+bridgeAddr+"/24 dev managers", "link set managers up",
	); err != nil {
		return err
	}

	var tokens swarm.JoinTokens
	for i := range stormManagers {
		addr := fmt.Sprintf("198.18.0.%d", i+1)
		m, err := s.startManager(ctx, addr)
		if err != nil {
			return err
		}

		if i == 0 {
			tokens, err = m.initSwarm(ctx)
		} else {
			err = m.call(ctx, "POST", "/swarm/join", swarm.JoinRequest{
				ListenAddr:    "0.0.0.0" + managerPort,
				AdvertiseAddr: addr,
				RemoteAddrs:   []string{hollowAddr + managerPort},
				JoinToken:     tokens.Manager,
				Availability:  swarm.NodeAvailabilityDrain,
			}, nil)
		}
		if err != nil {
			return err
		}
	}

	first := s.managers[0]
	if err := first.joinNodes(ctx, s.options, s.report, tokens.Worker); err != nil {
		return err
	}

	s.nodes, s.progress = first.nodes, &first.progress
	return first.startTasks(ctx, s.options, s.report)
}

// startManager starts a daemon at addr, in a cgroup of its own.
func (s *storm) startManager(ctx context.Context, addr string) (*hollowManager, error) {
	m, err := newHollowManager(s.options.Profile)
	if err != nil {
		return nil, err
	}

	s.managers = append(s.managers, m)
	m.cgroup, err = newMemoryCgroup("shoal-" + filepath.Base(m.dir))
	if err != nil {
		return nil, err
	}

	if addr != hollowAddr {
		if err := m.moveToOwnNetwork(ctx, addr); err != nil {
			return nil, err
		}
	}

	return m, m.start(ctx)
}

// moveToOwnNetwork gives a manager that has not started yet a network namespace, with addr on the bridge.
func (m *hollowManager) moveToOwnNetwork(ctx context.Context, addr string) error {
	own, err := netns.Scratch()
	if err != nil {
		return err
	}

	_ = m.network.Close()
	m.network, m.addr = own, addr
	err = runIP(ctx, fmt.Sprintf("link add name v%s up master managers type veth peer name eth0 netns /proc/%d/fd/%d",
		addr, os.Getpid(), own.FD()))
	if err != nil {
		return err
	}

	return own.Do(func() error {
		return runIP(ctx, "link set lo up", "link set eth0 up", "addr add "+addr+"/24 dev eth0",
			"route add "+hollowSubnet+" via "+bridgeAddr)
	})
}

// capMemory lets the managers settle, and caps each at twice the size of the largest.
func (s *storm) capMemory(ctx context.Context) error {
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}

	var steady float64
	for _, m := range s.managers {
		mb, err := bench.PSS(m.cmd.Process.Pid)
		if err != nil {
			return err
		}

		steady = max(steady, mb)
	}

	s.report.Add(s.options.side(), "steady memory of the largest manager (PSS)", "MB", steady)
	for _, m := range s.managers {
		if err := m.cgroup.setCap(2 * steady); err != nil {
			return err
		}
		if err := m.resetPeakMemory(); err != nil {
			return err
		}
	}

	return nil
}

// blow harms the managers. It returns those that it has ended, some of which it may have started again.
type blow func(ctx context.Context) ([]*hollowManager, error)

// survive deals a blow, waits until the swarm has recovered and settled, and returns an error if it was harmed.
func (s *storm) survive(ctx context.Context, name string, deal blow) error {
	fmt.Fprintln(s.options.Out, "surviving", name)
	began, changes := time.Now(), s.progress.changes.Load()
	ended, err := deal(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	var lost []string
	for _, m := range ended {
		lost = append(lost, m.addr+managerPort)
	}

	wasEnded := func(m *hollowManager) bool { return m.cmd.ProcessState != nil }
	running := slices.DeleteFunc(slices.Clone(s.managers), wasEnded)
	if err := running[0].waitReady(ctx, s.nodes, began, lost...); err != nil {
		return fmt.Errorf("after %s: %w", name, err)
	}

	s.report.Add(s.options.side(), name+" until every node is ready", "s", time.Since(began).Seconds())
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}

	var peak float64
	down := map[string]bool{}
	for _, m := range running {
		mb, err := m.peakMemory()
		if err != nil {
			return fmt.Errorf("after %s: %w", name, err)
		}

		peak = max(peak, mb)
		if err := m.addDownNodes(ctx, began, down); err != nil {
			return err
		}
	}

	workers := len(slices.DeleteFunc(slices.Clone(s.nodes), func(h *hollowNode) bool { return !down[h.id] }))
	changes = s.progress.changes.Load() - changes
	s.report.Add(s.options.side(), "peak memory of a manager (RSS) after "+name, "MB", peak)
	s.report.Add(s.options.side(), "managers marked down after "+name, "", float64(len(down)-workers))
	switch {
	case workers > 0 || changes > 0:
		return fmt.Errorf("after %s, %d workers were marked down and %d tasks started or stopped",
			name, workers, changes)
	case len(running) < len(s.managers) && len(down) == 0:
		return fmt.Errorf("after %s, the dead manager was not marked down", name)
	}

	return nil
}

func (s *storm) killLeader(ctx context.Context) ([]*hollowManager, error) {
	var list []swarm.Node
	if err := s.managers[0].call(ctx, "GET", `/nodes?filters={"role":["manager"]}`, nil, &list); err != nil {
		return nil, err
	}

	for _, m := range s.managers {
		leads := func(n swarm.Node) bool { return n.ManagerStatus.Leader && n.ManagerStatus.Addr == m.addr+managerPort }
		if slices.ContainsFunc(list, leads) {
			err := m.cmd.Process.Kill()
			_ = m.cmd.Wait() // reports the signal
			return []*hollowManager{m}, err
		}
	}

	return nil, errors.New("the swarm has no leader")
}

func (s *storm) restartAll(ctx context.Context) ([]*hollowManager, error) {
	var stops, starts errgroup.Group
	for _, m := range s.managers {
		stops.Go(m.stop)
	}
	if err := stops.Wait(); err != nil {
		return nil, err
	}

	for _, m := range s.managers {
		starts.Go(func() error { return m.start(ctx) })
	}
	return s.managers, starts.Wait()
}

// addDownNodes adds to down the ID of each node that was marked down after since, according to the manager's events.
func (m *hollowManager) addDownNodes(ctx context.Context, since time.Time, down map[string]bool) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	query := url.Values{
		"since":   {fmt.Sprint(since.Unix())},
		"until":   {fmt.Sprint(time.Now().Unix())},
		"filters": {`{"type":["node"]}`},
	}
	req, err := http.NewRequestWithContext(ctx, "GET", "http://shoal/v1.52/events?"+query.Encode(), nil)
	if err != nil {
		return err
	}

	resp, err := m.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET /events: %s", resp.Status)
	}

	for stream := json.NewDecoder(resp.Body); ; {
		var e events.Message
		if err := stream.Decode(&e); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("reading events: %w", err)
		}

		if e.Actor.Attributes["state.new"] == string(swarm.NodeStateDown) {
			down[e.Actor.ID] = true
		}
	}
}
