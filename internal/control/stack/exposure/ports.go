package exposure

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/reach"
)

// ports is a published port, or a range of them with equal options.
type ports struct {
	spec *swarm.ServiceSpec
	// published has the numbers 0 if the swarm chooses the port.
	published reach.PortRange
	target    uint32 // of the first port
	options   cluster.Publishing
}

func listPorts(spec *swarm.ServiceSpec) (all []ports) {
	publishing, _ := cluster.PortPublishingOf(spec.Labels) // validated with the spec
	for _, p := range cluster.PortsOf(spec) {
		options, _ := publishing.For(p)
		next := ports{spec, reach.PortRange{First: p.PublishedPort, Last: p.PublishedPort, Protocol: protocolOf(p)},
			p.TargetPort, *cmp.Or(options, &cluster.Publishing{})}

		if i := len(all) - 1; i >= 0 && all[i].isContinuedBy(next) {
			all[i].published.Last++
		} else {
			all = append(all, next)
		}
	}
	return all
}

func (p ports) isContinuedBy(next ports) bool {
	return p.published.First != 0 && next.published.First == p.published.Last+1 && next.target == p.targets().Last+1 &&
		next.published.Protocol == p.published.Protocol && p.options.Equal(&next.options)
}

// targets returns the container's ports.
func (p ports) targets() reach.PortRange { return listTargets(p.published, p.target) }

func listTargets(published reach.PortRange, first uint32) reach.PortRange {
	last := first + published.Last - published.First
	return reach.PortRange{First: first, Last: last, Protocol: cmp.Or(published.Protocol, "tcp")}
}

// mayOverlap reports whether two ranges of a container's ports, of which 0 may be any, have one in common.
func mayOverlap(a, b reach.PortRange) bool {
	return a.Overlaps(b) || (a.Protocol == b.Protocol && (a.First == 0 || b.First == 0))
}

func (p ports) address() string { return formatPorts(p.published, p.spec.Name, p.target) }

// formatPorts returns the address of ports. One whose number the swarm chooses is known by its service and target.
func formatPorts(published reach.PortRange, service string, target uint32) string {
	if published.First == 0 {
		return fmt.Sprintf("%s:%d/%s", service, target, published.Protocol)
	}
	return published.String()
}

// isAt reports whether the ports have an address of a lock.
func (p ports) isAt(lock cluster.Lock) bool {
	if lock.Ports.First == 0 {
		return p.published == lock.Ports && p.spec.Name == lock.Owner && p.target == lock.Target
	}
	return p.published.Overlaps(lock.Ports)
}

func (p ports) isOnlyOnLoopback() bool {
	return p.options.IsRestricted() && !slices.ContainsFunc(p.options.At, isRemote)
}

// findCheck returns the ports' check of a class, as its label has it, or "".
func (p ports) findCheck(class cluster.LockClass) string {
	if class == cluster.LockNetwork {
		if slices.ContainsFunc(p.options.From.Subnets(), reach.IsEveryAddress) {
			return ""
		}
		return p.options.From.String()
	}

	var addresses []string
	for _, at := range p.options.At {
		if reach.IsEveryAddress(at) {
			return ""
		}
		addresses = append(addresses, reach.FormatSubnet(at))
	}
	return strings.Join(addresses, ",")
}

// portLabels has the label for each class of lock that a port can have.
var portLabels = map[cluster.LockClass]string{
	cluster.LockAddress: cluster.LabelPublishAddress,
	cluster.LockNetwork: cluster.LabelPublishFrom,
}

func (p ports) listLocks() (locks []cluster.Lock) {
	for _, class := range []cluster.LockClass{cluster.LockAddress, cluster.LockNetwork} {
		if value := p.findCheck(class); value != "" {
			locks = append(locks, cluster.Lock{
				Class:    class,
				Ports:    p.published,
				Target:   p.target,
				Owner:    p.spec.Name,
				Services: []string{p.spec.Name},
				Value:    value,
			})
		}
	}
	return locks
}

// readOptions returns the options of a port that has only a lock's check.
func readOptions(lock cluster.Lock) *cluster.Publishing {
	options, _ := cluster.PublishingOf(map[string]string{portLabels[lock.Class]: lock.Value}) // it has been valid
	return cmp.Or(options, &cluster.Publishing{})
}

// satisfies reports whether the ports have a check of a lock's class. Loopback is as good as any.
func (p ports) satisfies(lock cluster.Lock) bool {
	switch {
	case p.isOnlyOnLoopback():
		return true
	case lock.Class == cluster.LockNetwork:
		return p.findCheck(lock.Class) != ""
	}
	return p.options.IsRestricted() && reach.CoverSubnets(readOptions(lock).At, p.options.At)
}

