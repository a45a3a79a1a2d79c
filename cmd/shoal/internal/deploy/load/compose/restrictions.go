package compose

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/lib/text"
)

// This file refuses what a user has written to restrict something, if it would have no effect.
// See docs/internals/design/compose-files.md.

// refuseIneffective records an error about the restriction at path, or a warning if the options allow it.
func (a *adapter) refuseIneffective(problem string, path ...string) {
	a.record(finding{text: problem, fatal: !a.AllowsIdleRestrictions}, a.sources, path...)
}

// checkRestrictions refuses the labels and bind addresses of a service that leave it more open than they say.
func (a *adapter) checkRestrictions(name string, spec *swarm.ServiceSpec) {
	onService, onContainers := []string{"services", name, "deploy", "labels"}, []string{"services", name, "labels"}
	refuseLabel := func(at []string, key, problem string) {
		a.refuseIneffective("service "+name+": "+problem, append(slices.Clip(at), key)...)
	}

	for _, r := range cluster.ListIdleRestrictions(spec) {
		at := onService
		if r.Place == cluster.OnContainer {
			at = onContainers
		}
		refuseLabel(at, r.Key, r.String())
	}

	publishing, err := cluster.PortPublishingOf(spec.Labels)
	if err != nil { // the spec's validation reports it
		return
	}

	ports := cluster.PortsOf(spec)
	for _, port := range ports {
		a.checkBindAddress(name, port, publishing)
	}
	a.warnAboutIPv6(name, ports, publishing)
	if _, unused := publishing.PortLabels(ports); len(ports) > 0 {
		for _, key := range unused {
			refuseLabel(onService, key,
				"label "+key+" names no published port: give the port of the nodes, or remove it")
		}
	}

	if !isRoutedWithoutCheck(spec) {
		return
	}
	if common, _ := publishing.For(swarm.PortConfig{}); len(ports) == 0 && common.Sources() != reach.Anyone {
		refuseLabel(onService, cluster.LabelPublishFrom, "label "+cluster.LabelPublishFrom+" would close nothing, "+
			"since no port is published: for a site of the edge, use the middleware ipallowlist")
	}
	if len(findAccessChecks(spec.TaskTemplate.ContainerSpec.Labels)) > 0 {
		a.refuseIneffective("service "+name+": the edge would serve it without the login or IP allowlist in "+
			"`labels`: move Traefik's labels to deploy.labels, and "+attachMiddleware, onContainers...)
		return
	}

	// A middleware that is defined elsewhere, such as sso@file, may be a login, or may only compress.
	for key, value := range spec.TaskTemplate.ContainerSpec.Labels {
		if routerMiddlewares.MatchString(key) && value != "" {
			a.warn(fmt.Sprintf("service %s: the edge would serve it without the middlewares %.80q in `labels`: "+
				"move Traefik's labels to deploy.labels", name, value), name, "labels", key)
		}
	}
}

var routerMiddlewares = regexp.MustCompile(`(?i)^traefik\.http\.routers\.[^.]+\.middlewares$`)

const attachMiddleware = "name the middleware in traefik.http.routers.NAME.middlewares, " +
	"on a router that replaces any shoal.http"

// warnAboutUnusedChecks warns if a service with open routes defines a login or an allowlist that nothing in the files
// uses. That is no error, since a router of another stack may use it.
func (s *Stack) warnAboutUnusedChecks(name string, spec *swarm.ServiceSpec) {
	if !isRoutedWithoutCheck(spec) {
		return
	}

	checks := findAccessChecks(spec.Labels)
	for _, check := range slices.Sorted(maps.Keys(checks)) {
		// A login service such as Authelia defines the middleware that asks it, and its own page must stay open.
		auth := checks[check].ForwardAuth
		asksItself := auth != nil && strings.Contains(auth.Address, name)
		if !asksItself && !s.usesMiddleware(check) {
			s.adapter.warn(fmt.Sprintf("service %s: the middleware %s does not protect it, since none of its routers "+
				"uses it: %s", name, check, attachMiddleware), name, "deploy", "labels")
		}
	}
}

// usesMiddleware reports whether a router or a chain of the stack names a middleware.
func (s *Stack) usesMiddleware(name string) bool {
	for _, svc := range s.config.Services {
		for key, list := range svc.Deploy.Labels {
			if !strings.HasSuffix(strings.ToLower(key), ".middlewares") {
				continue
			}

			for entry := range strings.SplitSeq(list, ",") {
				if used, _, _ := strings.Cut(strings.TrimSpace(entry), "@"); strings.EqualFold(used, name) {
					return true
				}
			}
		}
	}
	return false
}

// checkBindAddress refuses a port that a label would publish on another address than those that `ports` gives it.
func (a *adapter) checkBindAddress(name string, port swarm.PortConfig, publishing cluster.PortPublishing) {
	written := a.extrasOf(name).bindAddresses[portKeyOfSpec(port)]
	if joinAddresses(written) == "" {
		return
	}

	isOther := func(at netip.Prefix) bool { return !at.IsSingleIP() || !slices.Contains(written, at.Addr().String()) }
	options, label := publishing.For(port)
	if options.IsRestricted() && !slices.ContainsFunc(options.At, isOther) {
		return
	}

	a.refuseIneffective(fmt.Sprintf("services.%s.ports: port %d would not be published only on %s: "+
		"remove the address or the label %s", name, port.TargetPort, joinAddresses(written), label),
		"services", name, "ports")
}

