package control

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// requireTemplateLevel must precede the write of a service. It keeps new settings of its tasks from the managers that
// do not know them. A template that such a manager has stored asks for nothing while it stays. old may be nil.
func requireTemplateLevel(tx *store.Tx, s, old *cluster.Service) error {
	if err := requireCanaryLevel(tx, s, old); err != nil {
		return err
	}

	feature := cluster.FindLevel4Feature(&s.Spec.TaskTemplate)
	if feature == "" || old != nil && sameTemplate(old.Spec.TaskTemplate, s.Spec.TaskTemplate) {
		return nil
	}
	return tx.RequireLevel(cluster.Level4, feature)
}

// checkOlderNodes refuses an update that would stop a task on a node which is too old for the new template, if no
// other node could take its place.
func checkOlderNodes(snap *store.Snapshot, s, old *cluster.Service) error {
	template := &s.Spec.TaskTemplate
	feature := cluster.FindLevel4Feature(template)
	if feature == "" || sameTemplate(old.Spec.TaskTemplate, *template) {
		return nil
	}

	older, hasNewer := splitNodesByVersion(snap, template)
	if hasNewer && s.Spec.Mode.Global == nil && !homes.HasVolumes(template) {
		return nil
	}

	for t := range snap.TasksByService(s.ID) {
		i := slices.IndexFunc(older, func(n *cluster.Node) bool { return n.ID == t.NodeID })
		if i >= 0 && homes.IsLive(t) {
			return refusal("%s needs a newer version of Shoal on %s, where %s would stop and not start again: "+
				"upgrade that node first", feature, nodeName(older[i]), s.Spec.Name)
		}
	}

	return nil
}

// olderNodeWarnings names the nodes that a service does without from this creation or update on. old may be nil.
func olderNodeWarnings(snap *store.Snapshot, s, old *cluster.Service) []string {
	before := &swarm.TaskSpec{}
	if old != nil {
		before = &old.Spec.TaskTemplate
	}

	feature := cluster.FindAddedFeature(before, &s.Spec.TaskTemplate)
	if feature == "" {
		return nil
	}

	older, _ := splitNodesByVersion(snap, &s.Spec.TaskTemplate)
	if len(older) == 0 {
		return nil
	}

	var names []string
	for _, n := range older {
		names = append(names, nodeName(n))
	}

	slices.Sort(names)
	return []string{fmt.Sprintf("%s gets no task on %s, since %s needs a newer version of Shoal: run 'shoal upgrade'",
		s.Spec.Name, text.ListSome(names, 3), feature)}
}

// splitNodesByVersion looks at the active nodes that meet a template's constraints. It returns those below
// [cluster.Level4], and whether any other is ready.
func splitNodesByVersion(snap *store.Snapshot, t *swarm.TaskSpec) (older []*cluster.Node, hasNewer bool) {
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
		case n.FeatureLevel() < cluster.Level4:
			older = append(older, n)
		case n.Status.State == swarm.NodeStateReady:
			hasNewer = true
		}
	}

	return older, hasNewer
}
