package agent

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// The labels that Docker sets on a task's container.
const (
	labelTask        = "com.docker.swarm.task"
	labelTaskID      = "com.docker.swarm.task.id"
	labelTaskName    = "com.docker.swarm.task.name"
	labelServiceID   = "com.docker.swarm.service.id"
	labelServiceName = "com.docker.swarm.service.name"
	labelNodeID      = "com.docker.swarm.node.id"
)

// taskName returns Docker's name for a task: service.slot.id, or service.node.id in a global service.
func taskName(t *cluster.Task) string {
	return t.Name() + "." + t.ID
}

// containerSpec translates a task into a container spec. Errors are shown to the user in the task's status.
func containerSpec(t *cluster.Task, nodeID string) (engine.Spec, error) {
	if t.Refusal != "" {
		return engine.Spec{}, errdefs.ErrInvalidArgument.WithMessage(t.Refusal)
	}

	c := t.Spec.ContainerSpec
	if c == nil {
		return engine.Spec{}, errdefs.ErrNotImplemented.WithMessage(
			"the task has no container; plugins and network attachments as tasks are not supported")
	}

	host, err := hostConfig(t, c)
	if err != nil {
		return engine.Spec{}, err
	}

	exposed, bindings, err := hostPorts(t)
	if err != nil {
		return engine.Spec{}, err
	}

	egress, err := cluster.EgressOf(t.Labels)
	if err != nil {
		return engine.Spec{}, err
	}

	if egress != nil && t.PreviewHosts != "" {
		egress.Preview.Stack, egress.Preview.HostSuffix = t.PreviewStack(), t.PreviewHosts
	}

	host.PortBindings = bindings
	spec := engine.Spec{
		Name: taskName(t),
		Config: &container.Config{
			Hostname:    c.Hostname,
			User:        c.User,
			Tty:         c.TTY,
			OpenStdin:   c.OpenStdin,
			Env:         append(slices.Clone(c.Env), genericResourceEnv(t.GenericResources)...),
			Entrypoint:  c.Command,
			Cmd:         c.Args,
			Healthcheck: c.Healthcheck,
			Image:       c.Image,
			WorkingDir:  c.Dir,
			Labels:      containerLabels(t, c.Labels, nodeID),
			StopSignal:  c.StopSignal,
			StopTimeout: stopTimeout(c),

			ExposedPorts: exposed,
		},
		HostConfig: host,
		Ingress:    t.MeshAddr(),
		Egress:     egress,
		Owned:      listOwnedCopies(t),

		SharesBridge: egress == nil && cluster.UsesNetwork(&t.Spec, cluster.BridgeNetwork),
	}

	confineBinds(&spec, cluster.HostPathsOf(&t.Spec))
	return spec, nil
}

// containerLabels merges the user's labels with Docker's task labels, which take precedence.
func containerLabels(t *cluster.Task, user map[string]string, nodeID string) map[string]string {
	out := make(map[string]string, len(user)+6)
	maps.Copy(out, user)

	// The container's logs belong to the stack that this label names, and the image could bring it along.
	if stack := t.Labels[cluster.LabelStack]; stack != "" && out[cluster.LabelStack] == "" {
		out[cluster.LabelStack] = stack
	}

	if keep, ok := t.Labels[cluster.LabelKeepLogs]; ok {
		out[cluster.LabelKeepLogs] = keep // the engine sees only the container
	}

	if t.IsSide() {
		out[cluster.LabelSide] = t.Side.String()
	}

	if cluster.IsComposeMode(t.Labels) { // Traefik names its routes by them
		addComposeLabels(t, out)
	}

	out[labelTask] = ""
	out[labelTaskID] = t.ID
	out[labelTaskName] = taskName(t)
	out[labelServiceID] = t.ServiceID
	out[labelServiceName] = t.ServiceName
	out[labelNodeID] = nodeID
	return out
}

// addComposeLabels adds the labels by which proxies and schedulers find a project's containers. Without a config-hash,
// Compose itself leaves them alone.
func addComposeLabels(t *cluster.Task, labels map[string]string) {
	const prefix = "com.docker.compose."

	stack := t.Labels[cluster.LabelStack]
	labels[prefix+"project"] = stack
	labels[prefix+"service"] = strings.TrimPrefix(t.ServiceName, stack+"_")
	labels[prefix+"container-number"] = strconv.Itoa(max(t.Slot, 1))
	labels[prefix+"oneoff"] = "False"
	if t.IsSide() {
		labels[prefix+"oneoff"] = "True"
	}
}

