package compose

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/runnable"
	"shoal.dev/shoal/internal/lib/reach"
)

const everyIPv4Address = "0.0.0.0"

// portKey identifies a port across files.
type portKey struct {
	protocol  string
	published uint32
	target    uint32 // only if the swarm picks the published port
}

func portKeyOf(p types.ServicePortConfig) portKey {
	if p.Published != 0 {
		p.Target = 0
	}
	return portKey{cmp.Or(p.Protocol, "tcp"), p.Published, p.Target}
}

func portKeyOfSpec(p swarm.PortConfig) portKey {
	return portKeyOf(types.ServicePortConfig{
		Protocol:  string(p.Protocol),
		Published: p.PublishedPort,
		Target:    p.TargetPort,
	})
}

func comparePortKeys(a, b portKey) int {
	return cmp.Or(cmp.Compare(a.protocol, b.protocol), cmp.Compare(a.published, b.published),
		cmp.Compare(a.target, b.target))
}

// noteHTTPPorts turns `app_protocol: http` into the label by which a deploy requests those ports, unless the files set
// that label.
func (a *adapter) noteHTTPPorts(name string) {
	var ports []string
	for s := range a.definitions(name) {
		if !a.IsComposeMode || hasEntry(mappingAt(s, "deploy")["labels"], cluster.LabelReadyHTTP) {
			return
		}

		for _, port := range mappings(s["ports"]) {
			target := a.text(port["target"])
			_, err := strconv.ParseUint(target, 10, 16) // a range is no single site
			isHTTP := strings.EqualFold(a.text(port["app_protocol"]), "http")
			if err == nil && isHTTP && !slices.Contains(ports, target) {
				ports = append(ports, target)
			}
		}
	}

	if len(ports) > 0 {
		a.setLabel(name, cluster.LabelReadyHTTP, strings.Join(ports[:min(len(ports), cluster.MaxCheckedRoutes)], ","))
	}
}

// convertPorts moves the addresses of a service's ports into labels. The service's label has the addresses of all
// ports, so that it serves daemons that know no other. Ports with fewer addresses get their own.
func (a *adapter) convertPorts(name string) {
	addresses := map[portKey][]string{}
	labeled := false
	for s := range a.definitions(name) {
		labeled = labeled || hasEntry(mappingAt(s, "deploy")["labels"], cluster.LabelPublishAddress)
		maps.Copy(addresses, a.takeAddresses(name, s))
	}

	onIPv4 := map[portKey]bool{}
	for port, written := range addresses {
		onIPv4[port] = slices.Contains(written, everyIPv4Address) && !slices.Contains(written, "")
	}
	a.extrasOf(name).onIPv4 = onIPv4

	if labeled {
		a.extrasOf(name).bindAddresses = addresses // see [adapter.checkBindAddress]
		if len(groupByAddresses(addresses, "")) > 0 {
			a.warn(fmt.Sprintf("services.%s.ports: addresses are ignored, because the service has the label %s",
				name, cluster.LabelPublishAddress), name, "ports")
		}
		return
	}

	common := joinAddresses(slices.Concat(slices.Collect(maps.Values(addresses))...))
	if common != "" {
		a.setLabel(name, cluster.LabelPublishAddress, common)
	}

	for _, g := range groupByAddresses(addresses, common) {
		if g.First == 0 {
			a.refuseIneffective(fmt.Sprintf("services.%s.ports: a port without a published number would be "+
				"published on %s, not only on %s: give it a number",
				name, cmp.Or(common, "every address"), g.addresses), "services", name, "ports")
			continue
		}

		a.setLabel(name, cluster.PortLabel(cluster.LabelPublishAddress, g.PortRange), g.addresses)
	}
}

// joinAddresses returns the value of an address label. An empty result stands for all addresses.
func joinAddresses(addresses []string) string {
	if slices.Contains(addresses, "") || slices.Contains(addresses, everyIPv4Address) {
		return ""
	}
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(addresses))), ",")
}

// portGroup is a range of ports with the same addresses. It begins at 0 for a port without a published number.
type portGroup struct {
	reach.PortRange
	addresses string
}

