package node

import (
	"fmt"
	"net"

	"shoal.dev/shoal/internal/lib/dockersocket"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// listenForTools opens the socket that stands in for Docker's. It returns nil if the daemon has no Unix socket.
func (n *localNode) listenForTools() (net.Listener, error) {
	path := n.cfg.ToolsSocket()
	if path == "" {
		return nil, nil
	}

	n.releaseDockerSocket() // a daemon that was killed has left it
	l, err := listenUnix(path, n.cfg.SocketGroup)
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", path, err)
	}

	l.(socketListener).SetUnlinkOnClose(false) // it tells whose Docker's path is
	n.applyAsDocker()
	return l, nil
}

// applyAsDocker claims or frees Docker's path. A Docker that has come back must not keep the node from running.
func (n *localNode) applyAsDocker() {
	if !n.currentConfig().AsDocker {
		n.releaseDockerSocket()
	} else if err := dockersocket.Claim(dockersocket.Path, n.cfg.ToolsSocket()); err != nil {
		n.log.Error("as-docker has no effect", "error", err)
	}
}

func (n *localNode) releaseDockerSocket() {
	if err := dockersocket.Release(dockersocket.Path, n.cfg.ToolsSocket()); err != nil {
		n.log.Warn("cannot free the path of Docker's socket", "error", err)
	}
}

// asDockerFindings returns a warning if Docker's path should be this daemon's, and is not.
func (n *localNode) asDockerFindings() []doctor.Finding {
	if !n.currentConfig().AsDocker || dockersocket.IsClaimed(dockersocket.Path, n.cfg.ToolsSocket()) {
		return nil
	}

	return []doctor.Finding{{
		Check:  dockersocket.Key,
		Level:  doctor.Warning,
		Found:  dockersocket.Path + ` is not Shoal's: switch Docker off, or remove "as-docker" from daemon.json`,
		Remedy: "systemctl reload shoal",
	}}
}
