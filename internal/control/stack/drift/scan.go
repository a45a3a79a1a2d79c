package drift

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/volume/homes"
)

// Report holds the manual changes of a stack, and what package drift has found them in.
type Report struct {
	Stack    *cluster.Stack
	Services map[string]Service
	Changes  map[string][]Change // only of the services that have any
}

// knownRevision is a revision with what has become of it.
type knownRevision struct {
	cluster.Outcome
	specs rollout.Specs
}

// Scan compares a stack's services with its live revision. If none has gone live, the first one counts.
func Scan(snap *store.Snapshot, name string) *Report {
	return ScanRecord(snap, history.LoadStack(snap, name))
}

// ScanRecord is [Scan] for a stack whose record may be newer than snap.
func ScanRecord(snap *store.Snapshot, stack *cluster.Stack) *Report {
	h := &Report{stack, map[string]Service{}, map[string][]Change{}}

	var revisions []knownRevision // from the live one on
	for _, o := range slices.Backward(history.ListOutcomes(snap, h.Stack)) {
		config, _ := store.Get[*cluster.Config](snap, o.ID)
		revisions = slices.Insert(revisions, 0, knownRevision{o, history.ReadRevision(config).Services})
		if o.WasLive {
			break
		}
	}
	if len(revisions) == 0 {
		return h
	}

	for _, s := range snap.StackServices(stack.ID) {
		h.Services[s.Spec.Name] = h.describeService(snap, s, revisions)
	}
	for service, spec := range revisions[0].specs {
		if _, exists := h.Services[service]; !exists && mustExist(service, revisions) {
			h.Services[service] = Service{Deployed: &spec, WasPruned: wasPruned(service, revisions)}
		}
	}

	for service, known := range h.Services {
		if changes := Find(known); len(changes) > 0 {
			h.Changes[service] = changes
		}
	}
	return h
}

// mustExist reports whether a service of the first of the revisions should exist. A later revision that has not gone
// back may have removed it on purpose.
func mustExist(service string, revisions []knownRevision) bool {
	return revisions[0].WasLive && !slices.ContainsFunc(revisions, func(r knownRevision) bool {
		_, isPart := r.specs[service]
		return !isPart && !r.hasGoneBack()
	})
}

// wasPruned reports whether a failed revision has removed a service, and has not brought it back. It does that if the
// service that took over a volume stays.
func wasPruned(service string, revisions []knownRevision) bool {
	return slices.ContainsFunc(revisions, func(r knownRevision) bool {
		_, isPart := r.specs[service]
		return (!isPart && len(r.Stayed) > 0) || slices.Contains(r.Pruned, service)
	})
}

func (r knownRevision) hasGoneBack() bool { return r.WentBack && r.State.HasEnded() }

func (r knownRevision) hasKeptRestrictionsOf(service string) bool {
	return slices.ContainsFunc(r.KeptRestrictions, func(kept string) bool {
		return strings.HasSuffix(kept, " of "+service)
	})
}

// isAhead reports whether a revision's rollout has not come to its change of a service.
func (h *Report) isAhead(r knownRevision, service string) bool {
	if h.Stack.Rollout == nil || r.ID != h.Stack.Latest().ID {
		return false
	}

	return slices.ContainsFunc(h.Stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.Name == service && c.Progress == cluster.ChangeWaits && c.Before == nil
	})
}

// describeService returns the specs from which a service's live spec may have its values.
func (h *Report) describeService(
	snap *store.Snapshot,
	s *cluster.Service,
	revisions []knownRevision,
) Service {
	name, known := s.Spec.Name, Service{Live: &s.Spec}
	for _, r := range revisions {
		if known.Deployed != nil && r.hasKeptRestrictionsOf(name) {
			closed := cluster.CloneSpec(known.Deployed)
			exposure.KeepStackClosed(closed, r.specs)
			known.Leftovers = append(known.Leftovers, *closed)
			known.KeptRestrictions = true
		}

		recorded, isPart := r.specs[name]
		if !isPart {
			continue
		}

		spec := WithNetworkIDs(snap, &recorded, s)
		isJob := cluster.IsJob(spec) && !cluster.Scheduled(spec)
		switch {
		case known.Deployed == nil:
			known.Deployed = spec
		case h.isAhead(r, name):
		case slices.Contains(r.Stayed, name):
			known.Leftovers = append(known.Leftovers, *spec)
			known.KeptNewCode = cluster.CodeOf(spec) == cluster.CodeOf(&s.Spec)
		case !r.hasGoneBack() || isJob:
			known.Leftovers = append(known.Leftovers, *spec)
			known.KeptNewCode = known.KeptNewCode || hasUpgradedData(snap, s, spec, known.Deployed)
		case r.specs.Awaited()[name]: // it must not run again, so an automatic rollback leaves it or takes its replicas
			known.Leftovers = append(known.Leftovers, *spec)
			mayLoseReplicas := isImageUpdate(r.Outcome) || rollout.RetriesWithItsFiles(spec)
			if idle := cluster.CloneSpec(spec); mayLoseReplicas && rollout.TaskCount(idle) != nil {
				*rollout.TaskCount(idle) = 0
				known.Leftovers = append(known.Leftovers, *idle)
			}
		case len(r.KeptRestrictions) > 0:
			restricted := cluster.CloneSpec(known.Deployed)
			exposure.KeepRestrictions(restricted, spec)
			known.Leftovers = append(known.Leftovers, *restricted)
		}

		if r.KeptCode[name] == cluster.CodeOf(&s.Spec) {
			known.Leftovers, known.KeptNewCode = append(known.Leftovers, WithCodeOf(&s.Spec, spec)), true
		}
	}
	return known
}

