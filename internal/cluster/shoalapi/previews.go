package shoalapi

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// PathPreviews returns a list of [Preview]. It takes the POST of a [PreviewRequest], and returns that Preview.
	PathPreviews = Prefix + "/previews"
	// PathPreview returns the [Preview] with that stack. Deleting it ends the preview.
	PathPreview Pattern = Prefix + "/previews/{id}"
	// PathPreviewRules returns a stack's [cluster.PreviewSpec], takes one by POST, and can be deleted.
	PathPreviewRules Pattern = Prefix + "/stacks/{id}/previews"
)

// PreviewRequest makes a preview, or renews the time of one that exists.
type PreviewRequest struct {
	Parent, Name string
	WithData     bool `json:",omitempty"`
	// IsRehearsal makes one with data, without host names, and with a short time.
	IsRehearsal bool `json:",omitempty"`
}

// Preview describes a preview.
type Preview struct {
	cluster.Preview
	// Status is the state of its latest commit or revision, or else its own.
	Status string
	URLs   []string `json:",omitempty"`
	EndsAt time.Time
	// Login is what visitors need, except at the services in Public. A rehearsal has none.
	Login  cluster.PreviewLogin `json:",omitempty"`
	Public []string             `json:",omitempty"`
	// Password is set for the login "password", whose user is "preview". Viewers do not get it.
	Password string `json:",omitempty"`
	// Shared is that of the rules.
	Shared []string `json:",omitempty"`
	// Egress is the widest egress list that its services may have.
	Egress string `json:",omitempty"`
	// ParentHosts lists the host names of the parent's routes.
	ParentHosts []string `json:",omitempty"`
	// Warnings says where the preview is more open than a new one would be.
	Warnings []string `json:",omitempty"`
	// FailedTask is the ID of a scrub step's task. Its log may show what was to be scrubbed, and is in no stack.
	FailedTask string `json:",omitempty"`
}