// groupByAddresses returns the ports whose addresses differ from common, in as few ranges as possible.
func groupByAddresses(addresses map[portKey][]string, common string) (groups []portGroup) {
	for _, port := range slices.SortedFunc(maps.Keys(addresses), comparePortKeys) {
		own := joinAddresses(addresses[port])
		if own == common {
			continue
		}

		if n := len(groups); n > 0 {
			g := &groups[n-1]
			if g.First != 0 && g.Last+1 == port.published && g.Protocol == port.protocol && g.addresses == own {
				g.Last++
				continue
			}
		}

		ports := reach.PortRange{First: port.published, Last: port.published, Protocol: port.protocol}
		groups = append(groups, portGroup{ports, own})
	}

	return groups
}

// takeAddresses removes the addresses from the ports of one definition and returns them. "" stands for all.
func (a *adapter) takeAddresses(name string, s map[string]any) map[portKey][]string {
	entries, ok := s["ports"].([]any)
	if !ok {
		return nil
	}

	addresses := map[portKey][]string{}
	kept, inRanges := []any{}, 0
	for i, entry := range entries {
		entry = a.portText(entry)
		host, port := splitAddress(entry)
		addr, err := netip.ParseAddr(cmp.Or(strings.Trim(host, "[]"), "::"))
		if err != nil {
			msg := fmt.Sprintf("services.%s.ports: invalid IP address: %s", name, host)
			a.refuse(msg, name, "ports", strconv.Itoa(i))
		}

		host = ""
		if err == nil && addr != netip.IPv6Unspecified() {
			host = addr.String()
		}

		// One port on two addresses leaves two equal entries.
		if !slices.ContainsFunc(kept, func(e any) bool { return reflect.DeepEqual(e, port) }) {
			kept = append(kept, port)
			inRanges += parseRange(port).size
		}
		if inRanges > runnable.MaxMeshPorts { // before the work of listing them
			a.refuse(fmt.Sprintf("service %s: %d ports on the routing mesh are too many: the maximum is %d; "+
				"use the host's network", name, inRanges, runnable.MaxMeshPorts), name, "ports", strconv.Itoa(i))
			delete(s, "ports")
			return nil
		}

		_, parsed := parsePorts(entry)
		for _, p := range parsed {
			addresses[portKeyOf(p)] = append(addresses[portKeyOf(p)], host)
		}
	}

	s["ports"] = splitRanges(kept)
	return addresses
}

// addressedPort matches ADDRESS:[PUBLISHED]:TARGET.
var addressedPort = regexp.MustCompile(`^(.*):([^:]*:[^:]*)$`)

// portText returns an entry of ports with the values of its variables, even if others stay as written.
func (a *adapter) portText(entry any) any {
	if short, ok := entry.(string); ok && addressedPort.MatchString(a.text(short)) {
		return a.text(short)
	}

	long := mappingOf(entry)
	for _, key := range []string{"host_ip", "published", "target"} {
		if text, ok := long[key].(string); ok {
			long[key] = a.text(text)
		}
	}

	return entry
}

// splitAddress splits an entry of ports into its address, if any, and an entry that the loader accepts.
func splitAddress(entry any) (host string, port any) {
	switch entry := entry.(type) {
	case string:
		if m := addressedPort.FindStringSubmatch(entry); m != nil && !strings.Contains(entry, "$") {
			return m[1], strings.TrimPrefix(m[2], ":")
		}
	case map[string]any:
		if v := entry["host_ip"]; v != nil {
			host = fmt.Sprint(v)
		}

		long := maps.Clone(entry)
		dropKeys(long, "host_ip", "name", "app_protocol")
		for _, key := range []string{"published", "target"} {
			if long[key] != nil {
				long[key] = castValue(long[key], asInt)
			}
		}

		return host, long
	}

	return host, entry
}

// parsePorts returns the address and the ports of an entry of ports. A malformed entry has none.
func parsePorts(entry any) (host string, ports []types.ServicePortConfig) {
	host, port := splitAddress(entry)
	_ = loader.Transform(splitRanges([]any{port}), &ports) // the loader reports the error
	return host, ports
}