// stopTimeout returns the grace period rounded up to seconds, or nil if it is unset. It applies when the container is
// stopped directly rather than by the agent.
func stopTimeout(c *swarm.ContainerSpec) *int {
	if c.StopGracePeriod == nil {
		return nil
	}
	n := int(math.Ceil(c.StopGracePeriod.Seconds()))
	return &n
}

func hostConfig(t *cluster.Task, c *swarm.ContainerSpec) (*container.HostConfig, error) {
	h := &container.HostConfig{
		Resources:      resourceLimits(t.Spec.Resources),
		Mounts:         c.Mounts,
		CapAdd:         c.CapabilityAdd,
		CapDrop:        c.CapabilityDrop,
		GroupAdd:       c.Groups,
		Sysctls:        c.Sysctls,
		ReadonlyRootfs: c.ReadOnly,
		OomScoreAdj:    int(c.OomScoreAdj),
		Init:           c.Init,
		Isolation:      c.Isolation,
	}
	h.Ulimits = c.Ulimits
	if d := t.Spec.LogDriver; d != nil {
		h.LogConfig = container.LogConfig{Type: d.Name, Config: d.Options}
	}

	if d := c.DNSConfig; d != nil {
		h.DNS = d.Nameservers
		h.DNSSearch = d.Search
		h.DNSOptions = d.Options
	}

	for _, line := range c.Hosts {
		f := strings.Fields(line)
		if len(f) < 2 {
			return nil, errdefs.ErrInvalidArgument.WithMessage(
				fmt.Sprintf("invalid host %q: it needs an address and a name", line))
		}

		for _, name := range f[1:] {
			h.ExtraHosts = append(h.ExtraHosts, name+":"+f[0])
		}
	}

	if c.Privileges != nil {
		h.SecurityOpt = securityOptions(c.Privileges)
	}

	if cluster.UsesNetwork(&t.Spec, cluster.HostNetwork) {
		h.NetworkMode = "host"
	}

	if a := t.Access; a != nil {
		h.Privileged, h.Devices, h.DeviceCgroupRules = a.Privileged, a.Devices, a.DeviceRules
	}

	o := cluster.RunOptionsOf(&t.Spec)
	h.CPUShares, h.CPUQuota, h.CPUPeriod, h.CpusetCpus = o.CPUShares, o.CPUQuota, o.CPUPeriod, o.CPUSet
	h.Runtime, h.PidMode, h.IpcMode = o.Runtime, o.PID, o.IPC

	if gpus := cluster.GPUsOf(&t.Spec); len(gpus) > 0 {
		h.DeviceRequests = []container.DeviceRequest{{Driver: "cdi", DeviceIDs: gpus}}
	}

	return h, nil
}

// resourceLimits returns the container's limits. Reservations only affect placement and are ignored here.
func resourceLimits(r *swarm.ResourceRequirements) container.Resources {
	var out container.Resources
	if r == nil {
		return out
	}

	if l := r.Limits; l != nil {
		out.NanoCPUs, out.Memory = l.NanoCPUs, l.MemoryBytes
		if l.Pids > 0 {
			out.PidsLimit = &l.Pids
		}
	}

	if s := r.SwapBytes; s != nil && out.Memory > 0 {
		// The engine counts memory and swap together.
		out.MemorySwap = out.Memory + *s
		if *s < 0 {
			out.MemorySwap = -1
		}
	}

	out.MemorySwappiness = r.MemorySwappiness
	return out
}

// securityOptions translates privileges into the syntax of --security-opt.
func securityOptions(p *swarm.Privileges) []string {
	var out []string
	if p.NoNewPrivileges {
		out = append(out, "no-new-privileges=true")
	}

	if s := p.Seccomp; s != nil {
		switch s.Mode {
		case swarm.SeccompModeUnconfined:
			out = append(out, "seccomp=unconfined")
		case swarm.SeccompModeCustom:
			out = append(out, "seccomp="+string(s.Profile))
		}
	}

	if a := p.AppArmor; a != nil && a.Mode == swarm.AppArmorModeDisabled {
		out = append(out, "apparmor=unconfined")
	}

	if s := p.SELinuxContext; s != nil {
		if s.Disable {
			out = append(out, "label=disable")
		}

		for _, kv := range [][2]string{{"user", s.User}, {"role", s.Role}, {"type", s.Type}, {"level", s.Level}} {
			if kv[1] != "" {
				out = append(out, "label="+kv[0]+":"+kv[1])
			}
		}
	}

	return out
}
