package takeover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/migrate"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	kindService = "service"
	// maxUpdates limits the services that are changed at a time.
	maxUpdates = 16
)

// services is the [kind] of a swarm's services.
type services struct {
	fleet   *fleet.Fleet
	request *request
	carrier carry.Carrier
	preview previewer
	logins  sync.Map // of dockerLogin, by the service's ID in Docker
}

type dockerLogin struct {
	login string
	err   error
}

// savedService is the [member.Saved] of a service.
type savedService struct {
	// ID is Docker's.
	ID   string
	Fate migrate.Fate
	// Spec is for Shoal. It has Docker's IDs and image until [services.prepare].
	Spec       swarm.ServiceSpec
	IsPrepared bool `json:",omitempty"`
	// Homes names the nodes on which Docker must start it again, since it would not look where the data is.
	Homes []string `json:",omitempty"`
	// Slots names the node of each replica, in their order, if they have volumes on several.
	Slots []string `json:",omitempty"`
}

// isCreated reports whether the takeover creates the service in Shoal.
func (s savedService) isCreated() bool { return s.Fate == migrate.Copied || s.Fate == migrate.Ended }

func readSaved(m *member) (saved savedService) {
	_ = json.Unmarshal(m.Saved, &saved) // a daemon refuses the empty spec that a damaged one leaves
	return saved
}

// api returns a manager of a side. A stored group may have outlived Docker's swarm.
func (s *services) api(side fleet.Side) (client.APIClient, error) {
	if side == fleet.Docker && s.fleet.DockerManager == nil {
		return nil, errdefs.ErrNotFound.WithMessage("Docker's swarm is gone from these machines")
	}

	return s.fleet.API(side), nil
}

func (s *services) login(ctx context.Context, m *member) string { return s.readLogin(ctx, m).login }

func (s *services) readLogin(ctx context.Context, m *member) (found dockerLogin) {
	id := readSaved(m).ID
	if known, ok := s.logins.Load(id); ok {
		return known.(dockerLogin)
	}

	found.login, found.err = s.carrier.ReadLogin(ctx, id)
	s.logins.Store(id, found)
	return found
}

// list returns all services of a side, by name.
func (s *services) list(ctx context.Context, side fleet.Side) (map[string]swarm.Service, error) {
	api, err := s.api(side)
	if err != nil {
		return nil, err
	}

	list, err := api.ServiceList(ctx, client.ServiceListOptions{})
	byName := map[string]swarm.Service{}
	for _, service := range list.Items {
		byName[service.Spec.Name] = service
	}

	return byName, err
}

// listTasks returns a side's services by name, and the tasks of those that are members by their service's ID.
func (s *services) listTasks(
	ctx context.Context,
	members []*member,
	side fleet.Side,
) (map[string]swarm.Service, map[string][]swarm.Task, error) {
	existing, err := s.list(ctx, side)
	filters := client.Filters{}
	for _, m := range members {
		if service, ok := existing[m.Name]; ok {
			filters.Add("service", service.ID)
		}
	}

	if err != nil || len(filters) == 0 {
		return existing, nil, err
	}

	list, err := s.fleet.API(side).TaskList(ctx, client.TaskListOptions{Filters: filters})
	tasks := map[string][]swarm.Task{}
	for _, t := range list.Items {
		tasks[t.ServiceID] = append(tasks[t.ServiceID], t)
	}

	return existing, tasks, err
}

// eachService calls do for all members, some at a time, with their service on a side. That is nil if the side has none.
func (s *services) eachService(
	ctx context.Context,
	members []*member,
	side fleet.Side,
	do func(*member, *swarm.Service) error,
) error {
	existing, err := s.list(ctx, side)
	if err != nil {
		return err
	}

	var g errgroup.Group
	g.SetLimit(maxUpdates)
	for _, m := range members {
		g.Go(func() error {
			var service *swarm.Service
			if found, ok := existing[m.Name]; ok {
				service = &found
			}

			if err := do(m, service); err != nil {
				return fmt.Errorf("service %s: %w", m.Name, err)
			}

			return nil
		})
	}

	return g.Wait()
}

