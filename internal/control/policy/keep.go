package policy

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// CopyEgress gives one spec the egress list of another. A list that came from a policy stays marked as the policy's, so
// that the next policy can replace it.
func CopyEgress(to, from *swarm.ServiceSpec) {
	cluster.ExposureOf(from).ApplyTo(to, cluster.PartEgress)

	term := egressTerm + from.Labels[cluster.LabelEgress]
	if slices.Contains(strings.Split(from.Labels[cluster.LabelPolicy], termSeparator), term) {
		terms := to.Labels[cluster.LabelPolicy] + termSeparator + term
		to.Labels[cluster.LabelPolicy] = strings.TrimPrefix(terms, termSeparator)
	}
}
