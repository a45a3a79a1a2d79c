package dryrun

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// diffSnapshots returns the changes from before to after, grouped by kind and sorted by name.
func diffSnapshots(before, after *store.Snapshot) ([]shoalapi.DryRunChange, error) {
	var out []shoalapi.DryRunChange
	add := func(changes []shoalapi.DryRunChange, err error) error {
		slices.SortFunc(changes, func(a, b shoalapi.DryRunChange) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
		})
		out = append(out, changes...)
		return err
	}

	err := cmp.Or(
		add(diffRecords(before, after, "network", func(n *cluster.Network) (string, any) {
			return n.Spec.Name, n.Spec
		})),
		add(diffRecords(before, after, "secret", func(s *cluster.Secret) (string, any) {
			spec := s.Spec
			spec.Data = nil
			return spec.Name, spec
		})),
		add(diffRecords(before, after, "config", func(c *cluster.Config) (string, any) {
			return c.Spec.Name, summarizeConfig(c)
		})),
		add(diffServices(before, after)),
		add(diffVolumes(before, after), nil),
		add(diffRecords(before, after, "node", func(n *cluster.Node) (string, any) {
			return n.Description.Hostname, n.Spec
		})),
		add(diffRecords(before, after, "swarm", func(s *cluster.Swarm) (string, any) {
			spec := s.Spec
			spec.CAConfig.SigningCAKey = ""
			return spec.Name, spec
		})),
	)
	return out, err
}

// diffServices returns the service changes with their effect on tasks. It includes jobs whose spec is unchanged but
// which would run again, since updating a job starts a run.
func diffServices(before, after *store.Snapshot) ([]shoalapi.DryRunChange, error) {
	out, err := diffRecords(before, after, "service", func(s *cluster.Service) (string, any) {
		spec := s.Spec
		if _, existed := store.Get[*cluster.Service](before, s.ID); existed { // clients send the defaults back
			spec.TaskTemplate = cluster.WithShownDefaults(spec.TaskTemplate)
		}
		return spec.Name, spec
	})
	for s := range store.List[*cluster.Service](after) {
		if startsJobRun(before, s) &&
			!slices.ContainsFunc(out, func(c shoalapi.DryRunChange) bool { return c.ID == s.ID }) {
			out = append(out, shoalapi.DryRunChange{
				Kind:   "service",
				Action: "update",
				ID:     s.ID,
				Name:   s.Spec.Name,
			})
		}
	}

	for i := range out {
		out[i].Tasks = countTaskChanges(before, after, out[i].ID)
	}

	return out, err
}

// diffVolumes returns the volumes whose homes the change would rule out. The planner chooses their new ones later.
func diffVolumes(before, after *store.Snapshot) []shoalapi.DryRunChange {
	var out []shoalapi.DryRunChange
	for v := range store.List[*cluster.Volume](after) {
		if !homes.MustMove(after, v) || homes.MustMove(before, v) {
			continue
		}

		out = append(out, shoalapi.DryRunChange{
			Kind:   "volume",
			Action: "move",
			ID:     v.ID,
			Name:   v.Name,
			Fields: []shoalapi.DryRunField{
				{Path: "Home", From: homes.Hostname(after, v.Home), To: describeTargets(after, v)},
			},
		})
	}

	return out
}

// describeTargets names the nodes that a volume could move to.
func describeTargets(snap *store.Snapshot, v *cluster.Volume) string {
	g := homes.Load(snap).GroupOf(v)
	if err := g.CheckSource(); err != nil {
		return "(none: " + err.Error() + ")"
	}

	var names []string
	for n := range store.List[*cluster.Node](snap) {
		if g.CheckTarget(n) == nil {
			names = append(names, n.Description.Hostname)
		}
	}

	slices.Sort(names)
	return cmp.Or(strings.Join(names, " or "), "(no node can take it)")
}

// startsJobRun reports whether s is a job that has started a run since before. A scheduled job does not start one
// until it is due.
func startsJobRun(before *store.Snapshot, s *cluster.Service) bool {
	if s.JobStatus == nil {
		return false
	}
	old, ok := store.Get[*cluster.Service](before, s.ID)
	if !ok || old.JobStatus == nil {
		return !s.JobStatus.LastExecution.IsZero()
	}
	return s.JobStatus.JobIteration != old.JobStatus.JobIteration
}

// summarizeConfig replaces a config's contents, which can be long, with their size. `config inspect` shows them.
func summarizeConfig(c *cluster.Config) any {
	spec := c.Spec
	spec.Data = nil
	return struct {
		swarm.ConfigSpec
		Bytes int
	}{spec, len(c.Spec.Data)}
}

// diffRecords returns the changes to records of type T. describe returns a record's name and the part to compare.
func diffRecords[T cluster.Object](
	before, after *store.Snapshot,
	kind string,
	describe func(T) (name string, spec any),
) ([]shoalapi.DryRunChange, error) {
	var out []shoalapi.DryRunChange
	for o := range store.List[T](after) {
		name, spec := describe(o)
		c := shoalapi.DryRunChange{
			Kind:   kind,
			Action: "create",
			ID:     o.Key(),
			Name:   name,
		}
		var from any
		if old, ok := store.Get[T](before, o.Key()); ok {
			c.Action = "update"
			_, from = describe(old)
		}

		var err error
		c.Fields, err = DiffFields(from, spec)
		if err != nil {
			return nil, err
		}

		if c.Action == "create" || len(c.Fields) > 0 {
			out = append(out, c)
		}
	}

	for o := range store.List[T](before) {
		if _, ok := store.Get[T](after, o.Key()); !ok {
			name, _ := describe(o)
			out = append(out, shoalapi.DryRunChange{
				Kind:   kind,
				Action: "remove",
				ID:     o.Key(),
				Name:   name,
			})
		}
	}

	return out, nil
}

// countTaskChanges returns how many of a service's tasks would be started, stopped and replaced.
func countTaskChanges(before, after *store.Snapshot, id string) *shoalapi.DryRunTasks {
	svc, exists := store.Get[*cluster.Service](after, id)
	running, replaced := 0, 0
	for t := range before.TasksByService(id) {
		if !t.WantsToRun() || t.Ended() {
			continue
		}

		running++
		if exists && !t.MatchesService(svc) {
			replaced++
		}
	}

	out := &shoalapi.DryRunTasks{Replaced: replaced}
	switch {
	case !exists:
		out.Stopped = running
	case svc.JobStatus != nil:
		out.Runs = startsJobRun(before, svc)
		if out.Runs {
			out.Replaced = 0
			out.Stopped = running // the remaining tasks of the previous run
		}
	case svc.Spec.Mode.Replicated != nil:
		want := int(svc.Replicas())
		out.Started = max(0, want-running)
		out.Stopped = max(0, running-want)
		out.Replaced = max(0, min(replaced, running-out.Stopped))
	}

	return out
}
