package control

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/engine/ledger"
)

// registryTimeout bounds the lookup of an image's digest. It matches Docker's client.
const registryTimeout = 10 * time.Second

// Services lists the services. With status, ServiceStatus is filled in.
func (c *Control) Services(ctx context.Context, f map[string][]string, status bool) ([]swarm.Service, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	filter := filters(f)
	if err := filter.checkKeys("id", "name", "label", "mode", "runtime"); err != nil {
		return nil, err
	}

	view, out := visible.To(ctx), []swarm.Service{}
	for s := range visible.List[*cluster.Service](view, snap) {
		if !filter.matchAny("id", prefixOf(s.ID)) ||
			!filter.matchAny("name", prefixOf(s.Spec.Name)) ||
			!filter.matchLabels("label", view.Annotations(s.Spec.Annotations).Labels) ||
			!filter.matchAny("mode", func(v string) bool { return v == ModeName(s.Spec.Mode) }) ||
			!filter.matchAny("runtime", func(v string) bool { return v == "container" }) {
			continue
		}

		api := s.Service // a shallow copy suffices: the list is only encoded
		showDefaults(snap, &api)
		showEffectiveReplicas(&api, s)
		showFinalStatus(&api, snap, s)
		if status {
			api.ServiceStatus = ServiceStatus(snap, s)
		}

		out = append(out, view.Service(api))
	}

	return out, nil
}

// Service returns a service. With insertDefaults, unset fields show their default values.
func (c *Control) Service(ctx context.Context, ref string, insertDefaults bool) (*swarm.Service, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	s, err := findVisible(ctx, snap, "service", ref, serviceName)
	if err != nil {
		return nil, err
	}

	out := s.Clone().(*cluster.Service).Service
	showDefaults(snap, &out)
	showEffectiveReplicas(&out, s)
	showFinalStatus(&out, snap, s)
	if insertDefaults {
		showAllDefaults(snap, &out.Spec)
	}

	return new(visible.To(ctx).Service(out)), nil
}

// CreateService creates a service, under a random name if the spec has none. The planners create its tasks.
func (c *Control) CreateService(
	ctx context.Context,
	spec swarm.ServiceSpec,
	auth string,
	queryRegistry bool,
) (*swarm.ServiceCreateResponse, error) {
	m, err := c.activeManager()
	if err != nil {
		return nil, err
	}

	unnamed := spec.Name == ""
	if unnamed {
		spec.Name = ledger.RandomName()
	}

	spec = withStoredDefaults(spec)
	if err := checkServiceSpec(spec, auth); err != nil {
		return nil, err
	}

	out := &swarm.ServiceCreateResponse{ID: once.RecordID(ctx), Warnings: []string{}}
	local := m.findLocalImages(ctx, &spec)
	if queryRegistry {
		if err := c.pinImage(ctx, m.Store.Snapshot(), "", &spec, auth); err != nil {
			out.Warnings = append(out.Warnings, err.Error())
		}
	}

	if err := c.checkOthersImages(ctx, m.Store.Snapshot(), "", &spec, auth); err != nil {
		return nil, err
	}

	takenByDocker := m.checkClearOfDocker(ctx, spec, nil) // reported after the errors that take no question to nodes
	s := &cluster.Service{}
	s.ID = out.ID
	s.Spec = spec
	s.Endpoint.Spec = endpointSpec(spec)
	if isJob(spec.Mode) {
		s.JobStatus = &swarm.JobStatus{LastExecution: m.Store.Now()}
		if cluster.Scheduled(&spec) { // the first run waits for the schedule
			s.JobStatus.LastExecution = time.Time{}
		}
	}

	var notices []string // from the last attempt
	err = m.Update(ctx, func(tx *store.Tx) (err error) {
		if _, taken := tx.ServiceByName(spec.Name); taken && unnamed {
			spec.Name += "_" + s.ID[len(s.ID)-6:]
			s.Spec.Name = spec.Name
		}

		if err := checkCreation(ctx, tx.Snapshot, withNameOnly(s)); err != nil {
			return err
		}
		if have, ok := tx.ServiceByName(spec.Name); ok {
			return errdefs.ErrAlreadyExists.WithMessage(
				"name conflicts with an existing object: service " + have.Spec.Name + " already exists")
		}
		if err := policy.Admit(tx.Snapshot, s); err != nil {
			return err
		}
		if err := checkTaskLimit(tx.Snapshot, s, nil); err != nil {
			return err
		}
		if err := checkRunnable(s, nil); err != nil {
			return err
		}
		if err := checkFileBytes(tx.Snapshot, s, nil); err != nil {
			return err
		}
		if err := checkAccess(tx.Snapshot, s, nil); err != nil {
			return err
		}
		if err := checkDependencies(ctx, tx.Snapshot, s); err != nil {
			return err
		}
		if err := checkFileReferences(ctx, tx, &s.Spec, nil); err != nil {
			return err
		}
		if err := resolveNetworks(ctx, tx.Snapshot, &s.Spec, nil); err != nil {
			return err
		}
		if err := checkEdge(tx.Snapshot, s); err != nil {
			return err
		}
		if err := requireEdgeLevel(tx, s); err != nil {
			return err
		}
		if err := requireTemplateLevel(tx, s, nil); err != nil {
			return err
		}
		if err := requireTagLevel(tx, s, nil); err != nil {
			return err
		}

		notices, err = m.useImages(ctx, tx, s, nil, local)
		if err != nil {
			return err
		}
		if err := checkSpelling(tx.Snapshot, s); err != nil {
			return err
		}
		if err := applyDataPolicy(tx, s, nil); err != nil {
			return err
		}
		if err := checkIngressExists(tx.Snapshot, s, nil); err != nil {
			return err
		}

		if tx.MayTakeLevel(cluster.Level3) && tx.HasZones() {
			tx.TakeLevel(cluster.Level3)
		}

		s.SpreadZones = tx.HasLevel(cluster.Level3)
		s.Held, s.UpdateStatus = nil, nil // an earlier attempt may have set them
		holdTemplate(ctx, tx, s, nil, m.Store.Now())
		tx.Write(store.Create(s.Clone()))
		tx.Write(store.Create(&cluster.Claim{
			ID:        cluster.ClaimName(cluster.KindService, spec.Name),
			Owner:     s.ID,
			OwnerName: spec.Name,
		}))
		storeCredentials(tx, s, nil, auth)
		return cmp.Or(checkQuota(ctx, tx.Snapshot, s, nil), claimPorts(ctx, tx, s, nil), takenByDocker)
	})
	if err != nil {
		return out, err
	}

	out.Warnings = append(out.Warnings, slices.Concat(notices, serviceWarnings(ctx, m.Store.Snapshot(), s, nil))...)
	return out, nil
}

