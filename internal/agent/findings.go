package agent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// diagnosis is what a node reports about a task besides its status; see the same fields of [cluster.Task].
type diagnosis struct {
	finding   *cluster.Finding
	sockets   *cluster.Sockets
	rechecked uint32
	startup   cluster.Startup
	writes    *cluster.Writes
	warnings  []string
	stop      cluster.StopPhase
	baseline  *cluster.FailedBaseline
}

func diagnosisOf(t *cluster.Task) diagnosis {
	return diagnosis{
		finding:   t.Finding,
		sockets:   t.Sockets,
		rechecked: t.Rechecked,
		startup:   t.Startup,
		writes:    t.Writes(),
		warnings:  t.Warnings(),
		stop:      t.StopPhase(),
		baseline:  t.FailedBaseline(),
	}
}

func (r *runner) currentDiagnosis() diagnosis {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.diagnosis
}

// reportFinding replaces the task's finding with f, which may be nil.
func (r *runner) reportFinding(f *cluster.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !reflect.DeepEqual(f, r.diagnosis.finding) {
		r.diagnosis.finding = f
		r.queueDiagnosisLocked(minStatusDelay)
	}
}

func (r *runner) reportSockets(s *cluster.Sockets) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !sameSockets(s, r.diagnosis.sockets) {
		r.diagnosis.sockets = s
		r.queueDiagnosisLocked(minStatusDelay)
	}
}

// updateStartup changes what is reported about the task's start.
func (r *runner) updateStartup(change func(*cluster.Startup)) {
	r.mu.Lock()
	defer r.mu.Unlock()

	before := r.diagnosis.startup
	change(&r.diagnosis.startup)
	if r.diagnosis.startup != before {
		r.queueDiagnosisLocked(minStatusDelay)
	}
}

func (r *runner) reportWrites(w *cluster.Writes) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.diagnosis.writes = w
	r.queueDiagnosisLocked(minStatusDelay)
}

// noteWarnings keeps the engine's warnings about the task's new container, for the report of its next state.
func (r *runner) noteWarnings(warnings []string) {
	// The managers know these from the node's facts, and say what to do about them.
	warnings = slices.DeleteFunc(slices.Clone(warnings), func(w string) bool {
		return w == engine.WarningNoMemoryLimit || w == engine.WarningNoPidsLimit
	})

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range warnings {
		if !slices.Contains(r.diagnosis.warnings, w) { // a second attempt repeats them
			r.diagnosis.warnings = append(slices.Clip(r.diagnosis.warnings), w)
		}
	}
}

// reportRechecked answers a request for a health check, for which a rollout is waiting.
func (r *runner) reportRechecked(request uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.diagnosis.rechecked = request
	if r.status.State == swarm.TaskStateRunning && !isPause(r.diagnosis.finding) {
		r.diagnosis.finding = nil
	}

	r.queueDiagnosisLocked(0)
}

// queueDiagnosisLocked queues a changed diagnosis. A delay lets it share a request with a state that follows.
func (r *runner) queueDiagnosisLocked(delay time.Duration) {
	if r.deleted {
		return
	}

	// Managers order reports by their timestamps, but users read one as the time at which the state began.
	r.status.Timestamp = r.status.Timestamp.Add(time.Nanosecond)
	r.agent.outbox.put(r.statusMessageLocked(), delay)
}

// imageError is the error of a task whose node could not get its image.
type imageError struct{ error }

func (e imageError) Unwrap() error { return e.error }

// explainPullError returns the text of err. If the registry has deleted the digest to which a tag was pinned, the text
// names the repair instead, because an ordinary deploy would keep that digest.
func explainPullError(t *cluster.Task, err error) string {
	spec := &swarm.ServiceSpec{Annotations: t.Annotations, TaskTemplate: t.Spec}
	tag, digest := cluster.SplitDigest(cluster.ImageOf(spec))

	isUnknown := errors.Is(err, engine.ErrNoManifest)
	if !isUnknown || tag == "" || digest == "" || cluster.IsSwarmImage(tag) || cluster.HasWrittenDigest(spec) {
		return err.Error()
	}

	repair := fmt.Sprintf("run 'shoal service update --image %s %s'", tag, t.ServiceName)
	if t.Labels[cluster.LabelStack] != "" {
		repair = "deploy the stack with --pull"
	}
	return fmt.Sprintf("the registry no longer has %s@%s (manifest unknown); to take the tag's current image, %s",
		tag, cluster.ShortDigest(digest), repair)
}