// setLabel gives the ports a label in a spec with its own map of labels, and reports whether a label can express that.
func (p ports) setLabel(spec *swarm.ServiceSpec, label, value string) bool {
	next := map[string]string{}
	maps.Copy(next, spec.Labels)
	switch all := listPorts(spec); {
	case len(all) == 1 && all[0].published == p.published:
		next[label] = value
	case p.published.First == 0:
		return false
	default:
		next[cluster.PortLabel(label, p.published)] = value
	}

	if _, err := cluster.PortPublishingOf(next); err != nil { // a label for a range may have the port already
		return false
	}
	spec.Labels = next
	return true
}

// KeptPort is a port that has got the check of its lock.
type KeptPort struct {
	Address string
	Lock    cluster.Lock
}

// KeepLockedPorts gives each port of a spec that names no address the bind address that its stack has locked it to.
// Docker's client drops these addresses. A spec that goes back also gets its allowlists. It replaces spec.Labels.
func KeepLockedPorts(
	snap *store.Snapshot,
	spec *swarm.ServiceSpec,
	goesBack bool,
	isUnlocked func(address string) bool,
) (kept []KeptPort) {
	if len(cluster.PortsOf(spec)) == 0 {
		return nil
	}

	var live []ports
	holder := cluster.LockHolderOf(spec)
	for _, s := range listServicesOf(snap, holder) {
		live = append(live, listPorts(&s.Spec)...)
	}

	// The lock of a published port follows from its labels. Stored locks count only for the other ports.
	var locks []cluster.Lock
	for _, p := range live {
		locks = append(locks, p.listLocks()...)
	}
	for _, lock := range findStoredLocks(snap, holder) {
		if !slices.ContainsFunc(live, func(p ports) bool { return p.isAt(lock) }) && lock.Ports.Protocol != "" {
			locks = append(locks, lock)
		}
	}

	for _, lock := range locks {
		for _, p := range listPorts(spec) {
			if !p.isAt(lock) || p.satisfies(lock) || isUnlocked(p.address()) || hasException(lock, p.newBypass(false)) {
				continue
			}

			namesNothing := !p.options.IsRestricted() && !HasLabelFor(spec, cluster.LabelPublishFrom, p.published)
			if (goesBack || (lock.Class == cluster.LockAddress && namesNothing)) && p.keep(spec, lock) {
				kept = append(kept, KeptPort{p.address(), lock})
			}
		}
	}
	return kept
}

// keep sets a lock's label in spec for the ports that the lock covers, and reports whether a label can express that.
func (p ports) keep(spec *swarm.ServiceSpec, lock cluster.Lock) bool {
	if !lock.Ports.Covers(p.published) {
		p.published.First = max(p.published.First, lock.Ports.First)
		p.published.Last = min(p.published.Last, lock.Ports.Last)
	}
	return p.setLabel(spec, portLabels[lock.Class], lock.Value)
}

func listServicesOf(snap *store.Snapshot, holder string) []*cluster.Service {
	if stack := cluster.StackOfLockHolder(holder); stack != "" {
		return snap.StackServices(stack)
	}
	if s, exists := snap.ServiceByName(holder[1:]); exists {
		return []*cluster.Service{s}
	}
	return nil
}

// BindToLoopback gives a spec the label that "127.0.0.1:" before one of its ports would in a Compose file. It reports
// whether a label can single the port out, and replaces spec.Labels.
func BindToLoopback(spec *swarm.ServiceSpec, port swarm.PortConfig) bool {
	p := ports{spec: spec, published: RangeOf(port), target: port.TargetPort}
	return p.setLabel(spec, cluster.LabelPublishAddress, "127.0.0.1")
}

// FormatPort returns the address of a service's port.
func FormatPort(service string, p swarm.PortConfig) string {
	return formatPorts(RangeOf(p), service, p.TargetPort)
}

// RangeOf returns the range that has only a port's published number.
func RangeOf(p swarm.PortConfig) reach.PortRange {
	return reach.PortRange{First: p.PublishedPort, Last: p.PublishedPort, Protocol: protocolOf(p)}
}

// HasLabelFor reports whether a spec has a label for all its ports, or its variant for a range with the given ones.
func HasLabelFor(spec *swarm.ServiceSpec, label string, published reach.PortRange) bool {
	for key := range spec.Labels {
		if suffix, isForPorts := strings.CutPrefix(key, label+"."); isForPorts {
			if named, ok := reach.ParsePortRange(suffix); ok && named.Covers(published) {
				return true
			}
		}
	}

	_, isForAll := spec.Labels[label]
	return isForAll
}

// IsOnlyOnLoopback reports whether a spec publishes a port only on loopback addresses.
func IsOnlyOnLoopback(spec *swarm.ServiceSpec, port swarm.PortConfig) bool {
	publishing, _ := cluster.PortPublishingOf(spec.Labels) // the service's write refuses invalid labels
	options, _ := publishing.For(port)
	return options != nil && ports{options: *options}.isOnlyOnLoopback()
}