func checkServiceSpec(spec swarm.ServiceSpec, auth string) error {
	if err := cluster.ValidateServiceSpec(spec); err != nil {
		return err
	}
	if err := template.Check(&spec); err != nil {
		return invalidArgument("%s", err)
	}

	if auth != "" {
		if err := checkAuth(auth); err != nil {
			return err
		}
	}

	return cluster.CheckServiceSupported(spec)
}

func endpointSpec(spec swarm.ServiceSpec) swarm.EndpointSpec {
	if spec.EndpointSpec == nil {
		return swarm.EndpointSpec{Mode: swarm.ResolutionModeVIP}
	}
	e := *spec.EndpointSpec
	if e.Mode == "" {
		e.Mode = swarm.ResolutionModeVIP
	}
	return e
}

// claimPorts claims the mesh ports that s publishes and releases any that only old published. Dynamic ports are
// left to the address planner.
func claimPorts(ctx context.Context, tx *store.Tx, s, old *cluster.Service) error {
	if err := checkClearOfConsole(tx.Snapshot, s); err != nil {
		return err
	}
	if err := checkClearOfManagers(ctx, tx.Snapshot, s, old); err != nil {
		return err
	}
	if err := checkHostPorts(ctx, tx.Snapshot, s); err != nil {
		return err
	}

	want := map[string]swarm.PortConfig{}
	for _, p := range endpointSpec(s.Spec).Ports {
		if p.PublishedPort != 0 && p.PublishMode != swarm.PortConfigPublishModeHost {
			want[cluster.ClaimPort(portProtocol(p), p.PublishedPort)] = p
		}
	}

	if old != nil {
		for _, p := range endpointSpec(old.Spec).Ports { // explicit ports only
			id := cluster.ClaimPort(portProtocol(p), p.PublishedPort)
			if _, keep := want[id]; keep || staysAsChosen(p, s) {
				continue
			}

			if cl, ok := store.Get[*cluster.Claim](tx.Snapshot, id); ok && cl.Owner == s.ID {
				tx.Write(store.Delete(cl))
			}
		}
	}

	for id, p := range want {
		cl, ok := store.Get[*cluster.Claim](tx.Snapshot, id)
		if ok && cl.Owner == s.ID {
			continue
		}
		if ok {
			return invalidArgument("port '%d' is already in use by %s as an ingress port",
				p.PublishedPort, describePortOwner(ctx, tx.Snapshot, cl.OwnerName, cl.Owner))
		}

		tx.Write(store.Create(&cluster.Claim{ID: id, Owner: s.ID, OwnerName: s.Spec.Name}))
	}

	return nil
}

func portProtocol(p swarm.PortConfig) string {
	if p.Protocol == "" {
		return "tcp"
	}
	return string(p.Protocol)
}

