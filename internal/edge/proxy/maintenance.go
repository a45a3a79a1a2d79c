package proxy

import (
	"fmt"
	"math"
	"net/http"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// respondInMaintenance sends the maintenance page.
func (x *exchange) respondInMaintenance(w http.ResponseWriter, m httproute.Maintenance) {
	x.turnedAway = "the stack is in maintenance"
	w.Header().Set("Retry-After", fmt.Sprint(int(math.Ceil(m.RetryAfter.Seconds()))))
	if m.Page != "" {
		respondWithPage(w, http.StatusServiceUnavailable, m.Page)
		return
	}

	page := plainPage{title: "Down for maintenance", text: "This site will be back soon. Please try again later."}
	canSignIn := x.table.config.Console != "" && x.secure && x.route.rule.OnlyHosts
	if canSignIn && x.route.spec.Access.Maintenance != "" {
		page.link, page.linkText = signInLink(x.url.RequestURI()), "Sign in as an operator"
	}
	respondWithPage(w, http.StatusServiceUnavailable, page.render())
}

// findPlannedOutage returns the maintenance page for a request that has found no task, if its service's stack is being
// restored or is in maintenance.
func (x *exchange) findPlannedOutage() (httproute.Maintenance, bool) {
	// The request may have waited for long, so its own table is too old.
	config := x.proxy.table.Load().config
	m, ok := config.Maintenance[config.Services[x.serviceName()].Stack]
	return m, ok
}
