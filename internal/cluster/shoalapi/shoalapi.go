// Package shoalapi defines what Shoal adds to the Docker Engine API: the paths below /shoal/v1, the headers and the
// messages. The daemon, the client and the console share it. docs/reference/api.md describes the routes, and package
// httpapi serves them.
//
// It holds no logic. It lies in this layer because package control builds some of the messages. Messages that are made
// of records are in package cluster; those of log search, metrics and host checks in logquery, usage and doctor.
//
// Clients and managers of other versions use these too: add paths and fields, and never change or remove one.
package shoalapi

// The headers that Shoal adds. They apply to Docker's routes too.
const (
	// HeaderNode makes a manager pass the request on to the node with this ID, ID prefix or name.
	HeaderNode = "Shoal-Node"
	// HeaderDryRun names the dry run that a request belongs to; see [PathDryRuns].
	HeaderDryRun = "Shoal-Dry-Run"
	// HeaderIfChanged, if "true", makes an update leave a service alone that has the spec already. A new login is
	// still stored.
	HeaderIfChanged = "Shoal-If-Changed"
	// HeaderPlanned, if "true", means that a stack is meant to run without the service that the request removes.
	HeaderPlanned = "Shoal-Planned"
	// HeaderStale marks a response that a manager served from its own replica while the swarm had no leader. Its value
	// is a warning for the user.
	HeaderStale = "Shoal-Stale"
	// HeaderRoles is on the response to the ping of somebody who is no admin, once for each of their grants.
	HeaderRoles = "Shoal-Roles"
)

// MediaTypeBackup is the Content-Type of a backup of the swarm's records.
const MediaTypeBackup = "application/vnd.shoal.backup"

// Created is the response to a request that creates a dry run, an alert setting or a backup of the swarm in a place.
type Created struct{ ID string }
