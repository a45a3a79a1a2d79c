// Package volume has no code. Its layer lets a named volume follow its tasks from node to node, and keeps copies and
// backups of it. The layer has four packages:
//
//	homes     on managers: works out from the records where data is, and where a task may go
//	keeper    on every node: makes the disk agree with the records; its doc has the protocol, so begin there
//	treecopy  copies a directory in passes, so that the copy is always whole; it knows no swarm
//	restic    runs restic, and compares a restored backup with its source
//
// The rest of the feature lies along the way of a request:
//
//	cmd/shoal/internal/volume             the commands
//	internal/api/httpapi                  the routes, in swarmvolumes.go and backups.go
//	internal/control                      checks a request and writes it to the record, in volumes.go and backups.go
//	internal/cluster                      the record and the nodes' reports, in volume.go
//	internal/control/reconcile/volume     the planner: records homes, places copies, takes moves through their steps
//	internal/control/reconcile/service    stops tasks for a move
//	internal/control/reconcile/placement  sends tasks to their data, in data.go
//	internal/control/dispatch             sends records to nodes, stores reports and grants leases, in volumes.go
//	internal/agent                        passes records on to the keeper, and waits for it before a task starts
//	internal/engine/volume                the volumes of one node, and their stamps
package volume
