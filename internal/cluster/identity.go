package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// Compose starts the same container again where a swarm creates a new task. In the compatibility mode "compose", a new
// task therefore takes over the host name and the container's files of the previous task in its slot.

// HostnameLength is the length of a lasting host name, which looks like a container's short ID.
const HostnameLength = 12

// restartStep is what a restart adds to a template's ForceUpdate. Every other forced update adds 1, so the remainder
// counts the requests for a fresh container.
const restartStep = 1_000_000

// TaskFiles says which earlier container's files a task starts with. It names tasks of the same slot by their IDs.
type TaskFiles struct {
	// From is the last task that is known to have had the files. It is empty for a fresh container.
	From string `json:",omitempty"`
	// Failures counts the tasks in a row before this one that failed soon after their start.
	Failures int `json:",omitempty"`
	// SetAside is a task whose files version 0.7.0 has given up after a crash loop. Its container is kept for the user.
	SetAside string `json:",omitempty"`
}

// KeepsIdentity reports whether each replica of a service keeps its host name through updates too. That
// needs stop-first updates, or two tasks would have one name. Otherwise the name goes with the container's files.
func KeepsIdentity(spec *swarm.ServiceSpec) bool {
	isJob := IsJob(spec)
	return IsComposeMode(spec.Labels) && !isJob && UpdateOrderOf(spec) == swarm.UpdateOrderStopFirst
}

// KeepsFiles reports whether each replica of a service keeps its container's files, as long as its node and its
// template stay the same.
func KeepsFiles(spec *swarm.ServiceSpec) bool {
	return IsComposeMode(spec.Labels) && !IsJob(spec)
}

// RequestRestart changes a template so that its tasks are replaced, but keep their files where [KeepsFiles] allows.
func RequestRestart(template *swarm.TaskSpec) { template.ForceUpdate += restartStep }

// DerivedHostname returns the host name of a replica that has not inherited one. replica is its [Task.Name]. Programs
// name their data after the result, so the formula must never change.
func DerivedHostname(replica string) string {
	sum := sha256.Sum256([]byte(replica))
	return hex.EncodeToString(sum[:])[:HostnameLength]
}

// ClaimHostname returns the ID of the claim whose OwnerName is the host name that a replica has inherited from a
// container's ID. replica is its [Task.Name]. The claim outlasts the service, like the data in volumes and backups.
func ClaimHostname(replica string) string { return "hostname/" + replica }

// IsKnownToHaveRun reports whether the status proves that the task's container was started. Unlike [Task.HasStarted],
// it reports false where the status does not tell.
func (t *Task) IsKnownToHaveRun() bool {
	if !t.RunningAt.IsZero() || t.Status.State == swarm.TaskStateComplete {
		return true
	}

	c := t.Status.ContainerStatus
	return c != nil && (c.PID != 0 || c.ExitCode != 0)
}

// The values of Status.Message for a task that was ended from outside. They must never change.
const (
	MessageRestarted   = "its container was restarted"
	MessageMachineDown = "its machine was shut down or lost power"
)

// WasInterrupted reports whether the task was ended from outside, so that it has neither completed nor failed.
func (t *Task) WasInterrupted() bool {
	message := t.Status.Message
	return t.Status.State == swarm.TaskStateShutdown && (message == MessageRestarted || message == MessageMachineDown)
}

// UnhealthyContainer ends the Status.Err of a task that its node has stopped for failing its health check. The words
// are Docker's, and must never change.
const UnhealthyContainer = "dockerexec: unhealthy container"

// MayBeOneOff reports whether a service has no restart policy in its Compose file, and nothing there marks it as a
// server. As in Compose, it then stays down after a crash, unless it has listened. The stack may be nil.
func (s *Stack) MayBeOneOff(spec *swarm.ServiceSpec) bool {
	policy := cmp.Or(spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{})
	isDefault := policy.Condition == swarm.RestartPolicyConditionOnFailure && policy.MaxAttempts == nil
	if s == nil || !isDefault || !slices.Contains(s.WithoutRestart, spec.Name) {
		return false
	}

	replicated := spec.Mode.Replicated
	isSingle := replicated != nil && (replicated.Replicas == nil || *replicated.Replicas <= 1)
	return isSingle && !HasHealthCheck(spec) && len(PortsOf(spec)) == 0 && !labels.WantEdge(spec.Labels)
}

// HasHealthCheck reports whether the spec has a health check. That of an image cannot be seen from here.
func HasHealthCheck(spec *swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && c.Healthcheck != nil && len(c.Healthcheck.Test) > 0 && c.Healthcheck.Test[0] != "NONE"
}

// OutlastsBadHealth reports whether the task keeps running if it turns unhealthy. With `restart: "no"`, its user has
// asked to keep the process, which may have data in its memory.
func (t *Task) OutlastsBadHealth() bool {
	policy := t.Spec.RestartPolicy
	isNeverRestarted := policy != nil && policy.Condition == swarm.RestartPolicyConditionNone
	return isNeverRestarted && IsComposeMode(t.Labels) && !t.IsSide()
}

// IsUnhealthy reports whether a running task has used up its health check's retries. It then does not serve.
func (t *Task) IsUnhealthy() bool {
	return t.Status.State == swarm.TaskStateRunning && t.Finding != nil && t.Finding.IsOverdue &&
		t.Finding.Kind != FindingRoute
}

// WasStoppedAsUnhealthy reports whether the task's node has stopped it for failing its health check.
func (t *Task) WasStoppedAsUnhealthy() bool {
	return t.Status.State == swarm.TaskStateFailed && strings.HasSuffix(t.Status.Err, UnhealthyContainer)
}
