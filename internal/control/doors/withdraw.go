package doors

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// Withdraw removes some addresses from the labels of the service that has the router, and leaves all its others.
func (r *Router) Withdraw(serviceLabels map[string]string, addresses []string) {
	own := filter(r.doors, func(d *Door) bool { return !d.isException })
	gone := filter(own, func(d *Door) bool { return slices.Contains(addresses, d.Address) })
	if len(gone) == 0 {
		return
	}

	if site, isSite := strings.CutPrefix(r.Name, "http."); isSite {
		isOther := func(entry string) bool { return strings.TrimSpace(entry) != site }
		serviceLabels[labels.HTTP] = strings.Join(filter(strings.Split(serviceLabels[labels.HTTP], ","), isOther), ",")
		if serviceLabels[labels.HTTP] == "" {
			delete(serviceLabels, labels.HTTP)
		}
		return
	}

	prefix := routerLabels + r.Name + "."
	maps.DeleteFunc(serviceLabels, func(key, _ string) bool {
		field, isOwn := strings.CutPrefix(strings.ToLower(key), prefix) // Traefik's labels are read in any case
		return isOwn && (len(gone) == len(own) || field == "rule" || field == "priority")
	})
	if len(gone) == len(own) {
		return
	}

	rule := "(" + r.rule + ")"
	for _, d := range gone {
		rule += fmt.Sprintf(" && !(Host(%q) && PathPrefix(%q))", d.examples[0].Host, d.path())
	}

	// By default, the longer rule would outrank others.
	serviceLabels[prefix+"rule"], serviceLabels[prefix+"priority"] = rule, fmt.Sprint(r.priority)
}
