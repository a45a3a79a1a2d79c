package shoalapi

import "github.com/moby/moby/api/types/swarm"

// RotateRequest is the body of [PathSecretRotate] and [PathConfigRotate]. Data is base64 in JSON. Without Data,
// the path must name an earlier version, whose content the new version gets.
type RotateRequest struct {
	Data []byte
	// Allow with "restrictions" lets the edge's Traefik config admit more visitors to a protected stack.
	Allow []string `json:",omitempty"`
}

// Rotation is the result of rotating a secret or config.
type Rotation struct {
	// ID and Version identify the latest version.
	ID      string
	Version uint64
	// Updated is false if the data was unchanged and no version was created.
	Updated bool
	// Services holds the IDs of the services that were updated to the new version.
	Services []string
	// Warnings names the volumes whose data may need a secret's old value, or the routes that a config opens.
	Warnings []string `json:",omitempty"`
	// IsGenerated means that the swarm has generated the secret, so that no file has its value.
	IsGenerated bool `json:",omitempty"`
	// Certificate is set if the edge serves the new version.
	Certificate *EdgeCertificate `json:",omitempty"`
}

// FileVersion is a version of a secret or a config.
type FileVersion struct {
	ID      string
	Name    string
	Version uint64
	// Current marks the latest version, which holds the original name.
	Current bool
	// Retired marks a version that a rotation has replaced. No deploy or rollback of a stack brings it back.
	Retired bool `json:",omitempty"`
	// Rotated marks the latest version if a rotation has made it, and no deploy has supplied the same value since.
	Rotated bool `json:",omitempty"`
	swarm.Meta
	// Services holds the names of the services that use this version.
	Services []string
}
