package cluster

import "shoal.dev/shoal/internal/lib/reach"

// LabelEgress on a service lists where its tasks may connect. A task keeps the value of its creation, so a change
// replaces the tasks. It needs [Level5].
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