func (s *services) update(ctx context.Context, side fleet.Side, service *swarm.Service) error {
	options := client.ServiceUpdateOptions{Version: service.Version, Spec: service.Spec}
	_, err := s.fleet.API(side).ServiceUpdate(ctx, service.ID, options)
	return err
}

func (s *services) prepare(ctx context.Context, members []*member, to fleet.Side) error {
	if to == fleet.Docker || readSaved(members[0]).IsPrepared {
		return nil // Docker prunes nothing that a service refers to
	}

	copied, err := s.copyObjects(ctx, members, s.fleet.Shoal, s.readSecrets)
	if err != nil {
		return err
	}

	for i, m := range members {
		saved := readSaved(m)
		saved.Spec, saved.IsPrepared = copied.Specs[i], true
		saved.Spec.TaskTemplate.ContainerSpec.Image = m.Carried
		m.Saved, _ = json.Marshal(saved) // it has come as JSON
	}

	return nil
}

// copyObjects copies what the members refer to, and what else belongs to their stacks.
func (s *services) copyObjects(
	ctx context.Context,
	members []*member,
	to client.APIClient,
	read migrate.SecretReader,
) (migrate.Result, error) {
	objects := migrate.Objects{
		From:        s.fleet.API(fleet.Docker),
		To:          to,
		NodeIDs:     map[string]string{},
		ReadSecrets: read,
		IsWanted: func(labels map[string]string) bool {
			stack := unit{unitStack, labels[labelStack]}
			return len(s.request.Units) == 0 && stack.Name == "" ||
				slices.ContainsFunc(members, func(m *member) bool { return m.Unit == stack })
		},
	}
	for _, m := range members {
		objects.Specs = append(objects.Specs, readSaved(m).Spec)
	}

	for _, n := range s.fleet.Nodes {
		if n.DockerID != "" {
			objects.NodeIDs[n.DockerID] = n.ID
		}
	}

	return objects.Copy(ctx)
}

// sortSecrets returns the data of the secrets that are templates, by ID, and the others. A task gets a template only
// as it is rendered.
func (s *services) sortSecrets(secrets []swarm.Secret) (given map[string][]byte, others []swarm.Secret, err error) {
	given = map[string][]byte{}
	var missing []string
	for _, secret := range secrets {
		data, ok := s.request.Secrets[secret.Spec.Name]
		switch {
		case secret.Spec.Templating == nil:
			others = append(others, secret)
		case ok:
			given[secret.ID] = data
		default:
			missing = append(missing, secret.Spec.Name)
		}
	}

	if len(missing) > 0 {
		return nil, nil, fmt.Errorf("secrets that are templates cannot be read from Docker. Save each to a file of "+
			"its name, and pass the directory with --secrets: %s", strings.Join(missing, ", "))
	}

	return given, others, nil
}

func (s *services) readSecrets(ctx context.Context, secrets []swarm.Secret) (map[string][]byte, error) {
	data, others, err := s.sortSecrets(secrets)
	if err != nil || len(others) == 0 {
		return data, err
	}

	read, err := s.carrier.ReadSecrets(ctx, others)
	maps.Copy(data, read)

	return data, err
}

// stop leaves alone in Docker what has ended, which would run again at the start.
func (s *services) stop(ctx context.Context, members []*member, side fleet.Side) error {
	return s.eachService(ctx, members, side, func(m *member, service *swarm.Service) error {
		if service == nil || side == fleet.Docker && readSaved(m).Fate != migrate.Copied {
			return nil
		}
		if !stopSpec(&service.Spec, side) {
			return nil
		}

		return s.update(ctx, side, service)
	})
}

