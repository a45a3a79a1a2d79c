package engine

// Contacts is who has dealt with a container since its latest start.
type Contacts struct {
	// Accepted counts the TCP connections to the container, also those from inside. Opened counts those that it has
	// established itself.
	Accepted, Opened uint64
	// WasEntered means that a user has run a command in it, or has copied a file into it. Health checks do not count.
	WasEntered bool
}
