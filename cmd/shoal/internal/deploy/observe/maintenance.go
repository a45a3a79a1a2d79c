package observe

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// DescribeMaintenance returns lines that say what visitors get, who gets through, and how the maintenance ends.
func DescribeMaintenance(stack string, m shoalapi.StackMaintenance, services []shoalapi.StackService) string {
	page := "a plain page"
	if m.HasOwnPage {
		page = "your page"
	}
	lines := []string{"Visitors get " + page + ", with status 503."}

	var allowed []string
	for _, subnet := range m.Allow {
		if subnet.IsSingleIP() {
			allowed = append(allowed, subnet.Addr().String())
		} else {
			allowed = append(allowed, subnet.String())
		}
	}
	if len(allowed) > 0 {
		lines = append(lines, progress.Wrap("Clients at "+text.List(allowed)+" get through.", "  "))
	}
	if ports := listPublishedPorts(services); len(ports) > 0 {
		lines = append(lines, progress.Wrap("The page does not cover published ports: "+text.List(ports)+".", "  "))
	}
	if m.SignInURL != "" {
		lines = append(lines, "Operators get through after signing in at:", "  "+daemon.Printable(m.SignInURL))
	}

	return strings.Join(append(lines, "To end it: shoal stack maintenance --off "+stack), "\n") + "\n"
}

// listPublishedPorts returns entries such as "8080 of shop_web". Their connections do not pass through the edge.
func listPublishedPorts(services []shoalapi.StackService) (ports []string) {
	for _, s := range services {
		for _, p := range s.Ports {
			entry := fmt.Sprintf("%d of %s", p.PublishedPort, s.Name)
			if p.PublishedPort != 0 && !slices.Contains(ports, entry) {
				ports = append(ports, entry)
			}
		}
	}
	return ports
}

// describeMaintenance returns a paragraph on the stack's maintenance, or "" if there is none.
func (s *Status) describeMaintenance() string {
	m := s.Maintenance
	if m == nil || !m.IsOn {
		return ""
	}

	heading := "In maintenance for " + strings.ToLower(units.HumanDuration(time.Since(m.Since)))
	if m.By != "" {
		heading += ", by " + daemon.Printable(m.By)
	}
	return fmt.Sprintf("%s.\n%s\n", heading, DescribeMaintenance(s.name, *m, s.Services))
}