// hasUpgradedData reports whether a service has the code of a revision that is not live, such as a paused one, and may
// have left files that the deployed program cannot read.
func hasUpgradedData(snap *store.Snapshot, s *cluster.Service, later, deployed *swarm.ServiceSpec) bool {
	return cluster.IsComposeMode(s.Spec.Labels) &&
		cluster.CodeOf(later) == cluster.CodeOf(&s.Spec) && datasafety.MayNotReadData(snap, s, deployed)
}

func isImageUpdate(o cluster.Outcome) bool {
	return strings.HasPrefix(o.Origin, history.ImageUpdateOrigin)
}

// WithNetworkIDs returns a spec that names the networks of a service by their IDs, as that does. s may be nil.
func WithNetworkIDs(snap *store.Snapshot, spec *swarm.ServiceSpec, s *cluster.Service) *swarm.ServiceSpec {
	out := *spec
	out.TaskTemplate.Networks = slices.Clone(spec.TaskTemplate.Networks)
	for i, attachment := range out.TaskTemplate.Networks {
		n, exists := snap.NetworkByName(attachment.Target)
		isAttached := func(a swarm.NetworkAttachmentConfig) bool { return a.Target == n.ID }
		if exists && s != nil && slices.ContainsFunc(s.Spec.TaskTemplate.Networks, isAttached) {
			out.TaskTemplate.Networks[i].Target = n.ID
		}
	}
	return &out
}

// ListUndoneByDeploy returns the changes that a deploy of the live revision's files would undo. Without --prune, that
// keeps a service that was added.
func (h *Report) ListUndoneByDeploy(snap *store.Snapshot) (all []shoalapi.HandChange) {
	for _, name := range slices.Sorted(maps.Keys(h.Changes)) {
		if h.Services[name].Deployed != nil {
			all = append(all, h.Describe(snap, name, h.Changes[name], false)...)
		}
	}
	return all
}

// Describe returns an entry for each setting among a service's changes.
func (h *Report) Describe(
	snap *store.Snapshot,
	service string,
	changes []Change,
	isKept bool,
) (all []shoalapi.HandChange) {
	for _, c := range changes {
		isSame := func(e shoalapi.HandChange) bool { return e.Kind == c.Kind && e.Setting == c.Setting }
		i := slices.IndexFunc(all, isSame)
		if i < 0 {
			i, all = len(all), append(all, h.newEntry(snap, service, c))
		}

		all[i].IsKept = isKept
		if c.Name != "" {
			all[i].Names = append(all[i].Names, c.Name)
		}
	}
	return all
}

func (h *Report) newEntry(snap *store.Snapshot, service string, c Change) shoalapi.HandChange {
	entry := shoalapi.HandChange{Service: service, Kind: c.Kind, Setting: c.Setting}
	switch live := h.Services[service].Live; {
	case c.Kind == shoalapi.DriftReplicas:
		entry.Replicas = *cmp.Or(rollout.TaskCount(live), new(uint64(1)))
	case c.Kind == shoalapi.DriftRemoved:
		entry.IsDown = slices.Contains(h.Stack.Missed, service)
	case c.IsImage():
		entry.Image, _ = cluster.SplitDigest(cluster.ImageOf(live))
	}

	if a := h.findAuditEntry(snap, service, c); a != nil {
		entry.Who, entry.At = a.Who, a.CreatedAt
	}
	return entry
}

// findAuditEntry returns the last entry of the audit log that may be a manual change, or nil. An entry names only the
// fields of a spec, such as Env, and a rollout's writes have entries too.
func (h *Report) findAuditEntry(snap *store.Snapshot, service string, c Change) *cluster.Audit {
	var entries []*cluster.Audit // oldest first
	for a := range snap.AuditNewestFirst() {
		isOfService := a.Object == cluster.KindService && a.Name == service && mayRecord(a, c)
		if a.Stack == h.Stack.ID && (isOfService || recordsOperation(a, service, c)) {
			entries = append(entries, a)
		}
	}
	slices.Reverse(entries)

	// A rollout that keeps a change does not write its field, but it may write another variable or label.
	isSetting := c.Kind == shoalapi.DriftSetting || c.Kind == shoalapi.DriftRestriction
	if isSetting && !c.IsImage() && len(entries) > 0 {
		entries = h.dropRolloutEntries(snap, entries, c)
	}

	if len(entries) == 0 {
		return nil
	}
	return entries[len(entries)-1]
}