// warnAboutIPv6 warns about the ports on 0.0.0.0 that the routing mesh opens to IPv6 clients too. It does not restrict
// them, since a port with an address leaves a cloud's load balancer, and a running service would lose visitors.
func (a *adapter) warnAboutIPv6(name string, ports []swarm.PortConfig, publishing cluster.PortPublishing) {
	var open []string
	for _, port := range ports {
		options, _ := publishing.For(port)
		isOpen := !options.IsRestricted() && options.Sources() == reach.Anyone
		isOnMesh := port.PublishMode != swarm.PortConfigPublishModeHost
		if isOpen && isOnMesh && a.extrasOf(name).onIPv4[portKeyOfSpec(port)] {
			open = append(open, fmt.Sprint(cmp.Or(port.PublishedPort, port.TargetPort)))
		}
	}

	if len(open) > 0 && a.Preview == nil { // a preview publishes no ports
		a.warn(fmt.Sprintf("services.%s.ports: %s does not keep IPv6 clients from port %s: to close the service's "+
			"ports to them, add %s=%[2]s/0 to deploy.labels; otherwise remove the address",
			name, everyIPv4Address, text.ListSome(slices.Compact(open), 5), cluster.LabelPublishFrom), name, "ports")
	}
}

// isRoutedWithoutCheck reports whether a service's labels give it routes, and none of them a middleware or a sign-in.
func isRoutedWithoutCheck(spec *swarm.ServiceSpec) bool {
	defs, err := labels.Parse(spec.Labels)
	if err != nil || len(defs.Routers) == 0 || cluster.RequiresSignIn(spec.Labels) {
		return false
	}

	hasMiddleware := func(r *labels.Router) bool { return len(r.Middlewares) > 0 }
	return !slices.ContainsFunc(slices.Collect(maps.Values(defs.Routers)), hasMiddleware)
}

// findAccessChecks returns the middlewares in Traefik's labels that keep visitors out, by name.
func findAccessChecks(all map[string]string) map[string]*httproute.Middleware {
	// The other labels need not be valid, or complete, where the edge does not read them.
	middlewares := maps.Clone(all)
	maps.DeleteFunc(middlewares, func(key, _ string) bool {
		return !strings.HasPrefix(strings.ToLower(key), "traefik.http.middlewares.")
	})
	defs, err := labels.Parse(middlewares)
	if err != nil {
		return nil
	}

	maps.DeleteFunc(defs.Middlewares, func(_ string, m *httproute.Middleware) bool {
		return m.BasicAuth == nil && m.ForwardAuth == nil && m.IPAllowList == nil
	})
	return defs.Middlewares
}

// checkNetworkRestrictions refuses a service's restriction among a network's labels, and a misspelled encryption.
func (a *adapter) checkNetworkRestrictions(name string, network types.NetworkConfig) {
	for _, r := range cluster.FindIdleRestrictions(network.Labels, cluster.OnNetwork, nil) {
		a.refuseIneffective("network "+name+": "+r.String(), "networks", name, "labels", r.Key)
	}

	const encrypted = "encrypted"
	if _, isSet := network.DriverOpts[encrypted]; isSet {
		return
	}
	for key, value := range network.DriverOpts {
		if text.IsNear(strings.ToLower(key), encrypted) && !isFalse(value) {
			problem := fmt.Sprintf("network %s: option %q would encrypt nothing: write %s", name, key, encrypted)
			a.refuseIneffective(problem, "networks", name, "driver_opts", key)
		}
	}
}

// checkBridgeOptions refuses the options by which a bridge would restrict the services on a network, unless the files
// achieve the same without them.
func (s *Stack) checkBridgeOptions(name string) {
	a, network := s.adapter, s.config.Networks[name]
	valueOf := func(option string) string { return a.networkOptions[[2]string{name, bridgeOptionPrefix + option}] }
	refuse := func(option, solution string) {
		a.refuseIneffective(fmt.Sprintf("networks.%s: option %s would close nothing, since the network is an "+
			"overlay: remove it, and %s", name, option, solution),
			"networks", name, "driver_opts", bridgeOptionPrefix+option)
	}

	members, hasUnboundPort := 0, false
	for _, svc := range s.config.Services {
		if _, isMember := svc.Networks[name]; isMember || (name == "default" && len(svc.Networks) == 0) {
			members++
			isBound := svc.Deploy.Labels[cluster.LabelPublishAddress] != ""
			hasUnboundPort = hasUnboundPort || (len(svc.Ports) > 0 && !isBound)
		}
	}

	address, err := netip.ParseAddr(valueOf("host_binding_ipv4"))
	if err == nil && !address.IsUnspecified() && hasUnboundPort {
		refuse("host_binding_ipv4", "give each port its address")
	}

	isShared := members > 1 || network.Name != "" || network.Attachable // other stacks join a network by its name
	if isFalse(valueOf("enable_icc")) && isShared {
		refuse("enable_icc", "give the services separate networks")
	}
	if isFalse(valueOf("enable_ip_masquerade")) && !network.Internal {
		refuse("enable_ip_masquerade", "write `internal: true`")
	}
}

func isFalse(value string) bool {
	isOn, err := strconv.ParseBool(value)
	return err == nil && !isOn
}

// meansReadOnly reports whether an unknown option of a mount is another spelling of ro.
func meansReadOnly(option string) bool {
	letters := strings.NewReplacer("-", "", "_", "", " ", "").Replace(strings.ToLower(option))
	return letters == "ro" || text.IsNear(letters, "readonly")
}