// checkStopped asks the machines too, since the managers give up on the tasks of a node that they do not hear from.
func (s *services) checkStopped(ctx context.Context, members []*member, side fleet.Side) error {
	existing, tasks, err := s.listTasks(ctx, members, side)
	if err != nil {
		return err
	}

	for _, m := range members {
		service := existing[m.Name]
		if isStillStopping(&service.Spec, tasks[service.ID]) { // also on a node without Docker, over NFS
			return fmt.Errorf("%s has a task in %s that has not ended", m.Name, side)
		}

		for _, t := range tasks[service.ID] {
			if n, err := s.fleet.Node(t.NodeID); err == nil && !cluster.Terminal(t.Status.State) {
				return fmt.Errorf("%s runs in %s, on %s", m.Name, side, n.Name)
			} else if t.DesiredState == swarm.TaskStateRunning && !cluster.Terminal(t.Status.State) {
				return fmt.Errorf("%s has a task in %s", m.Name, side)
			}
		}
	}

	containers, err := s.listContainers(ctx, side)
	for _, c := range containers {
		name := c.Labels[labelServiceName]
		if slices.ContainsFunc(members, func(m *member) bool { return m.Name == name }) {
			return fmt.Errorf("%s runs in %s", name, side)
		}
	}

	return err
}

// start keeps a service that has data waiting for the tasks of its stop, which may have been given up on. Docker would
// start new ones beside them.
func (s *services) start(ctx context.Context, members []*member, side fleet.Side) error {
	_, tasks, err := s.listTasks(ctx, members, side)
	if err != nil {
		return err
	}

	return s.eachService(ctx, members, side, func(m *member, service *swarm.Service) error {
		saved := readSaved(m)
		switch {
		case service == nil && side == fleet.Shoal && saved.isCreated():
			_, err := s.fleet.Shoal.ServiceCreate(ctx, client.ServiceCreateOptions{
				Spec:                saved.Spec,
				EncodedRegistryAuth: cmp.Or(s.login(ctx, m), s.request.Logins[m.Image.Name]),
			})
			return err
		case service != nil && isStillStopping(&service.Spec, tasks[service.ID]):
			return errors.New("its old task has not ended, and a new one would write to the same files")
		case service != nil && side == fleet.Docker && len(saved.Slots) > 0 && isGrowing(&service.Spec):
			return s.startNextSlot(ctx, service, saved.Slots)
		case service == nil, !startSpec(&service.Spec, s.pinToHomes(saved.Homes, side)):
			return nil
		case side == fleet.Docker && countReplicas(&service.Spec) == 0: // somebody has put it there anew
			service.Spec.Mode = saved.Spec.Mode
		}

		return s.update(ctx, side, service)
	})
}

// isStillStopping reports whether a task of a stopped service can still write to its data.
func isStillStopping(spec *swarm.ServiceSpec, tasks []swarm.Task) bool {
	return isStopped(spec) && len(listWritable(spec)) > 0 &&
		slices.ContainsFunc(tasks, func(t swarm.Task) bool {
			return t.NodeID != "" && !cluster.Terminal(t.Status.State)
		})
}

// isGrowing reports whether a service has fewer replicas than before its stop, and is to get them back.
func isGrowing(spec *swarm.ServiceSpec) bool {
	f, _ := readFormer(spec)
	return spec.Mode.Replicated != nil && f.Replicas > countReplicas(spec)
}

// startNextSlot starts Docker's replicas one after another, so that each meets its own data. It fails until the last
// has been added.
func (s *services) startNextSlot(ctx context.Context, service *swarm.Service, slots []string) error {
	filters := client.Filters{}.Add("service", service.ID).Add("desired-state", "running", "ready")
	tasks, err := s.fleet.API(fleet.Docker).TaskList(ctx, client.TaskListOptions{Filters: filters})
	if err != nil {
		return err
	}

	placed := slices.DeleteFunc(slices.Clone(tasks.Items), func(t swarm.Task) bool { return t.NodeID == "" })
	if uint64(len(placed)) < countReplicas(&service.Spec) {
		return fmt.Errorf("replica %d has no node%s", len(placed)+1, explainTasks(tasks.Items))
	}

	growSpec(&service.Spec, uint64(len(slots)), func(replicas uint64) []string {
		return s.pinToHomes(slots[:replicas], fleet.Docker)
	})
	if err := s.update(ctx, fleet.Docker, service); err != nil || !isGrowing(&service.Spec) {
		return err
	}

	return fmt.Errorf("it has %d of %d replicas", countReplicas(&service.Spec), len(slots))
}

