package control

import (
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
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/monitor/status"
)

// registryTimeout bounds the lookup of an image's digest. It matches Docker's client.
const registryTimeout = 10 * time.Second

// Services lists the services. withStatus fills in ServiceStatus.
func (c *Control) Services(ctx context.Context, f map[string][]string, withStatus bool) ([]swarm.Service, error) {
	_, snap, err := c.ReadSnapshot(ctx)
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
		showDefaults(&api)
		showEffectiveReplicas(&api, s)
		status.ShowFinal(&api, snap, s)
		if withStatus {
			api.ServiceStatus = status.CountTasks(snap, s)
		}

		out = append(out, view.Service(api))
	}

	return out, nil
}

// Service returns a service. With insertDefaults, unset fields show their default values.
func (c *Control) Service(ctx context.Context, ref string, insertDefaults bool) (*swarm.Service, error) {
	snap, s, err := readVisible(ctx, c, "service", ref, serviceName)
	if err != nil {
		return nil, err
	}

	out := s.Clone().(*cluster.Service).Service
	showDefaults(&out)
	showEffectiveReplicas(&out, s)
	status.ShowFinal(&out, snap, s)
	if insertDefaults {
		setAllDefaults(&out.Spec)
	}

	return new(visible.To(ctx).Service(out)), nil
}

// CreateService creates a service, under a random name if the spec has none. The planners create its tasks. Of the
// options, only EncodedAuth, QueryRegistry and Back apply to a new service.
func (c *Control) CreateService(
	ctx context.Context,
	spec swarm.ServiceSpec,
	opts UpdateOptions,
) (*swarm.ServiceCreateResponse, error) {
	auth := opts.EncodedAuth
	m, err := c.ActiveManager()
	if err != nil {
		return nil, err
	}

	unnamed := spec.Name == ""
	if unnamed {
		spec.Name = ledger.RandomName()
	}

	spec = WithStoredDefaults(spec)
	if err := CheckServiceSpec(spec, auth); err != nil {
		return nil, err
	}
	if err := cluster.CheckRestrictingLabels(&spec, nil); err != nil && !opts.Back.GoesBack() {
		return nil, err
	}

	found, err := c.lookUpForRequest(ctx, m, nil, &spec, auth, opts.QueryRegistry)
	if err != nil {
		return nil, err
	}

	before := m.Store.Snapshot()
	out, err := m.createService(ctx, spec, unnamed, opts, found)
	if err == nil {
		out.Warnings = append(out.Warnings, warnOfOperatorObjects(before, m.Store.Snapshot(), out.ID)...)
	}
	return out, err
}

// Lookups holds what registries and nodes have said about a spec. A transaction cannot ask them.
type Lookups struct {
	// Failure is set if the image's lookup has failed, and the service had no digest to keep.
	Failure *LookupFailure

	// After a Failure, isShared means that the swarm has the image, and onNode is the copy of an eligible node.
	isShared bool
	onNode   *engine.StoredImage

	local         []localImage
	warnings      []string
	takenByDocker error // reported after the errors that take no question to nodes
}

// WithoutImage returns the lookups for a spec that gets the service's present image instead.
func (l Lookups) WithoutImage() Lookups {
	return Lookups{takenByDocker: l.takenByDocker}
}

// HasLocalImages reports whether the spec names an image that only a manager has, which its write shares.
func (l Lookups) HasLocalImages() bool { return len(l.local) > 0 }

// IsImageOnNode reports whether the registry has not served the image, but a node has it under its plain tag.
func (l Lookups) IsImageOnNode() bool { return l.onNode != nil }

// IsImageMissing reports whether the image was looked for, and found neither in its registry nor in the swarm.
func (l Lookups) IsImageMissing() bool { return l.Failure != nil && !l.isShared && l.onNode == nil }

