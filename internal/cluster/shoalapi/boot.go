package shoalapi

// Boot is the time from a machine's start to its end.
type Boot struct {
	// ID is random, and outlasts the daemon's restarts.
	ID string
	// Obstacle is the reason for which the daemon cannot reboot the machine, if there is one.
	Obstacle string `json:",omitempty"`
}
