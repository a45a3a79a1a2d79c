package node

import (
	"context"

	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/monitor/history"
	"shoal.dev/shoal/internal/node/manager"
)

// openManager opens the manager whose state is in dir, replacing its certificate first if that is no longer valid.
func (n *localNode) openManager(dir string, st *state, id *pki.Holder, h *history.Store) (*manager.Manager, error) {
	n.ensureValidCertificate(dir, st, id)

	listener, err := n.machine.listen(st.ListenAddr)
	if err != nil {
		return nil, err
	}

	cfg := n.managerConfig(dir, st, id)
	cfg.Listener = listener
	cfg.NodeHandler = n.linkHandler()
	cfg.Gate = n.gate
	cfg.Console = n.console
	cfg.ListenForTeam = n.machine.Listen
	cfg.Blobs, cfg.FetchBlobs, cfg.CheckRoomForPush = n.machine.Blobs, n.fetchBlobs, n.checkRoomForPush
	cfg.ClientPath, cfg.RunChild = n.cfg.ClientPath, n.machine.RunChild
	cfg.History = h
	cfg.InspectDisk, cfg.RaftReserve = n.inspectDisk, n.raftReserve()
	cfg.OnEvent = n.engine.Announce

	return manager.Open(cfg)
}

// managerConfig translates a node's state for package manager. openManager adds what only a running manager needs.
func (n *localNode) managerConfig(dir string, st *state, id *pki.Holder) manager.Config {
	return manager.Config{
		Dir:           dir,
		SwarmID:       st.SwarmID,
		NodeID:        st.NodeID,
		Identity:      id,
		ListenAddr:    st.ListenAddr,
		AdvertiseAddr: st.AdvertiseAddr,
		DataPathAddr:  st.DataPathAddr,
		DataPathPort:  st.DataPathPort,
		HasTunnels:    n.machine.TunnelTo != nil,
		RaftKey:       st.RaftKey,
		HasLog:        st.HasLog,
		Managers:      st.Managers,

		Planners:         n.planners,
		Control:          n.control,
		API:              n.api,
		Log:              n.log,
		Dial:             n.machine.Dial,
		Clock:            n.machine.Clock,
		Routed:           n.machine.Routed,
		GatewayRoutes:    n.machine.GatewayRoutes,
		SingleNodeCause:  n.machine.SingleNodeCause,
		CheckNetworkName: networkBackend{node: n}.checkSwarmName,
		ListVolumes:      n.listVolumesOn,
		Engines:          stack.Engines{KillContainer: n.killContainer, RemoveVolume: n.removeVolumeOn},
		Places:           swarmPlaces{n},
		Cloud:            n.cloud,
		Floating:         n.machine.Floating,
		Probe:            n.machine.Probe,
		DescribeImage:    n.describeImage,
		PullImage:        n.pullImage,
		DockerPorts:      n.machine.DockerPorts,
	}
}

// recordHasLog sets HasLog in state.json once the Raft log has an entry, so that a lost log is detected at startup.
// Otherwise the manager would start afresh, forgetting its votes and acknowledged entries, and the swarm's founder
// would see an empty swarm.
func (m *member) recordHasLog(ctx context.Context, n *localNode) error {
	w, _ := m.manager.Store().Watch()
	defer w.Close()

	for {
		if m.manager.HasLog() {
			err := m.saveHasLog()
			if err == nil {
				return nil
			}

			n.log.Warn("failed to record that this manager has a Raft log", "node", m.state.NodeID, "error", err)
		}

		select {
		case <-w.Ready():
			w.Take()
		case <-ctx.Done():
			return nil
		}
	}
}

func (m *member) saveHasLog() error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.state.HasLog {
		return nil
	}

	next := m.state
	next.HasLog = true
	if err := next.save(m.dir); err != nil {
		return err
	}

	m.state.HasLog = true
	return nil
}
