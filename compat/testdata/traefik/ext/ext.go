// Package ext is a stub for a directory of Traefik's repository that its module imports but does not ship.
package ext

// HTTP is a placeholder for extra HTTP settings.
type HTTP struct{}

// Router is a placeholder for extra router settings.
type Router struct{}
