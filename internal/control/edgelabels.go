package control

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
)

// checkLabels returns an error if an edge with these settings and this config would not serve s as its labels ask.
func checkLabels(settings *cluster.EdgeSpec, config *routes.TraefikConfig, s *cluster.Service) error {
	if err := settings.CheckLabels(&s.Spec); err != nil {
		return err
	}

	defs, _ := labels.Parse(s.Spec.Labels) // checked above
	return config.Check(defs)
}

// findLabelErrors describes each service whose labels an edge with these settings would refuse.
func findLabelErrors(snap *store.Snapshot, settings *cluster.EdgeSpec) (problems []string) {
	config := routes.ReadTraefikConfig(snap, settings.TraefikConfig)
	if config.Err != nil {
		return []string{config.Err.Error()}
	}

	for s := range store.List[*cluster.Service](snap) {
		if err := checkLabels(settings, config, s); err != nil {
			problems = append(problems, describeLabelError(s, err))
		}
	}

	return problems
}

func edgeUsesConfig(snap *store.Snapshot, name string) bool {
	return snap.Edge() != nil && snap.Edge().Spec.TraefikConfig == name
}

// checkEdgeConfigUnused refuses the removal of the config that the enabled edge reads.
func checkEdgeConfigUnused(snap *store.Snapshot, name string) error {
	if edgeUsesConfig(snap, name) {
		return invalidArgument(`config '%s' is in use by the edge: run 'shoal edge enable --traefik-config ""'`, name)
	}
	return nil
}

// checkEdgeConfigVersion refuses a new version of the edge's config that would block a route. snap includes it.
func checkEdgeConfigVersion(snap *store.Snapshot, name string) error {
	if !edgeUsesConfig(snap, name) {
		return nil
	}

	config := routes.ReadTraefikConfig(snap, name)
	if config.Err != nil {
		return invalidArgument("%s", config.Err)
	}

	for s := range store.List[*cluster.Service](snap) {
		defs, err := labels.Parse(s.Spec.Labels)
		if err != nil {
			continue // its routes are blocked already
		}
		if err := config.Check(defs); err != nil {
			return invalidArgument("service %s needs what the new version lacks: %s", s.Spec.Name, err)
		}
	}

	return nil
}

func hasExtendedLabels(s *cluster.Service) bool {
	defs, err := labels.Parse(s.Spec.Labels)
	return err == nil && defs.IsExtended()
}

// requireEdgeLevel must precede the write of a service. It keeps new labels from the versions that do not know them.
func requireEdgeLevel(tx *store.Tx, s *cluster.Service) error {
	old, exists := store.Get[*cluster.Service](tx.Snapshot, s.ID)
	if tx.Edge() == nil || exists && maps.Equal(old.Spec.Labels, s.Spec.Labels) || !hasExtendedLabels(s) {
		return nil
	}
	return requireExtendedEdge(tx, &tx.Edge().Spec, cluster.Level4, "a label of service "+s.Spec.Name)
}

// findExtendedUse names a setting or a service that needs [cluster.Level4], or returns "".
func findExtendedUse(snap *store.Snapshot, settings *cluster.EdgeSpec) string {
	if settings.TraefikConfig != "" {
		return "--traefik-config"
	}
	if !settings.EntryPoints.IsZero() {
		return "naming an entry point"
	}

	for s := range store.List[*cluster.Service](snap) {
		if hasExtendedLabels(s) {
			return "a label of service " + s.Spec.Name
		}
	}

	return ""
}

// requireExtendedEdge raises the swarm's level, or names the managers and edges that are too old for the feature.
func requireExtendedEdge(tx *store.Tx, settings *cluster.EdgeSpec, level int, feature string) error {
	if err := tx.RequireLevel(level, feature); err != nil {
		return err
	}

	var old []string
	for n := range store.List[*cluster.Node](tx.Snapshot) {
		if settings.RunsOn(n) && n.FeatureLevel() < level {
			old = append(old, n.Description.Hostname)
		}
	}
	if len(old) == 0 {
		return nil
	}

	slices.Sort(old)
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
		"%s needs a newer version of Shoal on every node with the edge: upgrade %s, or change the edge's --constraint",
		feature, strings.Join(old, ", ")))
}

// hasOlderEdge reports whether the node serves the edge, but blocks extended routes.
func hasOlderEdge(settings *cluster.EdgeSpec, n *cluster.Node) bool {
	return settings.RunsOn(n) && n.FeatureLevel() < cluster.Level4
}

// ignoredLabelWarnings names the labels of s that the enabled edge does without.
func ignoredLabelWarnings(s *cluster.Service) (warnings []string) {
	defs, err := labels.Parse(s.Spec.Labels)
	if err != nil {
		return nil
	}

	for _, key := range defs.Ignored {
		warnings = append(warnings, fmt.Sprintf("label %q has no effect on the edge", key))
	}
	if _, ok := s.Spec.Labels[labels.RawPath]; ok && len(defs.Routers) == 0 {
		warnings = append(warnings, "label "+labels.RawPath+" has no effect: put it on the service that has the routes")
	}

	return warnings
}

// hasTraefikRoutes reports whether labels ask for the edge even without [labels.HTTP], about whose wrong place
// labelWarnings tells.
func hasTraefikRoutes(all map[string]string) bool {
	others := maps.Clone(all)
	delete(others, labels.HTTP)
	return labels.WantEdge(others)
}

// needsTrustedProxy reports whether the middleware refuses every client that does not come by a trusted proxy.
func needsTrustedProxy(m httproute.Middleware) bool {
	if m.IPAllowList == nil || m.IPAllowList.IPStrategy == nil {
		return false
	}
	return m.IPAllowList.IPStrategy.Depth > 0 || len(m.IPAllowList.IPStrategy.ExcludedIPs) > 0
}
