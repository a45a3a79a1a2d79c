package cluster

import (
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// isValidServiceName reports whether a name is one DNS label, as Docker requires. Compose also allows dots, so a service
// of the compatibility mode compose may have several labels. A stack's name never has a dot.
func isValidServiceName(s *swarm.ServiceSpec) bool {
	if !IsComposeMode(s.Labels) || strings.Contains(s.Labels[LabelStack], ".") {
		return dnsName.MatchString(s.Name)
	}

	for label := range strings.SplitSeq(s.Name, ".") {
		if !dnsName.MatchString(label) {
			return false
		}
	}
	return true
}
