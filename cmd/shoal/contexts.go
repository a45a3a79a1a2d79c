package main

import (
	"context"
	"net"
	"os"
	"strings"
	"sync"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/context/docker"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/bearer"
	"shoal.dev/shoal/cmd/shoal/internal/console"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/machines"
)

func describeContexts(dc *command.DockerCli) console.Contexts {
	return console.Contexts{
		List: func() ([]console.Swarm, error) { return listSwarms(dc) },
		Current: func() console.Swarm {
			return console.Swarm{Name: dc.CurrentContext(), Host: dc.DockerEndpoint().Host, Dial: dc.Client().Dialer()}
		},
		// On a server, a missing socket means that the daemon is down.
		IsMissing: func() bool {
			isDefault := dc.CurrentContext() == command.DefaultContextName && dc.DockerEndpoint().Host == defaultHost
			return isDefault && !hasLocalSocket() && !machines.IsNodesClient()
		},
	}
}

func hasLocalSocket() bool {
	_, err := os.Stat(strings.TrimPrefix(defaultHost, "unix://"))
	return err == nil
}

// listSwarms returns the daemon of each context.
func listSwarms(dc *command.DockerCli) (all []console.Swarm, _ error) {
	contexts, err := dc.ContextStore().List()
	if err != nil {
		return nil, err
	}

	for _, c := range contexts {
		endpoint, err := docker.EndpointFromContext(c)
		isDefault := c.Name == command.DefaultContextName
		if isDefault {
			endpoint.Host = defaultHost
		}
		if err != nil || (isDefault && !hasLocalSocket()) { // the default counts only on a machine with a daemon
			continue
		}

		connect := sync.OnceValues(func() (*client.Client, error) { return newContextClient(dc, c.Name, endpoint) })
		dial := func(ctx context.Context) (net.Conn, error) {
			api, err := connect()
			if err != nil {
				return nil, err
			}
			return api.Dialer()(ctx)
		}
		all = append(all, console.Swarm{
			Name:     c.Name,
			Host:     endpoint.Host,
			Provider: machines.ReadCloudAccount(dc.ContextStore(), c.Name).Provider,
			Dial:     dial,
		})
	}

	return all, nil
}

func newContextClient(dc *command.DockerCli, name string, meta docker.EndpointMeta) (*client.Client, error) {
	endpoint, err := docker.WithTLSData(dc.ContextStore(), name, meta)
	if err != nil {
		return nil, err
	}

	opts, err := endpoint.ClientOpts()
	if err != nil {
		return nil, err
	}

	if relay := bearer.ForContext(dc.ContextStore(), name); relay != nil {
		opts = append(opts, relay.ClientOption())
	}
	if strings.HasPrefix(meta.Host, "ssh://") {
		dial, err := machines.DialContext(dc, name, meta.Host, newSSHDial)
		if err != nil {
			return nil, err
		}
		opts = append(opts, client.WithDialContext(dial))
	}

	return client.New(append(opts, daemon.AsOwnClient())...)
}
