package control

import (
	"fmt"
	"maps"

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
