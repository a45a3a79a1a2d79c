// Package readiness owns the rule for when a task is ready. It is pure.
//
// A task is ready once it passes its health check, listens on the ports that its clients use, and answers the HTTP
// routes that worked before the deploy. Each part of that rule has a file:
//
//  1. ports.go finds the ports that a new task must open, from those of its predecessor. The service planner stores
//     them in the task.
//  2. requirements.go makes the [cluster.Readiness] that a node gets with each task: the routed and published ports,
//     the requests and the timeout. It is not stored, because a changed route restarts no task.
//  3. routes.go chooses the HTTP requests that a deploy sends before and after its changes.
//  4. stuck.go reads the node's reports, and tells a task that is stuck from one that is only slow.
//
// The agent observes the container, and reports the task as running once it meets its [cluster.Readiness]. Package
// rollout decides whether a stuck task fails its revision, since the task may still be waiting for another service.
package readiness
