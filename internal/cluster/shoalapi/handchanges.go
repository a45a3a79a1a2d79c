package shoalapi

import "time"

// DriftKind is the kind of a [HandChange].
type DriftKind string

// The values of [DriftKind].
const (
	DriftStopped     DriftKind = "stopped"     // the service has no replicas
	DriftReplicas    DriftKind = "replicas"    // it has another number of replicas
	DriftRestriction DriftKind = "restriction" // its ports, routes or outbound access were narrowed
	DriftSetting     DriftKind = "setting"     // anything else in its spec
	DriftAdded       DriftKind = "added"       // the revision does not have the service
	DriftRemoved     DriftKind = "removed"     // only the revision has it
)

// HandChange is a change by hand: a difference between a service and the live revision of its stack.
type HandChange struct {
	Service string
	Kind    DriftKind
	// Setting is the key in a Compose file, such as "environment". It is empty for a whole service.
	Setting string `json:",omitempty"`
	// Names lists the variables or labels that differ, without their values. Viewers do not get it.
	Names []string `json:",omitempty"`
	// Replicas and Image are the service's, if they are what has changed.
	Replicas uint64 `json:",omitempty"`
	Image    string `json:",omitempty"`
	// IsKept means that the command keeps the change. Otherwise it undoes it.
	IsKept bool
	// IsDown means that a removed service should be running. It is not set after `compose rm` and `compose down`.
	IsDown bool `json:",omitempty"`
	// Who and At describe the last change of the setting, if the audit log has it.
	Who string    `json:",omitempty"`
	At  time.Time `json:"At,omitzero"`
}
