package cluster

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// LabelKeepLogs is the service label that, if false, deletes the logs of new tasks together with their containers.
const LabelKeepLogs = "shoal.logs.keep"

// LabelAccessLog is the service label that overrides the edge's [httproute.LogMode].
const LabelAccessLog = "shoal.http.log"

// AccessLogMode returns which of the service's requests an edge with the given mode logs. A label that is no mode,
// which an older version may have stored, has no effect.
func (s *Service) AccessLogMode(edge httproute.LogMode) httproute.LogMode {
	if own := httproute.LogMode(s.Spec.Labels[LabelAccessLog]); own.IsValid() {
		return own
	}
	return edge
}

func validateLogLabels(s *swarm.ServiceSpec) error {
	mode, ok := s.Labels[LabelAccessLog]
	if ok && !httproute.LogMode(mode).IsValid() {
		return invalidArgument("invalid value %q of label %s: must be all, errors or off", mode, LabelAccessLog)
	}

	return nil
}
