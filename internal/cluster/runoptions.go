package cluster

import (
	"cmp"
	"regexp"
	"strconv"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
)

// These container labels carry the options of `docker run` for which Docker's service spec has no field.
const (
	LabelCPUShares = "shoal.cpu-shares"
	LabelCPUSet    = "shoal.cpuset"
	LabelCPUQuota  = "shoal.cpu-quota"
	LabelCPUPeriod = "shoal.cpu-period"
	LabelRuntime   = "shoal.runtime"
	LabelPID       = "shoal.pid"
	LabelIPC       = "shoal.ipc"
)

// DefaultCPUShares is the weight of a container without [LabelCPUShares].
const DefaultCPUShares = 1024

// RunOptions holds the values of those labels. Each zero value leaves the engine's default.
type RunOptions struct {
	CPUShares           int64
	CPUQuota, CPUPeriod int64 // in microseconds
	CPUSet              string
	Runtime             string
	PID                 container.PidMode
	IPC                 container.IpcMode
}

var cpuList = regexp.MustCompile(`^(\d+(-\d+)?(,\d+(-\d+)?)*)?$`)

// ParseRunOptions parses a container's labels. Only a node can tell whether it has the CPUs and the runtime. Errors are
// InvalidArgument.
func ParseRunOptions(labels map[string]string) (RunOptions, error) {
	o := RunOptions{
		CPUSet:  labels[LabelCPUSet],
		Runtime: labels[LabelRuntime],
		PID:     container.PidMode(labels[LabelPID]),
		IPC:     container.IpcMode(labels[LabelIPC]),
	}

	for _, number := range []struct {
		label string
		value *int64
	}{{LabelCPUShares, &o.CPUShares}, {LabelCPUQuota, &o.CPUQuota}, {LabelCPUPeriod, &o.CPUPeriod}} {
		n, err := strconv.ParseInt(cmp.Or(labels[number.label], "0"), 10, 64)
		if err != nil {
			return o, invalidArgument("invalid %s %q: it must be a whole number", number.label, labels[number.label])
		}
		*number.value = n
	}

	switch {
	case o.CPUShares < 0:
		return o, invalidArgument("invalid CPU shares (%d): value must be a positive integer", o.CPUShares)
	case o.CPUPeriod != 0 && (o.CPUPeriod < 1000 || o.CPUPeriod > 1000000):
		return o, invalidArgument(
			"CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)")
	case o.CPUQuota > 0 && o.CPUQuota < 1000:
		return o, invalidArgument("CPU cfs quota can not be less than 1ms (i.e. 1000)")
	case !cpuList.MatchString(o.CPUSet):
		return o, invalidArgument("Invalid value %s for cpuset cpus: write it like 0-2,5", o.CPUSet)
	case o.PID != "" && !o.PID.IsHost():
		return o, invalidArgument("invalid PID mode: %s: the label %s takes only host", o.PID, LabelPID)
	case o.IPC != "" && !o.IPC.IsHost():
		return o, invalidArgument("invalid IPC mode: %s: the label %s takes only host", o.IPC, LabelIPC)
	}
	return o, nil
}

// RunOptionsOf returns the options of a template, which were validated with its service.
func RunOptionsOf(t *swarm.TaskSpec) (o RunOptions) {
	if t.ContainerSpec != nil {
		o, _ = ParseRunOptions(t.ContainerSpec.Labels)
	}
	return o
}

func validateRunOptions(s *swarm.ServiceSpec) error {
	c, resources := s.TaskTemplate.ContainerSpec, s.TaskTemplate.Resources
	if c == nil {
		return nil
	}

	o, err := ParseRunOptions(c.Labels)
	limitsCPUs := resources != nil && resources.Limits != nil && resources.Limits.NanoCPUs > 0
	switch {
	case err != nil:
		return err
	case limitsCPUs && o.CPUQuota > 0:
		return invalidArgument("Conflicting options: Nano CPUs and CPU Quota cannot both be set: remove one")
	case limitsCPUs && o.CPUPeriod > 0:
		return invalidArgument("Conflicting options: Nano CPUs and CPU Period cannot both be set: remove one")
	case o.PID != "" && c.Labels[LabelPIDOf] != "":
		return invalidArgument("conflicting options: the labels %s and %s: remove one", LabelPID, LabelPIDOf)
	}
	return nil
}
