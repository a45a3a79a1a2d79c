package control

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
)

// checkSignInLabel refuses a new [cluster.LabelSignIn] that would have no effect, because another proxy that reads
// Traefik's labels would let everybody in. old may be nil.
func checkSignInLabel(snap *store.Snapshot, s, old *cluster.Service) error {
	if !cluster.RequiresSignIn(s.Spec.Labels) || snap.Edge() != nil {
		return nil
	}

	// What a service had before must be able to come back.
	hadSignIn := old != nil && (cluster.RequiresSignIn(old.Spec.Labels) ||
		(old.PreviousSpec != nil && cluster.RequiresSignIn(old.PreviousSpec.Labels)))
	if hadSignIn {
		return nil
	}
	return refusal("service %s has the label %s, which only the edge obeys: run 'shoal edge enable'",
		s.Spec.Name, cluster.LabelSignIn)
}

// signInWarnings names the routes of a service at which nobody can sign in, since their host has no HTTPS.
func signInWarnings(table routes.Table, s *cluster.Service) (warnings []string) {
	for _, e := range table {
		hasHTTPS := func(other *routes.Entry) bool {
			return other.Route.HTTPS && slices.Contains(other.Router.Hosts, e.Router.Hosts[0])
		}
		if e.Service == s.Spec.Name && e.Route.Access.SignIn && !slices.ContainsFunc(table, hasHTTPS) {
			warnings = append(warnings, fmt.Sprintf("route %q serves only HTTP, and its sign-in needs HTTPS: "+
				"nobody can get in", e.Route.Rule))
		}
	}
	return warnings
}