// checkSlots fails if one of Docker's tasks has a volume of its slot's own, and runs where that is not.
func (s *services) checkSlots(m *member, running []swarm.Task) error {
	saved := readSaved(m)
	for _, t := range running {
		if t.Slot < 1 || t.Slot > len(saved.Slots) || !hasVolumePerSlot(&saved.Spec) {
			continue
		}

		if n, err := s.fleet.Node(t.NodeID); err == nil && n.Name != saved.Slots[t.Slot-1] {
			return fmt.Errorf("%s.%d runs on %s, and its data is on %s", m.Name, t.Slot, n.Name, saved.Slots[t.Slot-1])
		}
	}

	return nil
}

// pinToHomes returns the constraints that keep Docker's tasks on some nodes. Shoal's follow their data by themselves.
func (s *services) pinToHomes(homes []string, side fleet.Side) []string {
	var chosen, all []string
	for _, n := range s.fleet.Nodes {
		if n.DockerID == "" || side != fleet.Docker {
			continue
		}

		all = append(all, n.DockerID)
		if slices.Contains(homes, n.Name) {
			chosen = append(chosen, n.DockerID)
		}
	}

	return pinTo("node.id", chosen, all)
}

func (s *services) checkRunning(ctx context.Context, members []*member, side fleet.Side) (string, error) {
	existing, tasks, err := s.listTasks(ctx, members, side)
	if err != nil {
		return "", err
	}

	var ids []string
	for _, m := range members {
		service, ok := existing[m.Name]
		wanted := m.Running
		if f, _ := readFormer(&service.Spec); ok && service.Spec.Mode.Replicated != nil {
			// The user may have scaled it down since. A rollback of the start leaves the number in the label.
			wanted = min(wanted, int(max(countReplicas(&service.Spec), f.Replicas)))
		}

		running := slices.DeleteFunc(slices.Clone(tasks[service.ID]), func(t swarm.Task) bool { return !isRunning(t) })
		if len(running) < wanted {
			return "", fmt.Errorf("%s runs %d of %s%s", m.Name, len(running), text.Count(wanted, "task"),
				explainTasks(tasks[service.ID]))
		}
		if err := s.checkSlots(m, running); err != nil && side == fleet.Docker {
			return "", err
		}

		// Those beyond what ran in Docker may fail here as they did there.
		slices.SortFunc(running, func(a, b swarm.Task) int {
			return cmp.Or(a.Status.Timestamp.Compare(b.Status.Timestamp), cmp.Compare(a.ID, b.ID))
		})
		for _, t := range running[:wanted] {
			ids = append(ids, t.ID)
		}
	}

	slices.Sort(ids)
	return strings.Join(ids, ","), nil
}

// explainTasks returns the latest error of the tasks after a colon, or "".
func explainTasks(tasks []swarm.Task) string {
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t swarm.Task) bool { return t.Status.Err == "" })
	if len(tasks) == 0 {
		return ""
	}

	return ": " + slices.MaxFunc(tasks, func(a, b swarm.Task) int {
		return a.CreatedAt.Compare(b.CreatedAt)
	}).Status.Err
}

func (s *services) settle(ctx context.Context, members []*member, side fleet.Side) error {
	err := s.eachService(ctx, members, side, func(_ *member, service *swarm.Service) error {
		if service == nil || !settleSpec(&service.Spec) {
			return nil
		}

		return s.update(ctx, side, service)
	})
	if err != nil || side == fleet.Shoal {
		return err
	}

	return s.eachService(ctx, members, fleet.Shoal, func(_ *member, service *swarm.Service) (err error) {
		if service != nil {
			_, err = s.fleet.Shoal.ServiceRemove(ctx, service.ID, client.ServiceRemoveOptions{})
		}

		return err
	})
}
