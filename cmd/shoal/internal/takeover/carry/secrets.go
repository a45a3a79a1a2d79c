package carry

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// Docker's API returns no secret's data. So a service of Docker's, the helper, mounts the secrets, and its node reads
// them from that container's memory.
const (
	// helperName names the helper's image, and begins the names of its services.
	helperName    = "shoal-takeover-secrets"
	helperProgram = "/shoal"
	// cleanupTimeout limits the helper's removal, which outlasts a restart of dockerd.
	cleanupTimeout = time.Minute
)

func (c *carrier) ReadSecrets(ctx context.Context, secrets []swarm.Secret) (data map[string][]byte, err error) {
	if len(secrets) == 0 {
		return nil, nil
	}

	c.helperMu.Lock()
	defer c.helperMu.Unlock()

	n, err := c.chooseHelperNode(ctx)
	if err != nil {
		return nil, err
	}

	// Should this process die, the manager's container removes the service.
	name := helperName + "-" + strings.ToLower(rand.Text()[:8])
	guarded, endGuard := context.WithCancel(context.WithoutCancel(ctx))
	var guard sync.WaitGroup
	guard.Go(func() { _, _ = opGuardHelper.Call(guarded, c.fleet.DockerManager, name) })
	defer guard.Wait()
	defer endGuard()

	data, err = c.runHelper(ctx, n, name, secrets)
	removeErr := setup.Poll(context.WithoutCancel(ctx), cleanupTimeout, func(ctx context.Context) error {
		return c.removeHelpers(ctx, []*fleet.Node{n})
	})
	if err := errors.Join(err, removeErr); err != nil {
		return nil, fmt.Errorf("reading Docker's secrets on %s: %w", n.Name, err)
	}

	return data, nil
}

// chooseHelperNode returns a node that takes Docker's tasks. It prefers a manager, which has all secrets anyway.
func (c *carrier) chooseHelperNode(ctx context.Context) (chosen *fleet.Node, _ error) {
	list, err := c.fleet.API(fleet.Docker).NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, err
	}

	for _, theirs := range list.Items {
		n, err := c.fleet.Node(theirs.ID)
		takesTasks := theirs.Status.State == swarm.NodeStateReady &&
			theirs.Spec.Availability == swarm.NodeAvailabilityActive
		if err == nil && takesTasks && (chosen == nil || theirs.Spec.Role == swarm.NodeRoleManager) {
			chosen = n
		}
	}

	if chosen == nil {
		return nil, errors.New("no node of Docker's swarm is ready and active, so its secrets cannot be read: " +
			"docker node update --availability active NODE")
	}

	return chosen, nil
}

func (c *carrier) runHelper(
	ctx context.Context, n *fleet.Node, name string, secrets []swarm.Secret,
) (map[string][]byte, error) {
	imageID, err := opPrepareHelper.Call(ctx, n, none{})
	if err != nil {
		return nil, err
	}

	spec := newHelperSpec(name, n.DockerID, imageID)
	container := spec.TaskTemplate.ContainerSpec
	var req secretsRequest
	for _, s := range secrets {
		if slices.Contains(req.IDs, s.ID) {
			continue
		}

		req.IDs = append(req.IDs, s.ID)
		container.Secrets = append(container.Secrets, &swarm.SecretReference{
			SecretID:   s.ID,
			SecretName: s.Spec.Name,
			File: &swarm.SecretReferenceFileTarget{
				Name: s.ID,
				UID:  "0",
				GID:  "0",
				Mode: 0o400,
			},
		})
	}

	api := c.fleet.API(fleet.Docker)
	created, err := api.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		return nil, err
	}

	req.ContainerID, err = awaitContainer(ctx, api, created.ID)
	if err != nil {
		return nil, err
	}

	return opReadSecrets.Call(ctx, n, req)
}

func newHelperSpec(name, nodeID, imageID string) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name},
		EndpointSpec: &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{
				Image:      imageID,
				Command:    append([]string{helperProgram}, fleet.Command(fleet.PartIdle)...),
				StopSignal: "SIGKILL",
			},
			LogDriver:     &swarm.Driver{Name: "none"},
			Placement:     &swarm.Placement{Constraints: []string{"node.id==" + nodeID}},
			RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone},
		},
	}
}

// awaitContainer returns the ID of the container of a service's only task, once that runs.
func awaitContainer(ctx context.Context, api client.APIClient, serviceID string) (string, error) {
	var status swarm.TaskStatus
	err := setup.Poll(ctx, settleTimeout, func(ctx context.Context) error {
		tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", serviceID)})
		if err != nil {
			return err
		}

		for _, t := range tasks.Items {
			status = t.Status
			if status.State == swarm.TaskStateRunning || t.DesiredState == swarm.TaskStateShutdown {
				return nil
			}
		}

		return fmt.Errorf("the task that mounts them does not start: %s %s", status.State, status.Err)
	})
	if err != nil {
		return "", err
	}
	if status.State != swarm.TaskStateRunning || status.ContainerStatus == nil {
		return "", fmt.Errorf("the task that mounts them has ended: %s %s", status.State, status.Err)
	}

	return status.ContainerStatus.ContainerID, nil
}

func (c *carrier) Tidy(ctx context.Context) error {
	if c.fleet.DockerManager == nil {
		return nil
	}

	c.helperMu.Lock()
	defer c.helperMu.Unlock()

	return setup.Poll(ctx, cleanupTimeout, func(ctx context.Context) error {
		return c.removeHelpers(ctx, c.fleet.Nodes)
	})
}

// removeHelpers removes all services that mount secrets, and their image from these nodes. That fails for as long as
// a node has the container.
func (c *carrier) removeHelpers(ctx context.Context, nodes []*fleet.Node) error {
	api := c.fleet.API(fleet.Docker)
	byPrefix := client.Filters{}.Add("name", helperName+"-")
	list, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: byPrefix})
	if err != nil {
		return err
	}

	for _, s := range list.Items {
		if err := removeService(ctx, api, s.ID); err != nil {
			return fmt.Errorf("removing Docker's service %s: %w", s.Spec.Name, err)
		}
	}

	for _, n := range nodes {
		if err := removeHelperImage(ctx, n.Docker); err != nil {
			return err
		}
	}

	return nil
}

func removeService(ctx context.Context, api client.APIClient, ref string) error {
	if _, err := api.ServiceRemove(ctx, ref, client.ServiceRemoveOptions{}); !errdefs.IsNotFound(err) {
		return err
	}

	return nil
}

func removeHelperImage(ctx context.Context, api client.APIClient) error {
	_, err := api.ImageRemove(ctx, helperName, client.ImageRemoveOptions{PruneChildren: true})
	if errdefs.IsNotFound(err) {
		return nil
	}

	return err
}
