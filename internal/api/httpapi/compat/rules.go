package compat

import (
	"slices"
)

const inspectContainer = "GET /containers/{name*}/json"

// Both tables are based on docs/version-history.md in github.com/moby/moby/api and on the observed responses of
// Docker 29 at each API version.

var responseRules = []rule{
	dropBefore(46, "GET /info", "Containerd"),
	dropBefore(44, "GET /info", "Runtimes.*.status"),
	defaultBefore(47, "GET /info", "RegistryConfig.AllowNondistributableArtifactsCIDRs", nil),
	defaultBefore(47, "GET /info", "RegistryConfig.AllowNondistributableArtifactsHostnames", nil),
	dropBefore(49, "GET /info", "FirewallBackend"),
	copyBefore(49, "GET /info", "ContainerdCommit.Expected", "ID"),
	copyBefore(49, "GET /info", "RuncCommit.Expected", "ID"),
	copyBefore(49, "GET /info", "InitCommit.Expected", "ID"),
	dropBefore(50, "GET /info", "DiscoveredDevices"),
	setBefore(50, "GET /info", "BridgeNfIptables", false),
	setBefore(50, "GET /info", "BridgeNfIp6tables", false),
	dropBefore(53, "GET /info", "NRI"),

	dropBefore(46, "GET /containers/json", "*.HostConfig.Annotations"),
	dropBefore(48, "GET /containers/json", "*.ImageManifestDescriptor"),
	dropBefore(52, "GET /containers/json", "*.Health"),

	dropBefore(48, inspectContainer, "ImageManifestDescriptor"),
	// Up to 1.51, the default bridge's settings were repeated directly in NetworkSettings.
	copyBefore(52, inspectContainer, "NetworkSettings.EndpointID", "Networks.bridge.EndpointID"),
	copyBefore(52, inspectContainer, "NetworkSettings.Gateway", "Networks.bridge.Gateway"),
	copyBefore(52, inspectContainer, "NetworkSettings.GlobalIPv6Address", "Networks.bridge.GlobalIPv6Address"),
	copyBefore(52, inspectContainer, "NetworkSettings.GlobalIPv6PrefixLen", "Networks.bridge.GlobalIPv6PrefixLen"),
	copyBefore(52, inspectContainer, "NetworkSettings.IPAddress", "Networks.bridge.IPAddress"),
	copyBefore(52, inspectContainer, "NetworkSettings.IPPrefixLen", "Networks.bridge.IPPrefixLen"),
	copyBefore(52, inspectContainer, "NetworkSettings.IPv6Gateway", "Networks.bridge.IPv6Gateway"),
	copyBefore(52, inspectContainer, "NetworkSettings.MacAddress", "Networks.bridge.MacAddress"),
	defaultBefore(52, inspectContainer, "GraphDriver", map[string]any{"Data": nil, "Name": "overlayfs"}),
	dropBefore(52, inspectContainer, "Storage"),

	copyBefore(44, "GET /images/json", "*.VirtualSize", "Size"),
	dropBefore(48, "GET /images/json", "*.Descriptor"),
	setBefore(51, "GET /images/json", "*.Containers", -1),

	copyBefore(44, "GET /images/{name*}/json", "VirtualSize", "Size"),
	defaultBefore(44, "GET /images/{name*}/json", "Created", "0001-01-01T00:00:00Z"),
	defaultBefore(45, "GET /images/{name*}/json", "Container", ""),
	defaultBefore(45, "GET /images/{name*}/json", "ContainerConfig", map[string]any{}),
	dropBefore(48, "GET /images/{name*}/json", "Descriptor"),
	defaultBefore(52, "GET /images/{name*}/json", "Parent", ""),
	defaultBefore(52, "GET /images/{name*}/json", "Comment", ""),
	defaultBefore(52, "GET /images/{name*}/json", "DockerVersion", ""),
	defaultBefore(52, "GET /images/{name*}/json", "Author", ""),
	dropBefore(53, "GET /images/{name*}/json", "Identity"),

	copyBefore(44, "GET /system/df", "Images.*.VirtualSize", "Size"),

	dropBefore(52, "GET /networks/{id}", "Status"),

	// Clients up to Docker 24 crash without these three.
	copyBefore(52, "GET /events", "status", "Action"),
	copyBefore(52, "GET /events", "id", "Actor.ID"),
	copyBefore(52, "GET /events", "from", "Actor.Attributes.image"),
}

var requestRules = slices.Concat(
	[]rule{
		dropBefore(39, "POST /swarm/init", "DefaultAddrPool"),
		dropBefore(39, "POST /swarm/init", "SubnetSize"),
		dropBefore(40, "POST /swarm/init", "DataPathPort"),
		dropBefore(25, "POST /containers/create", "HostConfig.AutoRemove"),
		dropBefore(43, "POST /containers/create", "HostConfig.Annotations"),
		dropBefore(44, "POST /containers/create", "Healthcheck.StartInterval"),
	},
	serviceSpecRules("POST /services/create"),
	serviceSpecRules("POST /services/{id}/update"),
)

// serviceSpecRules returns rules that drop each service spec field in versions before the one that added it, and
// that move the networks from their old place.
func serviceSpecRules(route string) []rule {
	rules := []rule{moveBefore(44, route, "Networks", "TaskTemplate.Networks")}
	for minor, paths := range map[int][]string{
		40: {"TaskTemplate.ContainerSpec.Sysctls", "TaskTemplate.Placement.MaxReplicas"},
		41: {
			"TaskTemplate.ContainerSpec.CapabilityAdd", "TaskTemplate.ContainerSpec.CapabilityDrop",
			"TaskTemplate.ContainerSpec.Ulimits", "TaskTemplate.Resources.Limits.Pids",
			"Mode.ReplicatedJob", "Mode.GlobalJob",
		},
		44: {
			"TaskTemplate.ContainerSpec.Healthcheck.StartInterval", "TaskTemplate.ContainerSpec.Privileges.Seccomp",
			"TaskTemplate.ContainerSpec.Privileges.AppArmor", "TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges",
		},
		46: {"TaskTemplate.ContainerSpec.OomScoreAdj"},
		52: {"TaskTemplate.Resources.SwapBytes", "TaskTemplate.Resources.MemorySwappiness"},
	} {
		for _, p := range paths {
			rules = append(rules, dropBefore(minor, route, p))
		}
	}

	return rules
}

// dropBefore returns a rule that removes a field in versions before 1.minor.
func dropBefore(minor int, route, path string) rule { return newRule(minor, route, opDrop, path) }

// defaultBefore returns a rule that fills in a missing field in versions before 1.minor.
func defaultBefore(minor int, route, path string, value any) rule {
	r := newRule(minor, route, opDefault, path)
	r.value = value
	return r
}

// setBefore returns a rule that overwrites a field in versions before 1.minor.
func setBefore(minor int, route, path string, value any) rule {
	r := newRule(minor, route, opSet, path)
	r.value = value
	return r
}

// copyBefore returns a rule that fills in a missing field from another one in versions before 1.minor.
func copyBefore(minor int, route, path, from string) rule {
	r := newRule(minor, route, opCopy, path)
	r.other = from
	return r
}

// moveBefore returns a rule that moves a list to its current place in versions before 1.minor.
func moveBefore(minor int, route, path, to string) rule {
	r := newRule(minor, route, opMove, path)
	r.other = to
	return r
}

func newRule(minor int, route string, op operation, path string) rule {
	return rule{
		below: Version{1, minor},
		route: route,
		op:    op,
		path:  path,
	}
}
