package cluster

import (
	"github.com/moby/moby/api/types/swarm"
)

// LabelRebalance is the service label that controls when tasks move to nodes with fewer of them: automatically, or
// only on `service rebalance`.
const (
	LabelRebalance = "shoal.rebalance"
	RebalanceAuto  = "auto"
	// rebalanceManual is the default.
	rebalanceManual = "manual"
)

// ShouldRebalance reports whether the service's tasks should move now if that improves their spread.
func (s *Service) ShouldRebalance() bool {
	return s.Spec.Mode.Replicated != nil && (s.Rebalancing || s.Spec.Labels[LabelRebalance] == RebalanceAuto)
}

// validateRebalance rejects unknown policies, and automatic rebalancing outside replicated mode.
func validateRebalance(s *swarm.ServiceSpec) error {
	v, ok := s.Labels[LabelRebalance]
	switch {
	case !ok, v == rebalanceManual:
		return nil
	case v != RebalanceAuto:
		return invalidArgument("invalid value %q of label %s: must be %s or %s",
			v, LabelRebalance, RebalanceAuto, rebalanceManual)
	case s.Mode.Global != nil, IsJob(s):
		return invalidArgument("label %s=%s can only be used with replicated mode", LabelRebalance, RebalanceAuto)
	}

	return nil
}
