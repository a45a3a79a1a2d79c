package labels

import (
	"path"
	"slices"
	"strings"
)

// discovery lists the labels that only help Traefik to find tasks, which the edge reaches over the routing mesh.
var discovery = []string{
	"traefik.docker.network", "traefik.swarm.network", "traefik.docker.lbswarm", "traefik.swarm.lbswarm",
	"traefik.constraint-label", "traefik.constraint-label-stack", "traefik.tags",
}

// tuning lists the options, with all below them, that change how Traefik works but not who gets in.
var tuning = []string{
	"http.routers.*.observability",
	"http.routers.*.rulesyntax", // the edge tells the two syntaxes apart by itself
	"http.services.*.loadbalancer.passivehealthcheck",
	"http.services.*.loadbalancer.strategy",
	"http.middlewares.*.buffering.retryexpression",
	"http.middlewares.*.compress.defaultencoding",
	"http.middlewares.*.compress.encodings",
	"http.middlewares.*.headers.hostsproxyheaders",
	"http.middlewares.*.headers.sslproxyheaders",
	"tls.stores",
}

// isTuning reports whether the option with the given path below "traefik." is one of [tuning].
func isTuning(option []string) bool {
	return slices.ContainsFunc(tuning, func(pattern string) bool {
		parts := strings.Split(pattern, ".")
		return len(option) >= len(parts) && slices.EqualFunc(parts, option[:len(parts)], func(want, got string) bool {
			return want == "*" || strings.EqualFold(want, got)
		})
	})
}

// isForeign reports whether Traefik 2 and 3 ignore a label, given in lower case: it is the user's own, or Traefik 1's.
// A login or allow list of the latter does not count, since whoever wrote it may rely on it.
func isForeign(key string) bool {
	return !slices.ContainsFunc([]string{
		"traefik.http*", "traefik.tcp*", "traefik.udp*", "traefik.tls*",
		"traefik.*frontend.auth*", "traefik.*frontend.whitelist*",
	}, func(pattern string) bool {
		ok, _ := path.Match(pattern, strings.ReplaceAll(key, "/", "_")) // the patterns are valid
		return ok
	})
}
