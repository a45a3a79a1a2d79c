package status

import (
	"cmp"
	"iter"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Traefik, nginx-proxy and caddy-docker-proxy find containers on the Docker socket, and connect to their own addresses.
// Their requests wait in no queue, so only a service's labels and variables show which ports they need.

var (
	traefikPortLabel = regexp.MustCompile(`(?i)^traefik\.(?:http|tcp)\.services\.[^.]+\.loadbalancer\.server\.port$`)
	caddyUpstream    = regexp.MustCompile(`\{\{\s*upstreams(?:\s+https?)?\s+(\d+)\s*\}\}`)
)

// ListProxiedPorts returns the ports to which a service's settings send a proxy that reads the Docker socket. If they
// name none, the result is one implied port, which is the container's exposed port. hasEdge says whether the edge is
// enabled, which then serves the service's routes instead.
func ListProxiedPorts(spec *swarm.ServiceSpec, hasEdge bool) (ports []cluster.RoutedPort) {
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return nil
	}

	var implied string // the setting that could name a port
	add := func(setting, value string) {
		if port, err := strconv.ParseUint(value, 10, 16); err == nil && port > 0 {
			ports = append(ports, cluster.RoutedPort{Port: uint16(port), Label: setting})
		}
	}

	for _, set := range []map[string]string{c.Labels, spec.Labels} {
		// Traefik's dashboard needs a port in its labels, to which nothing connects.
		isDashboard := slices.Contains(slices.Collect(maps.Values(set)), "api@internal")
		isTraefikOn := !isDashboard && !strings.EqualFold(set["traefik.enable"], "false")

		for key, value := range set {
			switch {
			case isTraefikOn && traefikPortLabel.MatchString(key):
				add(key, value)
			case isTraefikOn && strings.HasPrefix(key, "traefik.http.routers."):
				implied = "traefik.http.services.NAME.loadbalancer.server.port"
			case strings.HasPrefix(key, "caddy"):
				if match := caddyUpstream.FindStringSubmatch(value); match != nil {
					add(key, match[1])
				}
			}
		}
	}

	for _, variable := range c.Env {
		switch name, value, _ := strings.Cut(variable, "="); {
		case name == "VIRTUAL_PORT":
			add(name, value)
		case name == "VIRTUAL_HOST" && value != "":
			implied = "VIRTUAL_PORT"
		}
	}

	if len(ports) == 0 && implied != "" {
		ports = []cluster.RoutedPort{{Label: implied, IsImplied: true, PrefersExposed: true}}
	}
	if len(ports) > 0 && hasEdge && len(cluster.RoutedPorts(spec)) > 0 {
		return nil
	}

	slices.SortFunc(ports, func(a, b cluster.RoutedPort) int { return cmp.Compare(a.Label, b.Label) })
	return ports
}

// ListAwaitedProxiedPorts returns those of [ListProxiedPorts] that a task must serve before it counts as running.
func ListAwaitedProxiedPorts(spec *swarm.ServiceSpec, hasEdge bool, t *cluster.Task) []cluster.RoutedPort {
	if len(t.AwaitedPorts) == 0 {
		return nil
	}

	return slices.DeleteFunc(ListProxiedPorts(spec, hasEdge), func(p cluster.RoutedPort) bool {
		return !slices.Contains(t.AwaitedPorts, p.Port)
	})
}

// FindProxiedPorts is [ListProxiedPorts], but returns nil unless one of the swarm's services mounts the Docker socket.
// Labels often outlive their proxy.
func FindProxiedPorts(snap Evidence, all iter.Seq[*cluster.Service], spec *swarm.ServiceSpec) []cluster.RoutedPort {
	ports := ListProxiedPorts(spec, snap.Edge() != nil)
	if len(ports) == 0 {
		return nil
	}

	isSocket := func(m mount.Mount) bool { return m.Type == mount.TypeBind && path.Base(m.Source) == "docker.sock" }
	for s := range all {
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && slices.ContainsFunc(c.Mounts, isSocket) {
			return ports
		}
	}
	return nil
}
