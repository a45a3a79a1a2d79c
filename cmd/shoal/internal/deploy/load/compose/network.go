package compose

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

const bridgeOptionPrefix = "com.docker.network.bridge."

// convertNetworkMode puts a service on the host's network, on its default bridge, on none, or into another service's.
func (a *adapter) convertNetworkMode(name string) {
	values := a.takeKey(name, "network_mode")
	if len(values) == 0 {
		return
	}

	mode := a.text(values[len(values)-1])
	isBridge := mode == cluster.BridgeNetwork || mode == "default"
	switch {
	case !a.IsComposeMode && (mode == "none" || isBridge || namesContainer(mode)):
		a.warnIgnored("the tasks keep their own network and outbound access: "+switchMode,
			"services", name, "network_mode")
		return
	case mode == "none":
		a.isolate(name)
		return
	case namesContainer(mode):
		a.refuseOwnNetworks(name, mode)
		a.setContainerLabel(name, cluster.LabelNetworkOf, a.tie(name, "network_mode", mode))
		a.extrasOf(name).joinsNetwork = true
		return
	}

	if (mode != "host" && !isBridge) || a.hasKey(name, "networks") {
		a.warnIgnored("write host, bridge, none or service:NAME, or use only `networks`",
			"services", name, "network_mode")
		return
	}

	if isBridge {
		networks := []any{a.declareNodeNetwork(cluster.BridgeNetwork)}
		if a.isLinked(name) { // the bridge has no DNS names, and does not reach other nodes
			networks = append(networks, "default")
		}
		a.setNetworks(name, networks...)
		return
	}

	if len(a.takeKey(name, "ports")) > 0 {
		msg := fmt.Sprintf("services.%s.ports is ignored: on the host's network, tasks use the host's ports", name)
		a.warn(msg, name, "ports")
	}

	a.setNetworks(name, a.declareNodeNetwork(cluster.HostNetwork))
}

// declareNodeNetwork adds a network that every node has to the files, and returns its key.
func (a *adapter) declareNodeNetwork(network string) string {
	key := "shoal-" + network
	setEntry(a.files[0], "networks", key, map[string]any{"name": network, "external": true})
	return key
}

func (a *adapter) setNetworks(name string, keys ...any) {
	for s := range a.definitions(name) {
		s["networks"] = keys
	}
}

// isLinked reports whether a service has links, or is the target of one.
func (a *adapter) isLinked(name string) bool {
	isTarget := func(link any) bool { return strings.HasPrefix(a.text(link)+":", name+":") }
	return a.hasKey(name, "links") || slices.ContainsFunc(a.serviceNames(), func(other string) bool {
		return slices.ContainsFunc(asList(a.lastValue(other, "links")), isTarget)
	})
}

func (a *adapter) refuseOwnNetworks(name, mode string) {
	for _, key := range []string{"networks", "ports"} {
		if a.hasKey(name, key) {
			a.refuse(fmt.Sprintf("services.%s.%s contradicts network_mode: %s; remove one of them", name, key, mode),
				name, key)
			a.takeKey(name, key)
		}
	}
}

// convertFixedAddresses turns ipv4_address into an option of the service's network.
func (a *adapter) convertFixedAddresses(name string) {
	for s := range a.definitions(name) {
		for key := range mappingAt(s, "networks") {
			network := mappingAt(s, "networks", key)
			if v := network["ipv4_address"]; v != nil && a.IsComposeMode {
				a.checkFixedAddress(name, key, a.text(v))
				setEntry(network, "driver_opts", cluster.OptionAddress, a.text(v))
				delete(network, "ipv4_address")
			}
		}
	}
}

// checkFixedAddress refuses an address that is another service's, or outside the subnets of a network of the stack.
func (a *adapter) checkFixedAddress(name, network, text string) {
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return // the check of the service reports it
	}

	problem := "is in no subnet of network " + network + ": add one under its ipam.config"
	for _, f := range a.files {
		contains := func(config map[string]any) bool {
			subnet, _ := netip.ParsePrefix(fmt.Sprint(config["subnet"]))
			return subnet.Contains(addr)
		}
		if n := mappingAt(f, "networks", network); n["external"] == true ||
			slices.ContainsFunc(mappings(mappingAt(n, "ipam")["config"]), contains) {
			problem = ""
		}
	}
	for _, other := range a.serviceNames() {
		if other != name && a.lastValue(other, "networks", network, "driver_opts", cluster.OptionAddress) == text {
			problem = "is that of service " + other + " too: choose another"
		}
	}

	if problem != "" {
		a.refuse(fmt.Sprintf("services.%s: the address %s %s", name, text, problem), name, "networks", network)
	}
}

// isolate gives a service with `network_mode: none` an internal network of its own.
func (a *adapter) isolate(name string) {
	a.refuseOwnNetworks(name, "none")
	a.setNetworks(name, name+"-none")
	setEntry(a.files[0], "networks", name+"-none", map[string]any{"internal": true})
}

// takeIPv6 moves the enable_ipv6 keys of a file's networks into a.ipv6.
func (a *adapter) takeIPv6(f map[string]any) {
	for name := range mappingAt(f, "networks") {
		network := mappingAt(f, "networks", name)
		if v, ok := network["enable_ipv6"]; ok {
			a.ipv6[name] = a.parseBool(v, "networks", name, "enable_ipv6")
			delete(network, "enable_ipv6")
		}
		if castValue(network["enable_ipv4"], asBool) == true { // as on every overlay
			delete(network, "enable_ipv4")
		}
	}
}

// convertBridges makes overlays of a file's bridge networks: those are what connects services across nodes.
func (a *adapter) convertBridges(f map[string]any) {
	for name := range mappingAt(f, "networks") {
		network := mappingAt(f, "networks", name)
		if network["external"] == true {
			continue
		}

		// A network without a driver is a bridge in Compose, so its options count too.
		isBridge := a.text(network["driver"]) == "bridge"
		if isBridge {
			network["driver"] = "overlay"
		}

		for option, value := range mappingAt(network, "driver_opts") {
			a.networkOptions[[2]string{name, option}] = a.text(value)
			if !isBridge || !strings.HasPrefix(option, bridgeOptionPrefix) {
				continue
			}

			a.warnIgnored("the network is an overlay", "networks", name, "driver_opts", option)
			delete(mappingAt(network, "driver_opts"), option)
		}
	}
}