// lookUpForRequest is [Control.LookUp] for a request about one service. As in Docker, an image that cannot run is only
// a warning.
func (c *Control) lookUpForRequest(
	ctx context.Context,
	m *Manager,
	old *cluster.Service,
	spec *swarm.ServiceSpec,
	auth string,
	queryRegistry bool,
) (Lookups, error) {
	found, err := c.LookUp(ctx, m, old, spec, auth, ImageQuery{IsRequested: queryRegistry})
	if found.Failure != nil {
		found.warnings = append(found.warnings, found.Failure.Warning())
	}
	if mismatch := DescribePlatformMismatch(m.Store.Snapshot(), spec, old); mismatch != "" {
		found.warnings = append(found.warnings, mismatch)
	}
	return found, err
}

// LookUp pins the image of spec, if that is called for, and asks all else that its write needs. old may be nil.
func (c *Control) LookUp(
	ctx context.Context,
	m *Manager,
	old *cluster.Service,
	spec *swarm.ServiceSpec,
	auth string,
	query ImageQuery,
) (found Lookups, err error) {
	id := cmp.Or(old, &cluster.Service{}).ID
	found.local = m.findLocalImages(ctx, spec)
	found.isShared = isSharedTag(m.Store.Snapshot(), cluster.ImageOf(spec), found.local)

	query.isShared = found.isShared
	found.Failure, found.warnings = c.lookUpImage(ctx, m.Store.Snapshot(), old, spec, auth, query)
	if err := c.checkOthersImages(ctx, m.Store.Snapshot(), id, spec, auth); err != nil {
		return found, err
	}

	if found.IsImageMissing() && !hasDigest(found.Failure.Image) {
		found.onNode = m.FindImageOnAny(ctx, EligibleNodes(m.Store.Snapshot(), spec), found.Failure.Image)
	}

	found.takenByDocker = m.checkClearOfDocker(ctx, *spec, old)
	return found, nil
}

// createService writes a service whose spec is valid. If it is unnamed, its name may be changed to a free one.
func (m *Manager) createService(
	ctx context.Context,
	spec swarm.ServiceSpec,
	unnamed bool,
	opts UpdateOptions,
	found Lookups,
) (out *swarm.ServiceCreateResponse, err error) {
	out = &swarm.ServiceCreateResponse{ID: once.RecordID(ctx), Warnings: append([]string{}, found.warnings...)}
	s := &cluster.Service{}
	s.ID = out.ID
	s.Spec = spec
	s.Endpoint.Spec = endpointSpec(spec)
	if cluster.IsJob(&spec) {
		s.JobStatus = &swarm.JobStatus{LastExecution: m.Store.Now()}
		if cluster.Scheduled(&spec) { // the first run waits for the schedule
			s.JobStatus.LastExecution = time.Time{}
		}
	}

	var kept []string
	var notices []string // from the last attempt
	lost, err := m.updateAndWarn(ctx, opts.Back.GoesBack(), func(tx *store.Tx) (err error) {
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

		kept = append(kept, m.keepLocksOfRequest(tx.Snapshot, &s.Spec, opts.Back.GoesBack())...)
		HideIfSkipped(tx.Snapshot, &s.Spec)
		if err := policy.Admit(tx.Snapshot, s); err != nil {
			return err
		}
		if err := checkService(ctx, tx.Snapshot, s, nil, false); err != nil {
			return err
		}
		if err := checkFileReferences(ctx, tx, &s.Spec, nil); err != nil {
			return err
		}

		notices, err = m.useImages(ctx, tx, s, nil, found.local)
		if err != nil {
			return err
		}
		if err := applyDataPolicy(tx, s, nil); err != nil {
			return err
		}
		if err := checkIngressExists(tx.Snapshot, s, nil); err != nil {
			return err
		}

		if !m.isDeploy { // a deploy names that among its losses
			for _, loss := range FindPoliciesLeftBehind(ctx, tx.Snapshot, rollout.Specs{spec.Name: s.Spec}) {
				notices = append(notices, loss.Text)
			}
		}

		s.SpreadZones = true
		setUpdateState(tx, s, nil, transition.Request{Back: opts.Back, Now: m.Store.Now()})
		tx.Write(store.Create(s.Clone()))
		tx.Write(store.Create(&cluster.Claim{
			ID:        cluster.ClaimName(cluster.KindService, spec.Name),
			Owner:     s.ID,
			OwnerName: spec.Name,
		}))
		storeCredentials(tx, s, nil, opts.EncodedAuth)
		return cmp.Or(checkQuota(ctx, tx.Snapshot, s, nil), claimPorts(ctx, tx, s, nil), found.takenByDocker)
	})
	if err != nil {
		return out, err
	}

	out.Warnings = slices.Concat(out.Warnings, kept, notices, lost, serviceWarnings(ctx, m.Store.Snapshot(), s, nil))
	return out, nil
}

