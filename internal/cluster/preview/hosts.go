package preview

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// Hosts maps production's host names to the preview's.
type Hosts map[string]string

// HostsOf returns the sorted host names of a service's routes.
func HostsOf(spec *swarm.ServiceSpec) (hosts []string) {
	defs, _ := labels.Claimed(spec.Labels)
	for _, router := range defs.Routers {
		hosts = append(hosts, router.Hosts...)
	}

	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// Replace returns a text with the preview's host names. Subdomains, mail addresses and names such as localhost stay.
func (h Hosts) Replace(text string) string {
	return hostInText.ReplaceAllStringFunc(text, func(word string) string {
		name := strings.Trim(word, ".") // as in a cookie's domain
		if own, ok := h[strings.ToLower(name)]; ok && strings.Contains(name, ".") {
			return strings.Replace(word, name, own, 1)
		}
		return word
	})
}

// replaceInContainer replaces the host names in variables, commands and hooks. c may be nil.
func (h Hosts) replaceInContainer(c *swarm.ContainerSpec) {
	if c == nil {
		return
	}

	lists := [][]string{c.Env, c.Command, c.Args}
	if c.Healthcheck != nil {
		lists = append(lists, c.Healthcheck.Test)
	}
	for _, list := range lists {
		for i := range list {
			list[i] = h.Replace(list[i])
		}
	}

	for _, label := range cluster.HookLabels {
		if hooks, ok := c.Labels[label]; ok {
			c.Labels[label] = h.Replace(hooks)
		}
	}
}

// FindHost returns one of production's host names that a text still contains, or "". It also finds subdomains, except
// those of the previews.
func FindHost(p *cluster.Preview, production []string, text string) string {
	text = strings.ToLower(text)
	if p.Domain != "" {
		text = strings.ReplaceAll(text, p.HostSuffix(), " ")
	}

	for _, host := range production {
		if strings.Contains(host, ".") && strings.Contains(text, strings.TrimPrefix(host, "*")) {
			return host
		}
	}
	return ""
}
