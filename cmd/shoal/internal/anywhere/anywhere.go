// Package anywhere extends commands to the containers of all nodes: `ps --swarm`, `events --swarm`, `top` without a
// container, and task IDs in place of container IDs.
//
// It selects the nodes to query and merges their responses. The daemon authorizes each request and forwards it to the
// node named in a header.
package anywhere

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxConcurrentRequests limits the requests in flight in one fan-out.
const maxConcurrentRequests = 32

// AddCommands extends docker/cli's commands under root.
func AddCommands(root *cobra.Command, cli command.Cli) {
	for path, add := range map[string]func(*cobra.Command, command.Cli){
		"ps":               extendPs,
		"container ls":     extendPs,
		"events":           extendEvents,
		"system events":    extendEvents,
		"top":              extendTop,
		"exec":             acceptTaskIDs,
		"container exec":   acceptTaskIDs,
		"logs":             acceptTaskIDs,
		"container logs":   acceptTaskIDs,
		"attach":           acceptTaskIDs,
		"container attach": acceptTaskIDs,
	} {
		if c, _, err := root.Find(strings.Fields(path)); err == nil && c != root && c.RunE != nil {
			add(c, cli)
		}
	}
}

// member is a node of the swarm.
type member struct {
	id, name  string
	downState string // the node's state, or "" if it is ready
	memory    int64  // bytes
}

// listMembers returns the swarm's nodes, sorted by name.
func listMembers(ctx context.Context, api client.APIClient) ([]member, error) {
	list, err := api.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, err
	}

	var out []member
	for _, n := range list.Items {
		m := member{id: n.ID, name: cmp.Or(n.Description.Hostname, n.ID), memory: n.Description.Resources.MemoryBytes}

		if n.Status.State != swarm.NodeStateReady {
			m.downState = string(n.Status.State)
		}

		out = append(out, m)
	}

	slices.SortFunc(out, func(a, b member) int { return strings.Compare(a.name+" "+a.id, b.name+" "+b.id) })
	return out, nil
}

// newClient returns a client whose requests are forwarded to m. The caller must close it.
func (m member) newClient(base client.APIClient) (*client.Client, error) {
	return daemon.NewClient(base, shoalapi.HeaderNode, m.id)
}

// warnDown prints a warning for each node that is skipped because it is not ready.
func warnDown(cli command.Cli, list []member) {
	for _, m := range list {
		if m.downState != "" {
			fmt.Fprintf(cli.Err(), "WARNING: node %s is %s and was skipped\n", m.name, m.downState)
		}
	}
}

// forEachNode calls fn concurrently for every ready node. It returns the joined errors, each prefixed with its node's
// name, or one PermissionDenied.
func forEachNode(
	ctx context.Context,
	cli command.Cli,
	list []member,
	fn func(context.Context, member, client.APIClient) error,
) error {
	var wg sync.WaitGroup
	sem := make(chan struct{}, maxConcurrentRequests)
	errs := make([]error, len(list))
	for i, m := range list {
		if m.downState != "" {
			continue
		}

		wg.Go(func() {
			sem <- struct{}{}
			defer func() { <-sem }()

			api, err := m.newClient(cli.Client())
			if err == nil {
				defer api.Close()
				err = fn(ctx, m, api)
			}
			if err != nil {
				errs[i] = fmt.Errorf("node %s: %w", m.name, err)
			}
		})
	}

	wg.Wait()
	if i := slices.IndexFunc(errs, errdefs.IsPermissionDenied); i >= 0 {
		return errors.Unwrap(errs[i]) // the manager's refusal, which is the same for every node
	}
	return errors.Join(errs...)
}

// taskIDPattern matches a task ID or a prefix of one. It requires a non-hexadecimal letter to rule out container IDs.
var taskIDPattern = regexp.MustCompile(`^[0-9a-z]{0,24}[g-z][0-9a-z]{0,24}$`)

// acceptTaskIDs lets a command take a task ID in place of the container in its first argument. The daemon cannot do
// this for commands that inspect the container first, because `docker inspect` must resolve a task ID to the task.
func acceptTaskIDs(c *cobra.Command, cli command.Cli) {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) > 0 && len(args[0]) >= 12 && len(args[0]) <= 25 && taskIDPattern.MatchString(args[0]) {
			t, err := cli.Client().TaskInspect(c.Context(), args[0], client.TaskInspectOptions{})
			if s := t.Task.Status.ContainerStatus; err == nil && s != nil && s.ContainerID != "" {
				args = append([]string{s.ContainerID}, args[1:]...)
			}
		}

		return run(c, args)
	}
}
