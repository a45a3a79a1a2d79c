package cluster

import (
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// isValidServiceName reports whether a name is one DNS label, as Docker requires. Compose also allows dots, so a service
// of the compatibility mode compose may have several labels. A stack's name never has a dot.
func isValidServiceName(s *swarm.ServiceSpec) bool {
	if !BehaviorOf(s.Labels).AllowsDottedNames || strings.Contains(s.Labels[LabelStack], ".") {
		return dnsName.MatchString(s.Name)
	}

	for label := range strings.SplitSeq(s.Name, ".") {
		if !dnsName.MatchString(label) {
			return false
		}
	}
	return true
}

// FindNameFeature returns the feature of a service with a dot in its name, whose updates an older leader would refuse.
func FindNameFeature(spec *swarm.ServiceSpec) Feature {
	if BehaviorOf(spec.Labels).AllowsDottedNames && strings.Contains(spec.Name, ".") {
		return Feature{"a dot in a service's name", Level6}
	}
	return Feature{}
}
