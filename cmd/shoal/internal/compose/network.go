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

	"shoal.dev/shoal/internal/cluster"
)

// hostNetworkKey is the key under which the host's network is declared for network_mode.
const hostNetworkKey = "shoal-host"

// convertNetworkMode attaches a service with `network_mode: host` to the host's network.
func (a *adapter) convertNetworkMode(name string) {
	values := a.takeKey(name, "network_mode")
	if len(values) == 0 {
		return
	}

	if a.interpolate(values[len(values)-1]) != "host" || a.hasKey(name, "networks") {
		msg := fmt.Sprintf("services.%s.network_mode is ignored: only `host` without `networks` is supported", name)
		a.warn(msg, name, "network_mode")
		return
	}

	if len(a.takeKey(name, "ports")) > 0 {
		msg := fmt.Sprintf("services.%s.ports is ignored: on the host's network, tasks use the host's ports", name)
		a.warn(msg, name, "ports")
	}

	for s := range a.definitions(name) {
		s["networks"] = []any{hostNetworkKey}
	}

	setEntry(a.files[0], "networks", hostNetworkKey, map[string]any{"name": "host", "external": true})
}

// takeIPv6 moves the enable_ipv6 keys of a file's networks into a.ipv6.
func (a *adapter) takeIPv6(f map[string]any) {
	for name := range mappingAt(f, "networks") {
		network := mappingAt(f, "networks", name)
		if v, ok := network["enable_ipv6"]; ok {
			a.ipv6[name] = a.parseBool(v, "networks", name, "enable_ipv6")
			delete(network, "enable_ipv6")
		}
	}
}

// portKey identifies a port across files.
func portKey(p types.ServicePortConfig) string {
	if p.Published != 0 {
		p.Target = 0
	}
	return fmt.Sprintf("%d:%d/%s", p.Published, p.Target, cmp.Or(p.Protocol, "tcp"))
}

// convertPorts moves the addresses of a service's ports into a label.
func (a *adapter) convertPorts(name string) {
	addresses := map[string][]string{} // by portKey; "" stands for all addresses
	labeled := false
	for s := range a.definitions(name) {
		labeled = labeled || hasEntry(mappingAt(s, "deploy")["labels"], cluster.LabelPublishAddress)
		maps.Copy(addresses, a.takeAddresses(name, s))
	}

	all := slices.Concat(slices.Collect(maps.Values(addresses))...)
	slices.Sort(all)
	all = slices.Compact(all)
	if len(all) == 0 || slices.Equal(all, []string{""}) {
		return
	}

	list := strings.Join(all, ",")
	warn := func(effect string) {
		a.warn(fmt.Sprintf("services.%s.ports: a service's ports share their addresses, so all are published on %s",
			name, effect), name, "ports")
	}
	switch {
	case labeled:
		warn("those of the label " + cluster.LabelPublishAddress)
	case all[0] == "":
		warn("every address, not only " + list[1:] + ": give each port an address, or split the service")
	default:
		a.setLabel(name, cluster.LabelPublishAddress, list)
		for _, own := range addresses {
			if len(own) < len(all) {
				warn(list)
				break
			}
		}
	}
}

// takeAddresses removes the addresses from the ports of one definition and returns them by [portKey].
func (a *adapter) takeAddresses(name string, s map[string]any) map[string][]string {
	entries, ok := s["ports"].([]any)
	if !ok {
		return nil
	}

	addresses := map[string][]string{}
	kept := []any{}
	for i, entry := range entries {
		host, port := a.splitAddress(entry)
		addr, err := netip.ParseAddr(cmp.Or(strings.Trim(host, "[]"), "::"))
		if err != nil {
			msg := fmt.Sprintf("services.%s.ports: invalid IP address: %s", name, host)
			a.refuse(msg, name, "ports", strconv.Itoa(i))
		}

		host = ""
		if err == nil && !addr.IsUnspecified() {
			host = addr.String()
		}

		// One port on two addresses leaves two equal entries.
		if !slices.ContainsFunc(kept, func(e any) bool { return reflect.DeepEqual(e, port) }) {
			kept = append(kept, port)
		}

		if text, ok := port.(string); ok {
			port = a.interpolate(text)
		}

		var parsed []types.ServicePortConfig
		_ = loader.Transform([]any{port}, &parsed) // the loader reports the error
		for _, p := range parsed {
			addresses[portKey(p)] = append(addresses[portKey(p)], host)
		}
	}

	s["ports"] = kept
	return addresses
}

// addressedPort matches ADDRESS:[PUBLISHED]:TARGET.
var addressedPort = regexp.MustCompile(`^(.*):([^:]*:[^:]*)$`)

// splitAddress splits an entry of ports into its address, if any, and an entry that the loader accepts.
func (a *adapter) splitAddress(entry any) (host string, port any) {
	switch entry := entry.(type) {
	case string:
		text := a.interpolate(entry)
		if m := addressedPort.FindStringSubmatch(text); m != nil && !strings.Contains(text, "$") {
			return m[1], strings.TrimPrefix(m[2], ":")
		}
	case map[string]any:
		if v := entry["host_ip"]; v != nil {
			host = a.interpolate(v)
		}

		dropKeys(entry, "host_ip", "name", "app_protocol")
		a.convertToInt(entry, "published")
		a.convertToInt(entry, "target")
	}

	return host, entry
}
