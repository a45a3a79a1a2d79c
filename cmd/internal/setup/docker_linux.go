package setup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/dockersocket"
)

const (
	dockerConfigFile = "/etc/docker/daemon.json"
	// dockerTimeout limits the question to Docker, which takes some seconds in a swarm without a leader.
	dockerTimeout = 20 * time.Second
)

// findDockerNode returns the machine's place in a Docker swarm, or nil if it has none.
func (m *Machine) findDockerNode(ctx context.Context) *DockerNode {
	ctx, cancel := context.WithTimeout(ctx, dockerTimeout)
	defer cancel()

	info, err := readInfo(ctx, m.DialDocker)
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

// ErrNoDocker means that no dockerd runs on the machine.
var ErrNoDocker = errors.New("dockerd does not run")

// DialDocker connects to the machine's dockerd, whatever the last two arguments.
func (m *Machine) DialDocker(ctx context.Context, _, _ string) (net.Conn, error) {
	cfg, err := m.readConfig()
	if err != nil {
		return nil, err
	}

	theirs, err := os.Stat(m.path(dockersocket.Path))
	if err != nil || m.findDockerd() == "" { // a connection would make systemd start a stopped one
		return nil, ErrNoDocker
	}
	if ours, err := os.Stat(m.path(cfg.socket())); err == nil && os.SameFile(ours, theirs) || m.servesAsDocker(cfg) {
		return nil, ErrNoDocker
	}

	return new(net.Dialer).DialContext(ctx, "unix", m.path(dockersocket.Path))
}

// findDockerd returns the directory of the machine's dockerd in /proc, or "". One in a container, or a user's own, has
// another network namespace.
func (m *Machine) findDockerd() string {
	ours, _ := os.Readlink(m.path("/proc/self/ns/net"))    // a kernel without namespaces has no such link
	files, _ := filepath.Glob(m.path("/proc/[0-9]*/comm")) // the pattern is valid
	for _, file := range files {
		if name, _ := os.ReadFile(file); string(name) != "dockerd\n" { // the process may have ended
			continue
		}

		if theirs, _ := os.Readlink(filepath.Join(filepath.Dir(file), "ns/net")); theirs == ours {
			return filepath.Dir(file)
		}
	}

	return ""
}

// DockerSettings returns the keys of dockerd's daemon.json, with those of its flags that name a directory: data-root
// and exec-root.
func (m *Machine) DockerSettings() (map[string]json.RawMessage, error) {
	flags, err := m.DockerFlags()
	if err != nil {
		return nil, err
	}

	path := cmp.Or(flags["config-file"], dockerConfigFile)
	data, err := os.ReadFile(m.path(path))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	settings := map[string]json.RawMessage{}
	if err := json.NewDecoder(bytes.NewReader(data)).Decode(&settings); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s is invalid: %w; correct it", path, err)
	}

	for _, key := range []string{"data-root", "exec-root"} {
		if value := flags[key]; value != "" && settings != nil {
			settings[key], _ = json.Marshal(value) // a string always has a form
		}
	}

	return settings, nil
}

// DockerFlags returns the values of dockerd's long flags, by name. A switch has "true".
func (m *Machine) DockerFlags() (map[string]string, error) {
	dir := m.findDockerd()
	if dir == "" {
		return nil, ErrNoDocker
	}

	commandLine, err := os.ReadFile(filepath.Join(dir, "cmdline"))
	if err != nil {
		return nil, err
	}

	flags, args := map[string]string{}, strings.Split(strings.TrimSuffix(string(commandLine), "\x00"), "\x00")
	for i, arg := range args {
		flag, isLong := strings.CutPrefix(arg, "--")
		switch name, value, hasValue := strings.Cut(flag, "="); {
		case !isLong:
		case hasValue:
			flags[name] = value
		case i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			flags[name] = args[i+1]
		default:
			flags[name] = "true"
		}
	}

	return flags, nil
}