// UpdateOptions holds the options of [Control.UpdateService].
type UpdateOptions struct {
	EncodedAuth string // the X-Registry-Auth header
	// RegistryAuthFrom selects the spec whose credentials to keep if EncodedAuth is empty; "" means "spec". It is
	// only validated: credentials are stored by repository, so those of both specs are kept.
	RegistryAuthFrom swarm.RegistryAuthSource
	Rollback         string // "previous" ignores the spec and restores PreviousSpec; otherwise "" or "none"
	QueryRegistry    bool
	// IfChanged leaves a service that has the spec already as it is: no job runs, and no paused update resumes.
	IfChanged bool

	followsTag bool // see [Control.FollowTag]
}

// UpdateService replaces a service's spec if version is current.
func (c *Control) UpdateService(
	ctx context.Context,
	ref string,
	version uint64,
	spec swarm.ServiceSpec,
	opts UpdateOptions,
) (*swarm.ServiceUpdateResponse, error) {
	m, err := c.activeManager()
	if err != nil {
		return nil, err
	}

	rollback := opts.Rollback == "previous"
	if rollback {
		ctx = AsRollback(ctx)
	}
	if rollback && opts.EncodedAuth != "" {
		if err := checkAuth(opts.EncodedAuth); err != nil {
			return nil, err
		}
	}

	out := &swarm.ServiceUpdateResponse{Warnings: []string{}}
	isDeploy := opts.IfChanged || opts.followsTag || omitsReplicas(spec)
	var local []localImage
	if !rollback {
		spec = withStoredDefaults(spec)
		if err := checkServiceSpec(spec, opts.EncodedAuth); err != nil {
			return nil, err
		}

		if !opts.followsTag { // it acts as an admin, on a spec that an operator may have written
			local = m.findLocalImages(ctx, &spec)
		}
		if err := c.pinChangedImage(ctx, m, ref, &spec, opts); err != nil {
			out.Warnings = append(out.Warnings, err.Error())
		}
		if err := c.checkOthersImages(ctx, m.Store.Snapshot(), ref, &spec, opts.EncodedAuth); err != nil {
			return nil, err
		}
	}

	takenByDocker := m.checkUpdateClearOfDocker(ctx, ref, spec, rollback)

	var warnings []string // from the last attempt
	defer func() { out.Warnings = append(out.Warnings, warnings...) }()

	return out, m.Update(ctx, func(tx *store.Tx) error {
		warnings = nil
		old, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
		if err != nil {
			return err
		}

		usePreviousAuth := opts.EncodedAuth == "" && opts.RegistryAuthFrom == swarm.RegistryAuthFromPreviousSpec
		if usePreviousAuth && old.PreviousSpec == nil {
			return invalidArgument("service does not have a previous spec")
		}
		if old.Version.Index != version {
			return errOutOfSequence()
		}

		s := old.Clone().(*cluster.Service)
		prev := s.Spec
		if rollback {
			if old.PreviousSpec == nil && old.Held != nil {
				stopFirstSteps(tx, old, m.Store.Now())
				return nil
			}
			if old.PreviousSpec == nil {
				return errdefs.ErrFailedPrecondition.WithMessage("service " + old.ID + " does not have a previous spec")
			}

			s.Spec = *s.PreviousSpec
			s.UpdateStatus = manualRollbackStatus(m.Store.Now())
		} else {
			s.Spec = spec
			s.UpdateStatus = initialUpdateStatus(prev, spec, m.Store.Now())
		}

		if old.JobStatus != nil {
			s.UpdateStatus = nil
			if updateStartsRun(&old.Spec, &s.Spec) {
				startNextRun(s, m.Store.Now())
			}
		}

		if !rollback {
			if w := applyManualScale(s, old, isDeploy, m.Store.Now()); w != "" {
				warnings = append(warnings, w)
			}
		}

		if s.Spec.Name != old.Spec.Name {
			return errdefs.ErrNotImplemented.WithMessage("renaming services is not supported")
		}
		if ModeName(s.Spec.Mode) != ModeName(old.Spec.Mode) {
			return errdefs.ErrNotImplemented.WithMessage("service mode change is not allowed")
		}
		if err := admitUpdate(ctx, tx.Snapshot, s, old, opts); err != nil {
			return err
		}
		if err := checkTaskLimit(tx.Snapshot, s, old); err != nil {
			return err
		}
		if err := checkRunnable(s, old); err != nil && !rollback { // the previous spec may predate the check
			return err
		}
		if err := checkFileBytes(tx.Snapshot, s, old); err != nil && !rollback {
			return err
		}
		if err := checkAccess(tx.Snapshot, s, old); err != nil {
			return err
		}
		if err := checkDependencies(ctx, tx.Snapshot, s); err != nil {
			return err
		}
		if err := resolveNetworks(ctx, tx.Snapshot, &s.Spec, old); err != nil {
			return err
		}

		isUnchanged := opts.IfChanged && !rollback && sameSpec(s.Spec, prev)
		if !isUnchanged { // this check writes
			if err := checkFileReferences(ctx, tx, &s.Spec, old); err != nil {
				return err
			}
		}

		if err := checkEdge(tx.Snapshot, s); err != nil {
			return err
		}
		if err := requireEdgeLevel(tx, s); err != nil {
			return err
		}
		if err := requireTemplateLevel(tx, s, old); err != nil {
			return err
		}
		if err := requireTagLevel(tx, s, old); err != nil {
			return err
		}
		if err := checkOlderNodes(tx.Snapshot, s, old); err != nil && !rollback {
			return err
		}
		if err := checkReadingKept(s, old); err != nil && !rollback {
			return err
		}

		notices, err := m.useImages(ctx, tx, s, old, local)
		if err != nil {
			return err
		}
		warnings = append(warnings, notices...)

		if err := checkSpelling(tx.Snapshot, s); err != nil {
			return err
		}
		if err := applyDataPolicy(tx, s, old); err != nil {
			return err
		}
		if err := checkIngressExists(tx.Snapshot, s, old); err != nil {
			return err
		}

		warnings = append(warnings, warnChangedVolumes(&old.Spec, &s.Spec)...)
		auth, loginWarnings := admitLogin(ctx, tx.Snapshot, s, old, opts.EncodedAuth)
		warnings = append(warnings, loginWarnings...)
		if isUnchanged {
			storeCredentials(tx, old, old, auth)
			warnings = append(warnings, serviceWarnings(ctx, tx.Snapshot, s, old)...)
			return nil
		}

		if old.KeepsPrevious() && old.PreviousSpec != nil { // the tasks have that template
			s.Spec.TaskTemplate = keepTemplate(old.PreviousSpec.TaskTemplate, s.Spec.TaskTemplate)
		}
		s.Spec.TaskTemplate = keepTemplate(old.Spec.TaskTemplate, s.Spec.TaskTemplate)

		// An update that changes nothing, such as one that resumes a paused update, keeps the rollback target.
		if rollback || old.PreviousSpec == nil || !sameSpec(s.Spec, prev) {
			s.PreviousSpec = &prev
		}

		updateTagStatus(ctx, tx, s, old, opts)
		holdTemplate(ctx, tx, s, old, m.Store.Now())
		tx.Write(store.PutBoth(s.Clone()))
		storeCredentials(tx, s, old, auth)
		warnings = append(warnings, serviceWarnings(ctx, tx.Snapshot, s, old)...)
		return cmp.Or(checkQuota(ctx, tx.Snapshot, s, old), claimPorts(ctx, tx, s, old), takenByDocker)
	})
}

