package preview

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

var (
	// traefikLabel matches the section, the name and the setting in one of Traefik's labels.
	traefikLabel = regexp.MustCompile(`(?i)^traefik\.http\.(routers|services|middlewares)\.([^.]+)\.(.+)$`)
	// hostInText matches what may be a host name, or a mail address, which then stays.
	hostInText = regexp.MustCompile(`[\w.*@-]+`)
	// hostInSite matches the host names in the value of [labels.HTTP], and the scheme before them.
	hostInSite = regexp.MustCompile(`(^|,)\s*(\w+://)?[^/=,\s]+`)
)

// webPorts lists the ports on which containers usually serve plain HTTP.
var webPorts = []uint32{80, 3000, 4000, 5000, 8000, 8080, 8081, 8888}

// routePorts writes into the services' routes what the edge would learn from their published ports. If there is no
// route at all, each service that publishes a web server's port to everybody gets one.
func routePorts(services []swarm.ServiceSpec) {
	hasRoutes := slices.ContainsFunc(services, func(s swarm.ServiceSpec) bool { return labels.WantEdge(s.Labels) })
	for i, s := range services {
		ports := cluster.PortsOf(&s)
		web := slices.IndexFunc(ports, func(p swarm.PortConfig) bool {
			return slices.Contains(webPorts, p.TargetPort) && isUnrestricted(s.Labels, p)
		})
		if !hasRoutes && web >= 0 {
			s.Labels[labels.HTTP] = fmt.Sprintf("site%d.invalid=%d", i, ports[web].TargetPort)
		}
		if len(ports) != 1 {
			continue
		}

		port := fmt.Sprint(ports[0].TargetPort)
		if defs, _ := labels.Claimed(s.Labels); len(defs.Routers) > 0 && len(defs.Services) == 0 {
			balancer := strings.ReplaceAll(s.Name, ".", "-") // a dot would end the name
			s.Labels["traefik.http.services."+balancer+".loadbalancer.server.port"] = port
		}

		sites := strings.Split(s.Labels[labels.HTTP], ",")
		for j, site := range sites {
			if site != "" && !strings.Contains(site, "=") {
				sites[j] = strings.TrimSpace(site) + "=" + port
				s.Labels[labels.HTTP] = strings.Join(sites, ",")
			}
		}
	}
}

// previewRoutes moves a stack's routes into its preview's domain.
type previewRoutes struct {
	preview *cluster.Preview
	hosts   Hosts
	defined map[string]bool // the names of the stack's load balancers and middlewares
}

// planRoutes names each host after the service that serves all of it, or else a path.
func planRoutes(p *cluster.Preview, services []swarm.ServiceSpec) previewRoutes {
	r := previewRoutes{p, Hosts{}, map[string]bool{}}
	if p.Domain == "" {
		return r
	}

	for _, withPaths := range []bool{false, true} {
		for _, s := range services {
			defs, _ := labels.Claimed(s.Labels)
			for _, name := range slices.Sorted(maps.Keys(defs.Routers)) {
				if router := defs.Routers[name]; withPaths || len(router.Paths) == 0 {
					r.addHosts(p.ShortName(s.Name), router)
				}
			}

			for key := range s.Labels {
				if m := traefikLabel.FindStringSubmatch(key); m != nil && !strings.EqualFold(m[1], "routers") {
					r.defined[m[2]] = true
				}
			}
		}
	}
	return r
}

func (r previewRoutes) addHosts(service string, router *labels.Router) {
	inRule := hostInText.FindAllString(strings.ToLower(router.Rule), -1)
	for _, host := range router.Hosts {
		if r.hosts[host] != "" || r.preview.OwnsHost(host) || !slices.Contains(inRule, host) {
			continue
		}

		own := r.preview.Host(service)
		for n := 2; slices.Contains(slices.Collect(maps.Values(r.hosts)), own); n++ {
			own = r.preview.Host(fmt.Sprint(service, n))
		}
		r.hosts[host] = own
	}
}

// rewrite gives a service the preview's names in its routes. A rehearsal loses its routes.
func (r previewRoutes) rewrite(spec *swarm.ServiceSpec) {
	written := labels.OfRoutes(spec.Labels)
	for key := range written {
		delete(spec.Labels, key)
	}

	if r.preview.Domain == "" {
		cluster.RemoveSignIn(spec.Labels) // it is invalid without a route
		return
	}

	for key, value := range written {
		m := traefikLabel.FindStringSubmatch(key)
		switch {
		case key == labels.HTTP:
			spec.Labels[key] = hostInSite.ReplaceAllStringFunc(value, r.replaceHosts)
		case m != nil && !strings.HasPrefix(strings.ToLower(m[3]), "tls.domains"):
			key = fmt.Sprintf("traefik.http.%s.%s.%s", m[1], r.ownName(m[2]), m[3])
			spec.Labels[key] = r.replaceNames(strings.ToLower(m[3]), value)
		}
	}
}

// ownName returns the preview's name for a router, a load balancer or a middleware.
func (r previewRoutes) ownName(name string) string {
	return r.preview.ID + "_" + strings.TrimPrefix(name, r.preview.ID+"_")
}

func (r previewRoutes) replaceHosts(value string) string {
	return hostInText.ReplaceAllStringFunc(value, func(word string) string {
		return cmp.Or(r.hosts[strings.ToLower(word)], word)
	})
}

// replaceNames returns the value of a setting in one of Traefik's labels, as the preview has it.
func (r previewRoutes) replaceNames(setting, value string) string {
	if !slices.Contains([]string{"service", "middlewares", "chain.middlewares"}, setting) {
		return r.replaceHosts(value)
	}

	names := strings.Split(value, ",")
	for i, name := range names {
		name, provider, _ := strings.Cut(strings.TrimSpace(name), "@")
		if r.defined[name] && "@"+provider != labels.FileSuffix {
			names[i] = r.ownName(name)
		}
	}
	return strings.Join(names, ",")
}
