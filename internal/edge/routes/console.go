package routes

import (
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
	return &Entry{
		Service:        ConsoleService,
		Router:         labels.Router{Hosts: []string{spec.Host}, OnlyHosts: true},
		OwnCertificate: spec.CertSecret != "",
		Route: httproute.Route{
			Name:        ConsoleService,
			Rule:        "Host(`" + spec.Host + "`)",
			HTTP:        true,
			HTTPS:       true,
			Middlewares: []httproute.Middleware{{RedirectRegex: redirect}},
		},
	}
}
