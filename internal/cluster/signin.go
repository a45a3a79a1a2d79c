package cluster

import (
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// LabelSignIn puts the console's sign-in before all routes to a service.
const LabelSignIn = "shoal.http.sign-in"

// RequiresSignIn reports whether a service's labels ask for the team's sign-in.
func RequiresSignIn(serviceLabels map[string]string) bool {
	return isSignInOn(serviceLabels[LabelSignIn])
}

// isSignInOn counts a misspelled value as true, since an older manager may have stored one.
func isSignInOn(value string) bool {
	isOn, err := strconv.ParseBool(strings.TrimSpace(value))
	return isOn || (err != nil && value != "")
}

// endsSignIn is the [LabelInfo.Widens] of [LabelSignIn].
func endsSignIn(before, after string) bool { return isSignInOn(before) && !isSignInOn(after) }

// validateSignIn refuses [LabelSignIn] where no edge would apply it. Package doors refuses a port around it.
func validateSignIn(s *swarm.ServiceSpec) error {
	if err := validateSignInExceptions(s); err != nil {
		return err
	}

	value, isSet := s.Labels[LabelSignIn]
	if !isSet {
		return nil
	}

	// An empty value is refused too: an unset variable in a Compose file must not lift the sign-in.
	isOn, err := strconv.ParseBool(strings.TrimSpace(value))
	switch {
	case err != nil:
		return invalidArgument("invalid value %q of label %s: give true or false", value, LabelSignIn)
	case !isOn:
		return nil
	case !labels.WantEdge(s.Labels):
		return invalidArgument("service %s has the label %s, but the edge does not serve it: add the label %s",
			s.Name, LabelSignIn, labels.HTTP)
	}
	return nil
}
