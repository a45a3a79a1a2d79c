package shoalapi

import (
	"net/netip"
	"time"
)

// PathStackMaintenance takes the POST of a [StackMaintenanceRequest], and returns a [StackMaintenance].
const PathStackMaintenance Pattern = Prefix + "/stacks/{id}/maintenance"

// StackMaintenanceRequest begins or ends the maintenance of a stack's routes. A setting that it leaves out keeps its
// value, also from an earlier maintenance.
type StackMaintenanceRequest struct {
	IsOn bool
	// Page is the HTML that visitors get. An empty text chooses the plain page.
	Page *string `json:",omitempty"`
	// Allow lists the subnets whose clients still get through. An empty list removes them all.
	Allow *[]netip.Prefix `json:",omitempty"`
	// RetryAfter is the value of the header Retry-After.
	RetryAfter *time.Duration `json:",omitempty"`
}

// StackMaintenance describes the maintenance of a stack's routes.
type StackMaintenance struct {
	// IsOn means that the edge responds to the stack's routes with status 503.
	IsOn bool
	// Since and By say when the maintenance began, and who began it.
	Since time.Time `json:"Since,omitzero"`
	By    string    `json:",omitempty"`
	// HasOwnPage is false if visitors get the plain page.
	HasOwnPage bool `json:",omitempty"`
	// Allow lists the subnets whose clients still get through.
	Allow []netip.Prefix `json:",omitempty"`
	// RetryAfter is the value of the header Retry-After.
	RetryAfter time.Duration
	// SignInURL is where an operator signs in to get through. It is empty without a team's console or HTTPS.
	SignInURL string `json:",omitempty"`
	// Warnings is about the page of the request. Only version 0.7.0 sets it.
	Warnings []string `json:",omitempty"`
}
