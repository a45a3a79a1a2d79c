package cluster

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// The exceptions to [LabelSignIn].
const (
	// LabelSignInOpen lists the paths that need no sign-in.
	LabelSignInOpen = "shoal.http.sign-in.open"
	// LabelSignInOrigins lists the foreign origins whose pages may act for a visitor.
	LabelSignInOrigins = "shoal.http.sign-in.origins"
)

var signInExceptions = []string{LabelSignInOpen, LabelSignInOrigins}

// SignInExceptionsOf returns the open paths and the further origins in a service's labels. A list that is invalid, as
// an older manager may have stored it, admits nothing.
func SignInExceptionsOf(serviceLabels map[string]string) (httproute.OpenPaths, httproute.Origins) {
	open, _ := httproute.ParseOpenPaths(serviceLabels[LabelSignInOpen])
	origins, _ := httproute.ParseOrigins(serviceLabels[LabelSignInOrigins])
	return open, origins
}

// RemoveSignIn removes the sign-in and its exceptions from a service's labels.
func RemoveSignIn(serviceLabels map[string]string) {
	delete(serviceLabels, LabelSignIn)
	for _, label := range signInExceptions {
		delete(serviceLabels, label)
	}
}

// opensMorePaths is the [LabelInfo.Widens] of [LabelSignInOpen].
func opensMorePaths(before, after string) bool {
	had, _ := httproute.ParseOpenPaths(before) // an invalid list opens nothing
	has, _ := httproute.ParseOpenPaths(after)
	return !had.Includes(has)
}

// admitsMoreOrigins is the [LabelInfo.Widens] of [LabelSignInOrigins].
func admitsMoreOrigins(before, after string) bool {
	had, _ := httproute.ParseOrigins(before) // an invalid list admits nothing
	has, _ := httproute.ParseOrigins(after)
	return !had.Includes(has)
}

// validateSignInExceptions refuses invalid lists, and lists on a service that only seems to have a sign-in.
func validateSignInExceptions(s *swarm.ServiceSpec) error {
	if _, err := httproute.ParseOpenPaths(s.Labels[LabelSignInOpen]); err != nil {
		return invalidArgument("invalid label %s: %v", LabelSignInOpen, err)
	}
	if _, err := httproute.ParseOrigins(s.Labels[LabelSignInOrigins]); err != nil {
		return invalidArgument("invalid label %s: %v", LabelSignInOrigins, err)
	}

	// The value false is deliberate, as in a file that serves both staging and production.
	_, hasSwitch := s.Labels[LabelSignIn]
	for _, label := range signInExceptions {
		if _, isSet := s.Labels[label]; isSet && !hasSwitch {
			return invalidArgument("service %s has the label %s, but no sign-in: add the label %s=true, or remove it",
				s.Name, label, LabelSignIn)
		}
	}
	return nil
}
