package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/operation"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// A task creates a volume that its node lacks, empty. So before a stack first mounts a volume, the leader asks the
// nodes which of them have it. It does so with its own rights, and every caller gets the same answer.

const (
	// A deploy depends on the answer about an external volume. Other volumes rarely exist, and must not hold it up.
	externalSearchTimeout = 20 * time.Second
	volumeSearchTimeout   = 3 * time.Second
	// maxVolumeSearches limits the nodes that are asked at a time.
	maxVolumeSearches = 64
	// maxListedNodes is how many nodes one finding names.
	maxListedNodes = 5
)

// volumeSearch holds the volumes that a deploy mounts for the first time, and what the nodes have of them.
type volumeSearch struct {
	// external names the volumes that must exist. importable names those that a user may have filled with `run -v`,
	// and that Compose would then use. The cluster state knows neither kind.
	external, importable []string
	// configured holds the volumes that have driver options.
	configured map[string]mount.Driver

	nodes []operation.NodeVolumes
}

// searchVolumes asks the nodes for the volumes that are new to the stack. It asks none if there are no such volumes.
func (s *submission) searchVolumes(ctx context.Context, m *control.Manager, snap *store.Snapshot) volumeSearch {
	if !s.cause.IsDeploy() || m.ListVolumes == nil {
		return volumeSearch{}
	}

	search := s.listNewVolumes(snap)
	if len(search.external)+len(search.importable)+len(search.configured) == 0 {
		return search
	}

	timeout := volumeSearchTimeout
	if len(search.external) > 0 {
		timeout = externalSearchTimeout
	}
	search.nodes = askForVolumes(ctx, m, snap, timeout, search.ignores)
	return search
}

// askForVolumes returns the volumes that are not ignored, for each node in the order of the host names.
func askForVolumes(
	ctx context.Context,
	m *control.Manager,
	snap *store.Snapshot,
	timeout time.Duration,
	ignores func(volume.Volume) bool,
) []operation.NodeVolumes {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	nodes := slices.SortedFunc(store.List[*cluster.Node](snap), func(a, b *cluster.Node) int {
		return strings.Compare(a.Description.Hostname, b.Description.Hostname)
	})
	answers := make([]operation.NodeVolumes, len(nodes))

	var asking errgroup.Group
	asking.SetLimit(maxVolumeSearches)
	for i, n := range nodes {
		answer := &answers[i]
		answer.Node = n
		if n.Status.State != swarm.NodeStateReady || m.ListVolumes == nil {
			continue
		}

		asking.Go(func() error {
			all, err := m.ListVolumes(ctx, n.ID)
			answer.HasAnswered, answer.Volumes = err == nil, slices.DeleteFunc(all, ignores)
			slices.SortFunc(answer.Volumes, func(a, b volume.Volume) int { return strings.Compare(a.Name, b.Name) })
			return nil
		})
	}
	_ = asking.Wait() // a node that fails has not answered
	return answers
}

// listNewVolumes returns a search without answers. It leaves out what the stack mounts already, so that an unchanged
// file still deploys while a node is down.
func (s *submission) listNewVolumes(snap *store.Snapshot) (search volumeSearch) {
	deployed := slices.Collect(maps.Values(control.StackSpecs(snap, s.stack)))
	specs := slices.Collect(maps.Values(s.specs()))

	isDeclared := control.ListDeclaredVolumes(deployed...)
	search.configured = control.ListDeclaredVolumes(specs...)
	maps.DeleteFunc(search.configured, func(name string, d mount.Driver) bool {
		_, isDeployed := isDeclared[name]
		return isDeployed || len(d.Options) == 0 || isTemplate(fmt.Sprint(d.Options))
	})

	if !rollout.HasComposeMode(s.specs()) || snap.Preview(s.stack) != nil { // a preview gets volumes of its own
		return search
	}

	mounted := listVolumeSources(deployed)
	isUnknown := func(name string) bool {
		return !isTemplate(name) && !slices.Contains(mounted, name) && !history.IsTracked(snap, name)
	}
	for _, name := range listVolumeSources(specs) {
		if slices.Contains(s.ExternalVolumes, name) && isUnknown(name) {
			search.external = append(search.external, name)
		}
	}

	staysWithData := slices.DeleteFunc(specs, func(spec swarm.ServiceSpec) bool {
		isGlobal := spec.Mode.Global != nil || spec.Mode.GlobalJob != nil
		return isGlobal || spec.Labels[cluster.LabelData] == cluster.DataAny
	})
	for name, d := range control.ListDeclaredVolumes(staysWithData...) {
		isLocal := cmp.Or(d.Name, "local") == "local" && d.Options["device"] == ""
		if isLocal && !cluster.IsAnchor(name) && isUnknown(name) {
			search.importable = strlist.AddSorted(search.importable, name)
		}
	}
	return search
}

