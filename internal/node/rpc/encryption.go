package rpc

import "shoal.dev/shoal/internal/cluster/shoalapi"

// PathSwitchCheck is served by nodes to managers only. It takes a cluster.SwitchStep, and
// succeeds if the node has applied that step of the switch to encryption. Only FailedPrecondition is final.
const PathSwitchCheck = shoalapi.Prefix + "/switch-check"
