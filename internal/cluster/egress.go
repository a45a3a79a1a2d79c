package cluster

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/reach"
)

// LabelEgress on a service lists where its tasks may connect. A task keeps the value of its creation, so a change
// replaces the tasks.
const LabelEgress = "shoal.egress"

// EgressOf parses the [LabelEgress] of a service or task. It returns nil for no limit, and with an error an egress that
// admits nothing.
func EgressOf(labels map[string]string) (*reach.Egress, error) {
	value, ok := labels[LabelEgress]
	if !ok {
		return nil, nil
	}

	egress, err := reach.ParseEgress(value)
	if err != nil {
		return egress, invalidArgument("invalid value %.80q of label %s: %v", value, LabelEgress, err)
	}
	return egress, nil
}

// sameEgress reports whether two sets of labels limit tasks alike.
func sameEgress(a, b map[string]string) bool {
	if a[LabelEgress] == b[LabelEgress] {
		return true
	}

	egressA, _ := EgressOf(a)
	egressB, _ := EgressOf(b)
	return egressA.String() == egressB.String()
}

func validateEgress(s *swarm.ServiceSpec) error {
	egress, err := EgressOf(s.Labels)
	if err == nil && egress != nil && UsesNetwork(&s.TaskTemplate, HostNetwork) {
		return invalidArgument("label %s cannot limit a task on the network host: remove one of them", LabelEgress)
	}
	return err
}
