package deploy

import (
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// DescribeMaintenance returns lines that say what visitors get, who gets through, and how the maintenance ends.
func DescribeMaintenance(stack string, m shoalapi.StackMaintenance) string {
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
	if m.SignInURL != "" {
		lines = append(lines, "Operators get through after signing in at:", "  "+daemon.Printable(m.SignInURL))
	}

	return strings.Join(append(lines, "To end it: shoal stack maintenance --off "+stack), "\n") + "\n"
}

// describeMaintenance returns a paragraph on the stack's maintenance, or "" if there is none.
func (s *Survey) describeMaintenance() string {
	m := s.Maintenance
	if m == nil || !m.IsOn {
		return ""
	}

	heading := "In maintenance for " + strings.ToLower(units.HumanDuration(time.Since(m.Since)))
	if m.By != "" {
		heading += ", by " + daemon.Printable(m.By)
	}
	return fmt.Sprintf("%s.\n%s\n", heading, DescribeMaintenance(s.name, *m))
}
