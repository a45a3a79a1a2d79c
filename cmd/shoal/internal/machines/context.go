package machines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/context/docker"
	"github.com/docker/cli/cli/context/store"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/bearer"
)

// currentSwarm returns the swarm of the current context, or nil if it has none. A daemon that should be there and does
// not respond is an error, so that an outage never turns a join into a second swarm.
func currentSwarm(ctx context.Context, cli command.Cli) (*swarmView, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	name := cli.CurrentContext()
	if socket, ok := strings.CutPrefix(cli.DockerEndpoint().Host, "unix://"); ok && name == command.DefaultContextName {
		if _, err := os.Stat(socket); errors.Is(err, os.ErrNotExist) {
			return nil, nil
		}
	}

	s := &swarmView{api: cli.Client(), context: name}
	result, err := s.api.Info(ctx, client.InfoOptions{})
	if err == nil && result.Info.Swarm.LocalNodeState == swarm.LocalNodeStateInactive {
		return nil, nil
	}
	if err == nil {
		err = s.refresh(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the swarm of the current context, %q: %w\n"+
			"Choose another with 'shoal context use', or create one with --new", name, err)
	}

	return s, nil
}

// checkContextName refuses a --name that is invalid or belongs to other machines.
func (u *upRun) checkContextName() error {
	if u.name == "" {
		return nil
	}
	if err := store.ValidateContextName(u.name); err != nil {
		return fmt.Errorf("invalid --name: %w", err)
	}

	host, err := bearer.ContextHost(u.cli.ContextStore(), u.name)
	isListed := slices.ContainsFunc(u.machines, func(m *machine) bool { return m.url() == host })
	if errdefs.IsNotFound(err) || isListed || u.name == u.cli.CurrentContext() && !u.isNew {
		return nil
	}

	return cmp.Or(err, fmt.Errorf("context %q exists and points to %s; choose another --name", u.name, host))
}

// switchContext makes a context for the manager t the current one.
func (u *upRun) switchContext(t target) error {
	name := u.name
	if name == "" && u.cli.DockerEndpoint().Host == t.url() {
		return nil
	}

	name, err := ensureContext(u.cli.ContextStore(), cmp.Or(name, strings.ReplaceAll(t.host, ":", "-")), t.url())
	if err != nil {
		return fmt.Errorf("saving the context: %w", err)
	}
	return bearer.UseContext(u.cli, name, "shoal node ls")
}

// ensureContext returns the name of a context that points to url, which it creates if necessary. The name is base,
// with a number if that belongs to another address.
func ensureContext(contexts store.Store, base, url string) (string, error) {
	if store.ValidateContextName(base) != nil {
		base = "swarm-" + base
	}

	name := base
	for n := 2; ; n++ {
		host, err := bearer.ContextHost(contexts, name)
		if errdefs.IsNotFound(err) {
			return name, contexts.CreateOrUpdate(store.Metadata{
				Name:      name,
				Metadata:  command.DockerContext{Description: "Created by shoal up"},
				Endpoints: map[string]any{docker.DockerEndpoint: docker.EndpointMeta{Host: url}},
			})
		}
		if err != nil || host == url {
			return name, err
		}

		name = fmt.Sprintf("%s-%d", base, n)
	}
}