// isTemplate reports whether only a task knows a text's value.
func isTemplate(s string) bool { return strings.Contains(s, "{{") }

// listVolumeSources returns the sorted names of the volumes that the specs mount.
func listVolumeSources(specs []swarm.ServiceSpec) (names []string) {
	for _, spec := range specs {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			if m.Type == mount.TypeVolume {
				names = strlist.AddSorted(names, m.Source)
			}
		}
	}
	return names
}

func (search volumeSearch) ignores(v volume.Volume) bool {
	_, isConfigured := search.configured[v.Name]
	return !isConfigured && !slices.Contains(search.external, v.Name) && !slices.Contains(search.importable, v.Name)
}

// listSilent returns the nodes that have not answered.
func (search volumeSearch) listSilent() []operation.NodeVolumes {
	return slices.DeleteFunc(slices.Clone(search.nodes), func(n operation.NodeVolumes) bool { return n.HasAnswered })
}

// findHolders returns the nodes that have a volume which matches.
func (search volumeSearch) findHolders(matches func(volume.Volume) bool) []operation.NodeVolumes {
	return slices.DeleteFunc(slices.Clone(search.nodes), func(n operation.NodeVolumes) bool {
		return !slices.ContainsFunc(n.Volumes, matches)
	})
}

func listNodeNames(nodes []operation.NodeVolumes) string {
	var names []string
	for _, n := range nodes {
		names = append(names, n.Description.Hostname)
	}
	return text.ListSome(names, maxListedNodes)
}

// planVolumes reports what the volumes on the nodes mean for a submission, and returns those that the swarm must track
// from now on, so that their tasks start where the data is. The rehearsal must have passed: an operator then learns
// only of volumes that the stack may mount. snap is the cluster state without the submission.
func (s *submission) planVolumes(ctx context.Context, snap *store.Snapshot) ([]cluster.VolumeRequest, error) {
	search, first := s.volumes, len(s.out.Findings)
	specs := slices.Collect(maps.Values(s.specs()))
	if s.cause != transition.Comparison {
		code := check.OldVolumeOptions
		if s.cause.IsDeploy() {
			code = check.ChangedVolumeOptions
		}
		s.add(control.FindChangedVolumes(control.StackSpecs(snap, s.stack), specs, code)...)
	}
	s.reportOldOptions()

	var adoptions []cluster.VolumeRequest
	for _, name := range slices.Concat(search.external, search.importable) {
		if history.IsTracked(snap, name) { // another deploy has adopted it since the search
			continue
		}

		var node string
		switch {
		case !slices.Contains(search.external, name):
			node = s.planImportedVolume(name)
		case !roles.ActsAsAdmin(ctx) && s.isForeignVolume(name):
			s.add(shoalapi.PlanFinding{
				Code:   check.ForeignVolume,
				Text:   fmt.Sprintf("external volume %q was created for another stack", name),
				Remedy: shoalapi.Remedy{Text: "ask an admin to deploy the stack"},
			})
		default:
			node = s.planExternalVolume(name)
		}
		if node != "" {
			adoptions = append(adoptions, cluster.VolumeRequest{Volume: name, Node: node})
		}
	}
	return adoptions, check.RefuseFindings(s.out.Findings[first:])
}

// isForeignVolume reports whether a task of another stack has created an external volume that no admin has shared with
// this stack. Its name proves nothing: shop_eu_db begins like the names of the stack shop.
func (s *submission) isForeignVolume(name string) bool {
	for _, service := range s.Services {
		for _, m := range service.Spec.TaskTemplate.ContainerSpec.Mounts {
			if m.Source == name && m.VolumeOptions != nil && roles.IsShared(m.VolumeOptions.Labels) {
				return false
			}
		}
	}

	return len(s.volumes.findHolders(func(v volume.Volume) bool {
		return v.Name == name && cmp.Or(v.Labels[cluster.LabelStack], s.stack) != s.stack
	})) > 0
}

