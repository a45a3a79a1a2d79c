package cluster

import (
	"net/netip"
	"time"
	"unicode/utf8"

	"github.com/moby/moby/api/types/swarm"
)

// KindMaintenance is the maintenance of a stack's routes.
const KindMaintenance Kind = "maintenance"

// The defaults and bounds of a [MaintenanceSpec].
const (
	DefaultRetryAfter = 5 * time.Minute
	// MaxMaintenancePage is in bytes. Every edge holds the page in memory.
	MaxMaintenancePage = 256 << 10

	maxRetryAfter         = 24 * time.Hour
	maxMaintenanceSubnets = 100
)

// Maintenance says whether the edge responds to a stack's routes with a maintenance page. Its ID is the stack's name.
// It is no part of a revision, so deploys and rollbacks leave it alone. It is kept while the maintenance is off, for
// its settings, as long as the stack has a service. A maintenance that is on outlasts the stack. It has no state part.
type Maintenance struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	IsOn bool `json:",omitempty"`
	// Since and By say when the maintenance began, in swarm time, and who began it.
	Since time.Time `json:"Since,omitzero"`
	By    string    `json:",omitempty"`
	Spec  MaintenanceSpec
}

// MaintenanceSpec holds the user's settings of a stack's maintenance.
type MaintenanceSpec struct {
	// Page is HTML. If it is empty, the edge shows a plain page.
	Page string `json:",omitempty"`
	// Allow lists the clients that still get through.
	Allow []netip.Prefix `json:",omitempty"`
	// RetryAfter is the value of the header Retry-After.
	RetryAfter time.Duration
}

// Validate checks the settings. Errors are InvalidArgument.
func (s *MaintenanceSpec) Validate() error {
	switch {
	case len(s.Page) > MaxMaintenancePage:
		return invalidArgument("the maintenance page has %d bytes: give one of at most %d KB",
			len(s.Page), MaxMaintenancePage>>10)
	case !utf8.ValidString(s.Page):
		return invalidArgument("the maintenance page is no text: give an HTML file in UTF-8")
	case s.RetryAfter < time.Second || s.RetryAfter > maxRetryAfter:
		return invalidArgument("invalid --retry-after %s: give 1s to 24h", s.RetryAfter)
	case len(s.Allow) > maxMaintenanceSubnets:
		return invalidArgument("--allow lists %d addresses: give at most %d", len(s.Allow), maxMaintenanceSubnets)
	}

	for _, subnet := range s.Allow {
		if !subnet.IsValid() {
			return invalidArgument("--allow has an empty entry: give addresses or subnets, such as 192.0.2.7")
		}
	}
	return nil
}

// Subject returns the stack as both name and stack.
func (m *Maintenance) Subject() (name, stack string) { return m.ID, m.ID }

func (*Maintenance) Kind() Kind                 { return KindMaintenance }
func (m *Maintenance) Key() string              { return m.ID }
func (m *Maintenance) GetMeta() *swarm.Meta     { return &m.Meta }
func (m *Maintenance) GetStateVersion() *uint64 { return &m.StateVersion }
func (m *Maintenance) Clone() Object            { return deepCopy(m) }
func (*Maintenance) MergeState(Object)          {}