// dropRolloutEntries returns a service's entries without those that its revisions account for: the first after each
// revision that changes the field, and the second too if that revision went back.
func (h *Report) dropRolloutEntries(
	snap *store.Snapshot,
	entries []*cluster.Audit,
	c Change,
) []*cluster.Audit {
	service := entries[0].Name

	var earlier swarm.ServiceSpec
	for _, o := range history.ListOutcomes(snap, h.Stack) {
		config, _ := store.Get[*cluster.Config](snap, o.ID)
		spec, isPart := history.ReadRevision(config).Services[service]
		first := slices.IndexFunc(entries, func(a *cluster.Audit) bool { return !a.CreatedAt.Before(config.CreatedAt) })
		if isPart && earlier.Name != "" && first >= 0 && c.Differ(&earlier, &spec) {
			count := 1
			if o.WentBack {
				count = 2
			}
			entries = slices.Delete(entries, first, min(first+count, len(entries)))
		}
		if !o.WentBack {
			earlier = spec
		}
	}
	return entries
}

// mayRecord reports whether an entry about a service names the field of a change.
func mayRecord(a *cluster.Audit, c Change) bool {
	name := c.SpecField()
	switch c.Kind {
	case shoalapi.DriftAdded:
		return a.Action == "create"
	case shoalapi.DriftRemoved:
		return a.Action == "remove"
	case shoalapi.DriftStopped, shoalapi.DriftReplicas:
		name = "Replicas"
	}

	return a.Action != "create" && slices.ContainsFunc(strings.Split(a.Detail, ", "), func(detail string) bool {
		field, _, _ := strings.Cut(detail, " ") // such as "replicas 1 -> 3"
		return strings.EqualFold(field, name)
	})
}

// recordsOperation reports whether an entry is that of a stop or a removal which has made a change to a service.
func recordsOperation(a *cluster.Audit, service string, c Change) bool {
	isStop := c.Kind == shoalapi.DriftStopped && a.Action == string(cluster.OperationStop)
	isRemoval := c.Kind == shoalapi.DriftRemoved && a.Action == string(cluster.OperationRemove)
	hasService := a.Detail == "" || slices.Contains(strings.Split(a.Detail, ", "), service)
	return a.Object == cluster.KindStack && (isStop || isRemoval) && hasService
}

// FindImageSource returns the live revision's spec from which a service gets its image back. That is its own, unless
// it follows a tag with other services: automatic image updates have passed it by while it had another image.
func (h *Report) FindImageSource(name string) *swarm.ServiceSpec {
	own := h.Services[name].Deployed
	if !cluster.FollowsTag(own) {
		return own
	}

	tag, _ := cluster.SplitDigest(cluster.ImageOf(own))
	for _, other := range slices.Sorted(maps.Keys(h.Services)) {
		spec := h.Services[other].Deployed
		if spec == nil || !cluster.FollowsTag(spec) || slices.ContainsFunc(h.Changes[other], Change.IsImage) {
			continue
		}
		if otherTag, _ := cluster.SplitDigest(cluster.ImageOf(spec)); otherTag == tag {
			return spec
		}
	}
	return own
}

// ListAbandoned names the services that only revisions after base have, none of which went live. A change of variables
// takes the other services back to base, so the abandoned ones would go on running the failed code beside them. A
// service stays if it has data, or somebody has changed it.
func (h *Report) ListAbandoned(snap *store.Snapshot, base int) (names []string) {
	config, err := history.FindRollback(snap, h.Stack.ID, base)
	if err != nil || h.Stack.LastServed().Number != base {
		return nil
	}

	inBase := history.ReadRevision(config).Services
	for name, known := range h.Services {
		_, isInBase := inBase[name]
		isUntouched := known.Deployed != nil && known.Live != nil && len(h.Changes[name]) == 0
		if !isInBase && isUntouched && !homes.HasVolumes(&known.Live.TaskTemplate) {
			names = append(names, name)
		}
	}
	return names
}

// FindReopened returns a finding for the ports and routes that were closed manually, and that the specs bring back.
func (h *Report) FindReopened(live, specs rollout.Specs) []destructive.Change {
	deployed := rollout.Specs{}
	for name, changes := range h.Changes {
		if slices.ContainsFunc(changes, func(c Change) bool { return c.Kind == shoalapi.DriftRestriction }) {
			deployed[name] = *h.Services[name].Deployed
		}
	}
	return destructive.FindReopened(deployed, live, specs)
}
