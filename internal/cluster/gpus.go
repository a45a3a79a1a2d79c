package cluster

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// LabelGPUs is the container label that gives each task GPUs of its node: "all", a number, or "device=NAME,...". Tasks
// share them, as containers do with --gpus.
const LabelGPUs = "shoal.gpus"

// PluginGPU is the type of the entries by which a node lists its GPUs among the plugins of its description. Their
// names are those of the Container Device Interface (CDI), such as nvidia.com/gpu=0.
const PluginGPU = "GPU"

const (
	// defaultGPUKind is the CDI kind of a GPU that is not named in full. --gpus has the same.
	defaultGPUKind = "nvidia.com/gpu"
	// maxGPUs limits the GPUs of a task.
	maxGPUs = 64
)

var gpuName = regexp.MustCompile(`^[a-zA-Z][\w.-]*/gpu=[a-zA-Z0-9][\w.:-]*$`)

// IsGPU reports whether name is the full CDI name of a GPU.
func IsGPU(name string) bool { return gpuName.MatchString(name) }

// ParseGPUs returns the CDI names of the GPUs that a value of [LabelGPUs] asks for. Errors are InvalidArgument.
func ParseGPUs(value string) (names []string, err error) {
	list, isList := strings.CutPrefix(value, "device=")
	count, countErr := strconv.ParseUint(value, 10, 16)
	switch {
	case value == "":
		return nil, nil
	case value == "all":
		names = []string{value}
	case isList:
		names = strings.Split(list, ",")
	case countErr == nil:
		for i := range int(count) {
			names = append(names, strconv.Itoa(i))
		}
	default:
		return nil, invalidArgument("invalid label %s=%q: it takes all, a number or device=NAME,...", LabelGPUs, value)
	}

	if len(names) > maxGPUs {
		return nil, invalidArgument("invalid label %s: it asks for %d GPUs: ask for at most %d, or all",
			LabelGPUs, len(names), maxGPUs)
	}

	for i, name := range names {
		if !strings.Contains(name, "=") {
			names[i] = defaultGPUKind + "=" + name
		}
		if !IsGPU(names[i]) {
			return nil, invalidArgument("invalid label %s: %q is not an index, a UUID or VENDOR/gpu=NAME",
				LabelGPUs, name)
		}
	}

	return names, nil
}

// GPUsOf returns the CDI names of the GPUs that a task needs. An invalid label, which package control rejects, yields
// nil.
func GPUsOf(t *swarm.TaskSpec) []string {
	if t.ContainerSpec == nil {
		return nil
	}

	names, _ := ParseGPUs(t.ContainerSpec.Labels[LabelGPUs])
	return names
}

// MissingGPUs returns those of the named GPUs that the node lacks.
func (n *Node) MissingGPUs(names []string) (missing []string) {
	for _, name := range names {
		if !slices.Contains(n.Description.Engine.Plugins, swarm.PluginDescription{Type: PluginGPU, Name: name}) {
			missing = append(missing, name)
		}
	}
	return missing
}

func validateGPUs(s *swarm.ServiceSpec) error {
	if s.TaskTemplate.ContainerSpec == nil {
		return nil
	}

	_, err := ParseGPUs(s.TaskTemplate.ContainerSpec.Labels[LabelGPUs])
	return err
}