// explainFailure returns the finding for a task that has failed with err, or nil if err itself says all that is known.
func (r *runner) explainFailure(ctx context.Context, err error) *cluster.Finding {
	if _, ok := errors.AsType[imageError](err); ok {
		r.mu.Lock()
		task := r.task
		r.mu.Unlock()

		return newFinding(cluster.FindingImage, "cannot get its image: %s", explainPullError(task, err))
	}
	if errors.Is(err, engine.ErrNoUser) {
		return newFinding(cluster.FindingNoUser, "cannot start: %s; use a name from the image, or a numeric ID", err)
	}

	if errors.Is(err, engine.ErrNoProgram) {
		_, cause, _ := strings.Cut(err.Error(), "exec: ") // before that, each layer of the runtime names itself
		return newFinding(cluster.FindingNoProgram,
			"cannot run %s; check its command and entry point", cmp.Or(cause, err.Error()))
	}

	exit, hasExited := errors.AsType[*exitError](err)
	if !hasExited {
		return nil
	}
	if f := r.explainExit(ctx); f != nil {
		return f
	}

	// That a program was not ready yet does not explain why it crashed.
	if hasCrashed := exit.reason == ""; hasCrashed {
		return nil
	}
	return r.currentDiagnosis().finding
}

// explainExit returns the finding for a container that ran out of memory or is for another CPU, or else nil.
func (r *runner) explainExit(ctx context.Context) *cluster.Finding {
	info, err := r.inspectContainer(ctx)
	if err != nil {
		return nil
	}

	if !info.State.OOMKilled {
		return r.checkPlatform(ctx, info)
	}
	if info.HostConfig == nil || info.HostConfig.Memory == 0 {
		return newFinding(cluster.FindingOutOfMemory, "was killed because its node ran out of memory")
	}

	limit := units.BytesSize(float64(info.HostConfig.Memory))
	return newFinding(cluster.FindingOutOfMemory, "ran out of memory at its limit of %s: raise the limit", limit)
}

// checkPlatform returns a finding if the container has failed because its image is for another CPU.
func (r *runner) checkPlatform(ctx context.Context, info *container.InspectResponse) *cluster.Finding {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	img, err := r.agent.cfg.Engine.InspectImage(ctx, info.Config.Image, nil)
	if err != nil || img.Architecture == "" || img.Architecture == runtime.GOARCH {
		return nil
	}

	// The node may emulate that CPU. If it does not, the only trace is what the runtime writes to the container's log.
	isRefused := false
	lastLines := engine.LogOptions{Stdout: true, Stderr: true, Tail: 2}
	err = r.agent.cfg.Engine.Logs(ctx, info.ID, lastLines, func(l engine.LogLine) error {
		isRefused = isRefused || bytes.Contains(bytes.ToLower(l.Line), []byte("exec format error"))
		return nil
	})
	if err != nil || !isRefused {
		return nil
	}

	return newFinding(cluster.FindingPlatform,
		"has an image for %s/%s, but its node is linux/%s: use an image for that platform",
		img.Os, img.Architecture, runtime.GOARCH)
}

// explainKill returns the finding for a task with a program that was killed as the task stopped, or else nil.
func explainKill(t *cluster.Task, o stopOutcome) *cluster.Finding {
	hasTimedOut := o.hasUsedUpGrace && o.exitCode == exitCodeKilled

	// A child with a handler has something to do before it exits, as Redis saves its data. A "sleep" has not.
	var command, child Process
	if len(o.processes) > 0 {
		command = o.processes[0]
		if i := slices.IndexFunc(o.processes[1:], func(p Process) bool { return p.HandlesSignal }); i >= 0 {
			child = o.processes[1+i]
		}
	}

	// A shell without a trap ignores the signal as process 1, and dies of it under an init. Either kills its children.
	hasDiedOfSignal := o.exitCode > exitCodeSignaled && o.exitCode != exitCodeKilled
	if child.HandlesSignal && !command.HandlesSignal && (hasTimedOut || hasDiedOfSignal) {
		return newFinding(cluster.FindingKilled,
			"%s did not pass %s on to %s, which was killed: put exec before the script's last command, or add a trap",
			command.Name, o.signal, child.Name)
	}

	switch {
	case !hasTimedOut:
		return nil
	case hasInit(t), command.HandlesSignal, child.HandlesSignal: // an init would at best kill the child sooner
		return newFinding(cluster.FindingKilled,
			"a task did not stop within %s of %s, and was killed: handle that signal, or set stop_grace_period",
			t.StopGracePeriod(), o.signal)
	}

	// The kernel does not deliver a signal to process 1 unless that has a handler for it.
	return newFinding(cluster.FindingKilled,
		"a task ignored %s for %s, and was killed: set init: true to save that time", o.signal, t.StopGracePeriod())
}

// newFinding returns a finding whose message is one printable line of bounded length.
func newFinding(kind cluster.FindingKind, format string, args ...any) *cluster.Finding {
	return &cluster.Finding{Kind: kind, Message: cluster.AlertText(fmt.Sprintf(format, args...))}
}
