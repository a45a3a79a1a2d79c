package setup

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

const (
	dockerSocket = "/run/docker.sock"
	// dockerTimeout limits the question to Docker, which takes some seconds in a swarm without a leader.
	dockerTimeout = 20 * time.Second
)

// findDockerNode returns the machine's place in a Docker swarm, or nil if it has none.
func (m *Machine) findDockerNode(ctx context.Context, cfg daemonConfig) *DockerNode {
	theirs, err := os.Stat(m.path(dockerSocket))
	if err != nil || !m.runsDockerd() { // a connection would make systemd start a stopped one
		return nil
	}
	if ours, err := os.Stat(m.path(cfg.socket())); err == nil && os.SameFile(ours, theirs) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, dockerTimeout)
	defer cancel()

	info, err := readInfo(ctx, func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", m.path(dockerSocket))
	})
	if err != nil || !isMember(info) {
		return nil // the checks of the ports remain
	}

	node := &DockerNode{Role: swarm.NodeRoleWorker, Addr: info.Swarm.NodeAddr}
	if info.Swarm.ControlAvailable || info.Swarm.LocalNodeState == swarm.LocalNodeStateLocked {
		node.Role = swarm.NodeRoleManager
	}
	if info.Swarm.Cluster != nil {
		node.TunnelPort = info.Swarm.Cluster.DataPathPort
	}

	return node
}

func (m *Machine) runsDockerd() bool {
	files, _ := filepath.Glob(m.path("/proc/[0-9]*/comm")) // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		name, _ := os.ReadFile(file) // the process may have ended
		return string(name) == "dockerd\n"
	})
}
