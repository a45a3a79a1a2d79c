package control

import (
	"github.com/moby/moby/api/types/swarm"
)

// ModeName returns Docker's name for a service's mode.
func ModeName(m swarm.ServiceMode) string {
	switch {
	case m.Global != nil:
		return "global"
	case m.ReplicatedJob != nil:
		return "replicated-job"
	case m.GlobalJob != nil:
		return "global-job"
	}

	return "replicated"
}
