// Package transition owns the state of a service's update. It is pure, and the only package that writes the fields
// PreviousSpec, HookWait, Canary and UpdateStatus. Planners, requests and a stack's rollout decide when a transition is
// due, call it on their copy of the service, and store the result.
//
// [PhaseOf] derives one of these phases from the four fields:
//
//	        Update               PassHook          Release          Promote           Complete
//	steady ───────> waits for hooks ───────> gated ───────> canary ───────> replacing ────────> steady
//	                       │                   │              │                 │
//	                       └───────────────────┴──────┬───────┴─────────────────┘
//	                                           Pause  │  GoBack
//	                                     paused <─────┴─────> going back ────────> steady
//	                                                                      Complete
//
// An update skips the phases that it does not need. Until replacing begins, the replicas keep the template of the
// PreviousSpec ([cluster.Service.InForce]). Only a stack's rollout gates a service ([SetGate]). Another [Update] may
// come in any phase, and is the only way out of paused.
//
// # Going back
//
// Each automatic [Cause] has a row in one table, which says what stays as it is when a service goes back. A [Revert]
// reads that table. The planners and a withdrawal then write the service with [GoBack]. The other causes pass the
// checks of a request first, and so come through [Update].
package transition