// initialUpdateStatus returns the status with which an update is stored. It is usually nil, and the planner starts a
// rollout if tasks are outdated. A changed endpoint may outdate none, but in Docker it does, so scripts wait for the
// status "completed". The planner sets that as soon as it finds nothing to replace.
func initialUpdateStatus(from, to swarm.ServiceSpec, now time.Time) *swarm.UpdateStatus {
	if sameSpec(swarm.ServiceSpec{EndpointSpec: from.EndpointSpec}, swarm.ServiceSpec{EndpointSpec: to.EndpointSpec}) {
		return nil
	}

	return &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, Message: "update in progress", StartedAt: &now}
}

// sameTemplate reports whether two task templates are equal once defaults are filled in.
func sameTemplate(a, b swarm.TaskSpec) bool {
	return sameSpec(swarm.ServiceSpec{TaskTemplate: a}, swarm.ServiceSpec{TaskTemplate: b})
}

// sameSpec reports whether two specs are equal once defaults are filled in.
func sameSpec(a, b swarm.ServiceSpec) bool {
	setAllDefaults(&a)
	setAllDefaults(&b)
	x, errX := store.Marshal(a)
	y, errY := store.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// RemoveService removes a service and releases its name and ports. The planners stop its tasks.
func (c *Control) RemoveService(ctx context.Context, ref string) error {
	m, err := c.activeManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		s, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
		if err != nil {
			return err
		}

		tx.Write(store.Delete(s))
		if auth, ok := store.Get[*cluster.Credentials](tx.Snapshot, s.ID); ok {
			tx.Write(store.Delete(auth))
		}

		ids := []string{cluster.ClaimName(cluster.KindService, s.Spec.Name)}
		for _, p := range slices.Concat(endpointSpec(s.Spec).Ports, s.Endpoint.Ports) {
			ids = append(ids, cluster.ClaimPort(portProtocol(p), p.PublishedPort))
		}

		for _, id := range ids {
			if cl, ok := store.Get[*cluster.Claim](tx.Snapshot, id); ok && cl.Owner == s.ID {
				tx.Write(store.Delete(cl))
			}
		}

		return nil
	})
}
