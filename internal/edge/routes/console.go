package routes

import (
	"net/netip"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// ConsoleService is the [Entry.Service] of the console's route. No service can have this name.
const ConsoleService = "(console)"

// consoleEntry returns the route that redirects the console's host name to its port. It gets that name a certificate
// and, as the first route, keeps the console's cookie from services that match any host.
func consoleEntry(spec cluster.ConsoleSpec) *Entry {
	redirect := &httproute.RedirectRegex{Regex: "^.*$", Replacement: spec.Origin() + "/"}

	// At a manager's bare address, plain HTTP stays with the services. Browsers send the cookie only over HTTPS.
	_, err := netip.ParseAddr(spec.Host)
	isManagersAddress := spec.SelfSigned && err == nil
	return &Entry{
		Service:            ConsoleService,
		Router:             labels.Router{Hosts: []string{spec.Host}, OnlyHosts: true},
		NeedsNoCertificate: spec.CertSecret != "" || spec.SelfSigned,
		Route: httproute.Route{
			Name:        ConsoleService,
			Rule:        "Host(`" + spec.Host + "`)",
			HTTP:        !isManagersAddress,
			HTTPS:       true,
			Middlewares: []httproute.Middleware{{RedirectRegex: redirect}},
		},
	}
}