// planExternalVolume refuses an external volume that no node has, as Compose does. It returns the ID of the node on
// which to adopt the volume, or "".
func (s *submission) planExternalVolume(name string) string {
	search := s.volumes
	holders := search.findHolders(func(v volume.Volume) bool { return v.Name == name })

	// A volume that mounts other files, as of an NFS server, has no data on its node.
	mounters := search.findHolders(func(v volume.Volume) bool { return v.Name == name && v.Options["device"] != "" })

	switch {
	case len(holders) == 0:
		advice := "check the name, or run 'shoal volume create " + name + "'"
		if silent := search.listSilent(); len(silent) > 0 {
			advice += "; no answer came from " + listNodeNames(silent)
		}

		s.add(shoalapi.PlanFinding{
			Code:   check.MissingVolume,
			Text:   fmt.Sprintf("external volume %q not found", name),
			Remedy: shoalapi.Remedy{Text: advice},
		})
	case len(holders) == len(search.nodes): // a task finds it wherever it starts
	case len(holders) == 1 && len(mounters) == 0:
		s.report(check.AdoptedVolume, "External volume %s is on %s.", name, listNodeNames(holders))
		return holders[0].ID
	case s.mayStartWithout(name, holders):
		s.add(shoalapi.PlanFinding{
			Code: check.IncompleteVolume,
			Text: fmt.Sprintf("external volume %s is only on %s, and would start empty on another node",
				name, listNodeNames(holders)),
			Remedy: shoalapi.Remedy{
				Text:  "create it on each node, or keep its services there with a placement constraint",
				Allow: shoalapi.AllowData,
			},
		})
	}
	return ""
}

// mayStartWithout reports whether a service that mounts a volume could get a node that is not among its holders.
func (s *submission) mayStartWithout(name string, holders []operation.NodeVolumes) bool {
	for _, submitted := range s.Services {
		if !slices.Contains(listVolumeSources([]swarm.ServiceSpec{submitted.Spec}), name) {
			continue
		}

		service := &cluster.Service{Service: swarm.Service{Spec: submitted.Spec}}
		for _, n := range s.volumes.nodes {
			hasVolume := slices.ContainsFunc(holders, func(holder operation.NodeVolumes) bool {
				return holder.ID == n.ID
			})
			if !hasVolume && n.Spec.Availability != swarm.NodeAvailabilityDrain && homes.Suits(n.Node, service) {
				return true
			}
		}
	}
	return false
}

// planImportedVolume returns the ID of the one node on which a user or an upload has created a volume of the stack,
// or "".
func (s *submission) planImportedVolume(name string) string {
	// What a task has created, and the swarm does not track, was forgotten on purpose or is one node's own.
	holders := s.volumes.findHolders(func(v volume.Volume) bool {
		isImported := v.Labels[cluster.LabelStack] == s.stack && v.Labels[cluster.LabelImported] != ""
		return v.Name == name && (v.Labels[cluster.LabelStack] == "" || isImported) && v.Options["device"] == ""
	})

	switch len(holders) {
	case 0:
		if silent := s.volumes.listSilent(); len(silent) > 0 {
			s.report(check.ScatteredVolume, "volume %s starts empty, although no answer came from %s, which may have it",
				name, listNodeNames(silent))
		}
	case len(s.volumes.nodes): // a task finds the same wherever it starts
	case 1:
		s.report(check.AdoptedVolume, "Volume %s exists on %s, so its services start with that data.",
			name, listNodeNames(holders))
		return holders[0].ID
	default:
		s.report(check.ScatteredVolume, "volume %s exists on %s, and starts empty on another node: "+
			"to choose its data, first run 'shoal volume adopt NODE %[1]s'", name, listNodeNames(holders))
	}
	return ""
}

// reportOldOptions names the nodes that have one of the stack's new volumes with other options, as after `stack rm`.
func (s *submission) reportOldOptions() {
	for _, n := range s.volumes.nodes {
		for _, v := range n.Volumes {
			wanted, isConfigured := s.volumes.configured[v.Name]
			changes := control.DescribeDriverChanges(mount.Driver{Name: v.Driver, Options: v.Options}, wanted)
			if isConfigured && changes != "" {
				s.report(check.OldVolumeOptions, "volume %s exists on node %s with different %s; %s",
					v.Name, n.Description.Hostname, changes, control.VolumeOptionsAdvice)
			}
		}
	}
}

// hostHasVolume reports whether the manager's own host has a volume. That takes no request to another node.
func (d draft) hostHasVolume(ctx context.Context, name string) bool {
	if d.Manager.ListVolumes == nil {
		return false
	}

	all, _ := d.Manager.ListVolumes(ctx, d.Manager.NodeID) // an engine that fails has none
	return slices.ContainsFunc(all, func(v volume.Volume) bool { return v.Name == name })
}

// adoptVolumes makes the swarm track volumes. The plan has checked that the user may mount them.
func (d draft) adoptVolumes(ctx context.Context, adoptions []cluster.VolumeRequest) error {
	for _, request := range adoptions {
		if _, err := d.AdoptVolume(roles.WithoutPerson(ctx), request); err != nil {
			return failedTo("adopt volume", request.Volume, err)
		}
	}
	return nil
}