// checkService makes the checks of a service against the cluster state that its creation and its update share, and
// gives it the IDs of its networks. old is nil for a new service.
func checkService(ctx context.Context, snap *store.Snapshot, s, old *cluster.Service, isRollback bool) error {
	if err := checkTaskLimit(snap, s, old); err != nil {
		return err
	}
	if err := checkRunnable(s, old); err != nil && !isRollback { // the previous spec may predate the check
		return err
	}
	if err := checkFileBytes(snap, s, old); err != nil && !isRollback {
		return err
	}
	if err := checkAccess(snap, s, old); err != nil {
		return err
	}
	if err := checkDependencies(ctx, snap, s); err != nil {
		return err
	}
	if err := resolveNetworks(ctx, snap, &s.Spec, old); err != nil {
		return err
	}
	if err := checkEdge(snap, s); err != nil {
		return err
	}
	if err := checkSignInLabel(snap, s, old); err != nil {
		return err
	}
	return checkSleepLabel(s)
}

// CheckServiceSpec makes the checks of a spec and its X-Registry-Auth header that need no cluster state.
func CheckServiceSpec(spec swarm.ServiceSpec, auth string) error {
	spec = WithStoredDefaults(spec)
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

			releaseClaim(tx, id, s.ID)
		}
	}

	for id, p := range want {
		cl, ok := store.Get[*cluster.Claim](tx.Snapshot, id)
		if ok && cl.Owner == s.ID {
			continue
		}
		if ok {
			return refusePort(ctx, tx.Snapshot, p.PublishedPort, "an ingress port", cl.OwnerName, cl.Owner)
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

// RemoveService removes a service and releases its name and ports. The planners stop its tasks.
func (c *Control) RemoveService(ctx context.Context, ref string) error {
	return c.RemoveServicesAfter(ctx, []string{ref}, func(*store.Tx, []*cluster.Service) error { return nil })
}

// RemoveServicesAfter is [Control.RemoveService] for one service, or for several of one stack. It calls prepare first,
// in the same transaction.
func (c *Control) RemoveServicesAfter(
	ctx context.Context,
	refs []string,
	prepare func(*store.Tx, []*cluster.Service) error,
) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.updateUnlessProtected(ctx, func(tx *store.Tx) error {
		var services []*cluster.Service
		for _, ref := range refs {
			s, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
			if err != nil {
				return err
			}
			services = append(services, s)
		}

		if err := prepare(tx, services); err != nil {
			return err
		}
		for _, s := range services {
			deleteService(tx, s, m.Store.Now())
		}
		return nil
	})
}

// deleteService deletes a service with its credentials, and releases its name and ports.
func deleteService(tx *store.Tx, s *cluster.Service, now time.Time) {
	for _, change := range hooks.OnRemoval(tx.Snapshot, s, now) {
		tx.Write(change)
	}

	tx.Write(store.Delete(s))
	if auth, ok := store.Get[*cluster.Credentials](tx.Snapshot, s.ID); ok {
		tx.Write(store.Delete(auth))
	}

	releaseClaim(tx, cluster.ClaimName(cluster.KindService, s.Spec.Name), s.ID)
	for _, p := range slices.Concat(endpointSpec(s.Spec).Ports, s.Endpoint.Ports) {
		releaseClaim(tx, cluster.ClaimPort(portProtocol(p), p.PublishedPort), s.ID)
	}
}
