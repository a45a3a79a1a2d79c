package control

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// requireTemplateLevel must precede the write of a service. It keeps new settings of its tasks from the managers that
// do not know them. A template that such a manager has stored asks for nothing while it stays. old may be nil.
func requireTemplateLevel(tx *store.Tx, s, old *cluster.Service) error {
	if f := cmp.Or(cluster.FindListFeature(&s.Spec), cluster.FindTogetherFeature(&s.Spec)); f.Level > 0 {
		if err := tx.RequireLevel(f.Level, f.Name); err != nil {
			return err
		}
	}
	if f := cluster.FindNameFeature(&s.Spec); f.Level > 0 {
		if err := tx.RequireLevel(f.Level, f.Name); err != nil {
			return err
		}
	}
	if f := cmp.Or(cluster.FindShortLeaseFeature(&s.Spec), cluster.FindCheckpointFeature(&s.Spec)); f.Level > 0 {
		if err := tx.RequireLevel(f.Level, f.Name); err != nil {
			return err
		}
	}
	if err := requireSignInLevel(tx, s, old); err != nil {
		return err
	}
	if err := checkSleepLabel(tx, s); err != nil {
		return err
	}
	if err := requireCanaryLevel(tx, s, old); err != nil {
		return err
	}

	feature := cluster.FindLevel4Feature(&s.Spec.TaskTemplate)
	if feature == "" || old != nil && sameTemplateWithDefaults(old.Spec.TaskTemplate, s.Spec.TaskTemplate) {
		return nil
	}
	return tx.RequireLevel(cluster.Level4, feature)
}

// checkSleepLabel refuses a service that may sleep and has clients which could not wake it. The rest of its stack may
// be yet to come, and is checked by a deploy and again before each sleep.
func checkSleepLabel(tx *store.Tx, s *cluster.Service) error {
	if !cluster.MaySleep(&s.Spec) {
		return nil
	}
	if obstacle := idle.FindOwnObstacle(&s.Spec); obstacle != "" {
		return invalidArgument("invalid label %s: %s", cluster.LabelSleepAfter, obstacle)
	}
	return tx.RequireLevel(cluster.SleepFeature.Level, cluster.SleepFeature.Name)
}

// checkOlderNodes refuses an update that would stop a task on a node which is too old for the new template, if no
// other node could take its place.
func checkOlderNodes(snap *store.Snapshot, s, old *cluster.Service) error {
	template := &s.Spec.TaskTemplate
	feature := cluster.NodeFeatureOf(&s.Spec)
	isAdded := feature.Level > cluster.NodeFeatureOf(&old.Spec).Level
	if feature.Level == 0 || !isAdded && sameTemplateWithDefaults(old.Spec.TaskTemplate, *template) {
		return nil
	}

	older, hasNewer := splitNodesByVersion(snap, template, feature.Level)
	if hasNewer && s.Spec.Mode.Global == nil && !homes.HasVolumes(template) {
		return nil
	}

	for t := range snap.TasksByService(s.ID) {
		i := slices.IndexFunc(older, func(n *cluster.Node) bool { return n.ID == t.NodeID })
		if i >= 0 && homes.IsLive(t) {
			return refusal("%s needs a newer version of Shoal on %s, where %s would stop and not start again: "+
				"upgrade that node first", feature.Name, nodeName(older[i]), s.Spec.Name)
		}
	}

	return nil
}

// olderNodeWarnings names the nodes that a service does without from this creation or update on. old may be nil.
func olderNodeWarnings(snap *store.Snapshot, s, old *cluster.Service) []string {
	before := &swarm.ServiceSpec{}
	if old != nil {
		before = &old.Spec
	}

	var warnings []string
	warn := func(loss string, feature cluster.Feature, older []*cluster.Node) {
		var names []string
		for _, n := range older {
			names = append(names, nodeName(n))
		}

		if len(names) > 0 {
			slices.Sort(names)
			warnings = append(warnings, fmt.Sprintf("%s %s on %s, since %s needs a newer version of Shoal: "+
				"run 'shoal upgrade'", s.Spec.Name, loss, text.ListSome(names, 3), feature.Name))
		}
	}

	if feature := cluster.NodeFeatureOf(&s.Spec); feature.Level > cluster.NodeFeatureOf(before).Level {
		older, _ := splitNodesByVersion(snap, &s.Spec.TaskTemplate, feature.Level)
		warn("gets no task", feature, older)
	}
	if cluster.HasPortLists(s.Spec.Labels) {
		older, _ := splitNodesByVersion(snap, &swarm.TaskSpec{}, cluster.PortListFeature.Level)
		warn("publishes no port with an IP allowlist", cluster.PortListFeature, older)
	}

	return warnings
}

// splitNodesByVersion looks at the active nodes that meet a template's constraints. It returns those below a level,
// and whether any other is ready.
func splitNodesByVersion(snap *store.Snapshot, t *swarm.TaskSpec, level int) (older []*cluster.Node, hasNewer bool) {
	var constraints []cluster.Constraint
	if t.Placement != nil {
		for _, expression := range t.Placement.Constraints {
			c, _ := cluster.ParseConstraint(expression) // validated with the spec
			constraints = append(constraints, c)
		}
	}

	for n := range store.List[*cluster.Node](snap) {
		isExcluded := slices.ContainsFunc(constraints, func(c cluster.Constraint) bool { return !c.Match(n) })
		switch {
		case isExcluded, n.Spec.Availability != swarm.NodeAvailabilityActive:
		case n.FeatureLevel() < level:
			older = append(older, n)
		case n.Status.State == swarm.NodeStateReady:
			hasNewer = true
		}
	}

	return older, hasNewer
}
