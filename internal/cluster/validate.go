package cluster

import (
	"encoding/json"
	"fmt"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// Swarm's limits.
const (
	maxNameLength = 63      // a service name is a DNS label
	minNanoCPUs   = 1e6     // a thousandth of a CPU
	minMemory     = 4 << 20 // bytes
	maxPort       = 65535
)

var dnsName = regexp.MustCompile(`^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$`)

func invalidArgument(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

// ValidateServiceSpec checks a service spec. Errors are InvalidArgument, with Docker's messages where they exist. A
// valid spec may still use unsupported features; see [CheckServiceSupported].
func ValidateServiceSpec(spec swarm.ServiceSpec) error {
	for _, check := range []func(*swarm.ServiceSpec) error{
		validateName, validateRuntime, validateResources, validateRestartPolicy, validatePlacement, validateLogLabels,
		validateContainer, validateFileReferences, validateMode, validateUpdates, validateEndpoint,
		validateSchedule, validateRebalance, validateAutoscale, validateDependencies, validatePublishing,
		validateSites, validateDNSNames, validateAlertLabel, validateHooks, validateGPUs, validateTagCheck,
		validateCanaries, validateEgress, validateTogether, validateFixedAddresses,
		validateSwitches, validateReadyLabels, validateSleepLabel, validateSignIn, validateRunOptions,
	} {
		if err := check(&spec); err != nil {
			return err
		}
	}

	return nil
}

// validateSwitches checks the labels that are true or false.
func validateSwitches(s *swarm.ServiceSpec) error {
	for _, label := range []string{LabelKeepLogs, LabelBalancer, LabelReadyPort} {
		v, ok := s.Labels[label]
		if _, err := strconv.ParseBool(v); ok && err != nil {
			return invalidArgument("invalid value %q of label %s: must be true or false", v, label)
		}
	}
	return nil
}

func validateName(s *swarm.ServiceSpec) error {
	switch {
	case s.Name == "":
		return invalidArgument("meta: name must be provided")
	case !isValidServiceName(s):
		return invalidArgument("name must be valid as a DNS name component")
	case len(s.Name) > maxNameLength:
		return invalidArgument("name must be 63 characters or fewer")
	}

	return nil
}

func validateRuntime(s *swarm.ServiceSpec) error {
	t := &s.TaskTemplate
	switch t.Runtime {
	case "", swarm.RuntimeContainer:
		if t.ContainerSpec == nil {
			return invalidArgument("mismatched Runtime and *Spec fields")
		}
	case swarm.RuntimePlugin:
		if t.PluginSpec == nil {
			return invalidArgument("mismatched Runtime and *Spec fields")
		}
		if s.Mode.Replicated != nil {
			return invalidArgument("plugins must not use replicated mode")
		}
	default:
		return invalidArgument("unsupported runtime")
	}

	return nil
}

func validateResources(s *swarm.ServiceSpec) error {
	r := s.TaskTemplate.Resources
	if r == nil {
		return nil
	}

	var limit swarm.Limit
	if r.Limits != nil {
		limit = *r.Limits
		if err := validateCPUAndMemory(limit.NanoCPUs, limit.MemoryBytes); err != nil {
			return err
		}
		if limit.Pids < 0 {
			return invalidArgument("invalid pids limit %d: must not be negative", limit.Pids)
		}
	}

	if r.SwapBytes != nil && limit.MemoryBytes == 0 && *r.SwapBytes != 0 {
		return invalidArgument("memory swap provided, but no memory-limit was set")
	}
	if w := r.MemorySwappiness; w != nil && (*w < -1 || *w > 100) {
		return invalidArgument("Invalid value: %d, valid memory swappiness range is 0-100", *w)
	}

	if r.Reservations == nil {
		return nil
	}
	if err := validateCPUAndMemory(r.Reservations.NanoCPUs, r.Reservations.MemoryBytes); err != nil {
		return err
	}

	for _, g := range r.Reservations.GenericResources {
		switch d, n := g.DiscreteResourceSpec, g.NamedResourceSpec; {
		case n != nil:
			return invalidArgument("invalid argument for resource %s", n.Kind)
		case d == nil:
			return invalidArgument("invalid argument for resource: it has no kind")
		case d.Value < 0 || d.Kind == "":
			return invalidArgument("invalid argument for resource %s", d.Kind)
		}
	}

	if limit.MemoryBytes > 0 && r.Reservations.MemoryBytes > limit.MemoryBytes {
		return invalidArgument("Minimum memory limit can not be less than memory reservation limit, see usage")
	}
	if limit.NanoCPUs > 0 && r.Reservations.NanoCPUs > limit.NanoCPUs {
		return invalidArgument("invalid cpu reservation %g: it is more than the limit %g",
			float64(r.Reservations.NanoCPUs)/1e9, float64(limit.NanoCPUs)/1e9)
	}

	return nil
}

func validateCPUAndMemory(nanoCPUs, memory int64) error {
	if nanoCPUs != 0 && nanoCPUs < minNanoCPUs {
		return invalidArgument("invalid cpu value %g: Must be at least %g", float64(nanoCPUs)/1e9, minNanoCPUs/1e9)
	}
	if memory != 0 && memory < minMemory {
		return invalidArgument("invalid memory value %d: Must be at least 4MiB", memory)
	}
	return nil
}

func validateRestartPolicy(s *swarm.ServiceSpec) error {
	p := s.TaskTemplate.RestartPolicy
	if p == nil {
		return nil
	}

	switch p.Condition {
	case "", swarm.RestartPolicyConditionNone, swarm.RestartPolicyConditionOnFailure, swarm.RestartPolicyConditionAny:
	default:
		return invalidArgument("invalid RestartCondition: %q: must be none, on-failure or any", string(p.Condition))
	}

	if p.Delay != nil && *p.Delay < 0 {
		return invalidArgument("TaskSpec: restart-delay cannot be negative")
	}
	if p.Window != nil && *p.Window < 0 {
		return invalidArgument("TaskSpec: restart-window cannot be negative")
	}

	return nil
}

func validatePlacement(s *swarm.ServiceSpec) error {
	p := s.TaskTemplate.Placement
	if p == nil {
		return nil
	}

	for _, e := range p.Constraints {
		if _, err := ParseConstraint(e); err != nil {
			return invalidArgument("%s", err)
		}
	}

	if p.MaxReplicas > math.MaxInt64 {
		return invalidArgument("max replicas per node must be non-negative")
	}

	return nil
}

func validateContainer(s *swarm.ServiceSpec) error {
	c := s.TaskTemplate.ContainerSpec
	if c == nil {
		return nil
	}
	if c.Image == "" {
		return invalidArgument("ContainerSpec: image reference must be provided")
	}
	if _, err := reference.ParseNormalizedNamed(c.Image); err != nil {
		return invalidArgument("ContainerSpec: %q is not a valid repository/tag", c.Image)
	}
	if !c.Isolation.IsDefault() {
		return invalidArgument("invalid isolation (%s): linux only supports 'default'", c.Isolation)
	}
	if d := c.StopGracePeriod; d != nil && *d < 0 {
		return invalidArgument("ContainerSpec: stop-grace-period cannot be negative")
	}
	if err := validatePrivileges(c.Privileges); err != nil {
		return err
	}

	targets := map[string]bool{}
	for _, m := range c.Mounts {
		if err := validateMount(m); err != nil {
			return err
		}
		if targets[m.Target] {
			return invalidArgument("ContainerSpec: duplicate mount point: %s", m.Target)
		}

		targets[m.Target] = true
	}

	h := c.Healthcheck
	if h == nil {
		return nil
	}

	for _, f := range []struct {
		name  string
		value time.Duration
	}{
		{"Interval", h.Interval},
		{"Timeout", h.Timeout},
		{"StartPeriod", h.StartPeriod},
		{"StartInterval", h.StartInterval},
	} {
		if f.value != 0 && f.value < time.Millisecond {
			return invalidArgument("ContainerSpec: %s in HealthConfig cannot be less than 1ms", f.name)
		}
	}

	if h.Retries < 0 {
		return invalidArgument("ContainerSpec: Retries in HealthConfig cannot be negative")
	}

	return nil
}

// validatePrivileges rejects options that every node would reject or silently treat as the default.
func validatePrivileges(p *swarm.Privileges) error {
	if p == nil {
		return nil
	}

	if o := p.Seccomp; o != nil {
		switch o.Mode {
		case "", swarm.SeccompModeDefault, swarm.SeccompModeUnconfined:
			if len(o.Profile) > 0 {
				return invalidArgument("ContainerSpec: a seccomp profile needs the seccomp mode %q, not %q",
					swarm.SeccompModeCustom, o.Mode)
			}
		case swarm.SeccompModeCustom:
			var profile map[string]any
			if err := json.Unmarshal(o.Profile, &profile); err != nil {
				return invalidArgument("ContainerSpec: Decoding seccomp profile failed: %s", err)
			}
		default:
			return invalidArgument("ContainerSpec: invalid seccomp mode %q: must be default, unconfined or custom",
				o.Mode)
		}
	}

	if o := p.AppArmor; o != nil {
		switch o.Mode {
		case "", swarm.AppArmorModeDefault, swarm.AppArmorModeDisabled:
		default:
			return invalidArgument("ContainerSpec: invalid AppArmor mode %q: must be default or disabled", o.Mode)
		}
	}

	return nil
}

func validateMount(m mount.Mount) error {
	switch m.Type {
	case mount.TypeBind, mount.TypeVolume, mount.TypeTmpfs, mount.TypeNamedPipe, mount.TypeCluster, mount.TypeImage:
	default:
		return invalidArgument("invalid MountType: %q", string(m.Type))
	}

	if b := m.BindOptions; b != nil && b.Propagation != "" && !slices.Contains(mount.Propagations, b.Propagation) {
		return invalidArgument("invalid MountPropagation: %q", string(b.Propagation))
	}

	switch {
	case m.Target == "":
		return invalidArgument("invalid mount config for type %q: field Target must not be empty", string(m.Type))
	case m.Type != mount.TypeNamedPipe && !path.IsAbs(m.Target):
		return invalidArgument("invalid mount target, must be an absolute path: %s", m.Target)
	case m.Type != mount.TypeNamedPipe && path.Clean(m.Target) == "/":
		return invalidArgument("invalid mount config for type %q: invalid specification: destination can't be '/'",
			string(m.Type))
	case m.Type == mount.TypeBind && m.Source == "":
		return invalidArgument("invalid mount config for type %q: field Source must not be empty", string(m.Type))
	case m.Type == mount.TypeBind && !path.IsAbs(m.Source):
		return invalidArgument("invalid mount source, must be an absolute path: %s", m.Source)
	case m.Type == mount.TypeTmpfs && m.Source != "":
		return invalidArgument("invalid tmpfs source, source must be empty")
	}

	return nil
}

func validateMode(s *swarm.ServiceSpec) error {
	modes := 0
	m := s.Mode
	for _, set := range []bool{m.Global != nil, m.Replicated != nil, m.ReplicatedJob != nil, m.GlobalJob != nil} {
		if set {
			modes++
		}
	}

	if modes > 1 {
		return invalidArgument("must specify only one service mode")
	}

	negative := func(n *uint64) bool { return n != nil && *n > math.MaxInt64 } // the client cast it to uint64
	switch {
	case s.Mode.Replicated != nil && negative(s.Mode.Replicated.Replicas):
		return invalidArgument("Number of replicas must be non-negative")
	case s.Mode.ReplicatedJob != nil && negative(s.Mode.ReplicatedJob.MaxConcurrent):
		return invalidArgument("Maximum concurrent jobs must not be negative")
	case s.Mode.ReplicatedJob != nil && negative(s.Mode.ReplicatedJob.TotalCompletions):
		return invalidArgument("Total completed jobs must not be negative")
	case IsJob(s) && s.UpdateConfig != nil:
		return invalidArgument("Jobs may not have an update config")
	}

	return nil
}

func validateUpdates(s *swarm.ServiceSpec) error {
	for _, u := range []*swarm.UpdateConfig{s.UpdateConfig, s.RollbackConfig} {
		if u == nil {
			continue
		}

		switch u.FailureAction {
		case "", swarm.UpdateFailureActionPause, swarm.UpdateFailureActionContinue, swarm.UpdateFailureActionRollback:
		default:
			return invalidArgument("unrecognized update failure action %s", u.FailureAction)
		}

		switch u.Order {
		case "", swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst:
		default:
			return invalidArgument("unrecognized update order %s", u.Order)
		}

		switch {
		case u.Delay < 0:
			return invalidArgument("TaskSpec: update-delay cannot be negative")
		case u.Monitor < 0:
			return invalidArgument("TaskSpec: update-monitor cannot be negative")
		case !(u.MaxFailureRatio >= 0 && u.MaxFailureRatio <= 1): // also catches NaN
			return invalidArgument("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1")
		}
	}

	return nil
}

func validateEndpoint(s *swarm.ServiceSpec) error {
	e := s.EndpointSpec
	if e == nil {
		return nil
	}

	switch e.Mode {
	case "", swarm.ResolutionModeVIP, swarm.ResolutionModeDNSRR:
	default:
		return invalidArgument("invalid resolution mode: %q", string(e.Mode))
	}

	type port struct {
		protocol  network.IPProtocol
		published uint32
	}
	seen := map[port]bool{}
	for _, p := range e.Ports {
		switch p.Protocol {
		case "", network.TCP, network.UDP, network.SCTP:
		default:
			return invalidArgument("invalid protocol: %q (must be tcp, udp or sctp)", string(p.Protocol))
		}

		switch p.PublishMode {
		case "", swarm.PortConfigPublishModeIngress, swarm.PortConfigPublishModeHost:
		default:
			return invalidArgument("invalid publish mode: %q (must be ingress or host)", string(p.PublishMode))
		}

		if p.TargetPort == 0 || p.TargetPort > maxPort {
			return invalidArgument("invalid target port %d: must be between 1 and %d", p.TargetPort, maxPort)
		}
		if p.PublishedPort > maxPort {
			return invalidArgument("invalid published port %d: must be between 1 and %d", p.PublishedPort, maxPort)
		}
		if e.Mode == swarm.ResolutionModeDNSRR && p.PublishMode != swarm.PortConfigPublishModeHost {
			return invalidArgument("EndpointSpec: port published with ingress mode can't be used with dnsrr mode")
		}
		if p.PublishedPort == 0 {
			continue
		}

		k := port{p.Protocol, p.PublishedPort}
		if k.protocol == "" {
			k.protocol = network.TCP
		}

		if seen[k] {
			return invalidArgument("EndpointSpec: duplicate published ports provided")
		}

		seen[k] = true
	}

	return nil
}
