package cluster

import (
	"strconv"

	"github.com/moby/moby/api/types/swarm"
)

// LabelKeepLogs is the service label that, if false, deletes the logs of new tasks together with their containers.
const LabelKeepLogs = "shoal.logs.keep"

func validateKeepLogs(s *swarm.ServiceSpec) error {
	v, ok := s.Labels[LabelKeepLogs]
	if _, err := strconv.ParseBool(v); ok && err != nil {
		return invalidArgument("invalid value %q of label %s: must be true or false", v, LabelKeepLogs)
	}

	return nil
}
