// Package enginetest is the conformance suite for implementations of engine.Engine. Both the containerd engine and
// the fake run it, so that agents are tested against the behavior they meet in production.
package enginetest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// Fixture is an engine under test. The suite removes the containers it creates.
type Fixture struct {
	Engine engine.Engine
	// Image is the familiar name of a local image that can run the commands from Command.
	Image string
	// Remote is the familiar name of a similar image that is not local but can be pulled. No container may ever have
	// been created from it.
	Remote string
	// Command turns steps into a command line:
	//   - "print TEXT" and "warn TEXT" write a line to stdout and stderr
	//   - "exit N" exits with code N
	//   - "sleep" waits until a signal terminates it, and "sleep DURATION" waits for the duration
	//   - "stubborn" ignores SIGTERM from then on
	//   - "cat" copies stdin to stdout until EOF
	Command func(steps ...string) []string
}

// TakenPort is the host port that the fixture's network must reject with a Conflict error containing "port is already
// allocated". It must grant all other ports.
const TakenPort = 666

// testTimeout limits one test. It is generous to allow for slow machines.
const testTimeout = time.Minute

// Run runs the suite. It calls open once per test; open may return the same engine every time.
func Run(t *testing.T, open func(t *testing.T) Fixture) {
	tests := []struct {
		name string
		do   func(*suite)
	}{
		{"Lifecycle", testLifecycle},
		{"ExitCodes", testExitCodes},
		{"WaitConditions", testWaitConditions},
		{"WaitEndsWithItsContext", testWaitContext},
		{"Names", testNames},
		{"NameConflict", testNameConflict},
		{"BadInput", testBadInput},
		{"Filters", testFilters},
		{"Limit", testLimit},
		{"Logs", testLogs},
		{"LogsFollow", testLogsFollow},
		{"LogsUntil", testLogsUntil},
		{"Kill", testKill},
		{"Stop", testStop},
		{"StopStubborn", testStopStubborn},
		{"Restart", testRestart},
		{"RestartPolicies", testRestartPolicies},
		{"RestartEvents", testRestartEvents},
		{"StopWhileRestarting", testStopWhileRestarting},
		{"StopEndsPolicy", testStopEndsPolicy},
		{"UserRestart", testUserRestart},
		{"Pause", testPause},
		{"Rename", testRename},
		{"Top", testTop},
		{"Stats", testStats},
		{"Update", testUpdate},
		{"Prune", testPrune},
		{"Size", testSize},
		{"Remove", testRemove},
		{"AutoRemove", testAutoRemove},
		{"Events", testEvents},
		{"EventsRecalled", testEventsRecalled},
		{"EventsAnnounced", testEventsAnnounced},
		{"EventsTooSlow", testEventsTooSlow},
		{"Exec", testExec},
		{"ExecMissing", testExecMissing},
		{"ExecBroken", testExecBroken},
		{"ExecDetach", testExecDetach},
		{"ExecOutlives", testExecOutlives},
		{"AttachBefore", testAttachBefore},
		{"AttachStdin", testAttachStdin},
		{"AttachTwice", testAttachTwice},
		{"AttachDetach", testAttachDetach},
		{"AttachRemoved", testAttachRemoved},
		{"Archives", testArchives},
		{"ArchivesBadInput", testArchivesBadInput},
		{"MoveFiles", testMoveFiles},
		{"MoveLog", testMoveLog},
		{"FindTaskByHostname", testFindTaskByHostname},
		{"Commit", testCommit},
		{"CommitBadInput", testCommitBadInput},
		{"Healthy", testHealthy},
		{"Unhealthy", testUnhealthy},
		{"HealthProbeHangs", testProbeHangs},
		{"HealthProbeOnRequest", testProbeOnRequest},
		{"HealthPaused", testProbePaused},
		{"HealthBadInput", testHealthBadInput},
		{"Volumes", testVolumes},
		{"VolumesOfContainers", testVolumesOfContainers},
		{"VolumesFrom", testVolumesFrom},
		{"VolumesPrune", testVolumesPrune},
		{"VolumesBadInput", testVolumesBadInput},
		{"Files", testFiles},
		{"Ports", testPorts},
		{"Networks", testNetworks},
		{"NetworksOfContainers", testNetworksOfContainers},
		{"NetworksPrune", testNetworksPrune},
		{"Join", testJoin},
		{"Links", testLinks},
		{"BadOptions", testBadOptions},
		{"Pull", testPull},
		{"ImageInUse", testImageInUse},
		{"NoSuchImage", testNoSuchImage},
		{"TagImage", testTagImage},
		{"ImageFilters", testImageFilters},
		{"ImageHistory", testImageHistory},
		{"ImagePlatforms", testImagePlatforms},
		{"PruneImages", testPruneImages},
		{"SaveAndLoad", testSaveAndLoad},
		{"ImportImage", testImportImage},
		{"Push", testPush},
		{"ImageEvents", testImageEvents},
		{"DiskUsage", testDiskUsage},
		{"Usage", testUsage},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			f := open(t)
			test.do(&suite{T: t, Fixture: f, ctx: ctx})
		})
	}
}

// suite holds the state of one running test.
type suite struct {
	*testing.T
	Fixture
	ctx context.Context
}

func (s *suite) create(spec engine.Spec, steps ...string) string {
	s.Helper()
	if spec.Config == nil {
		spec.Config = &container.Config{}
	}

	if spec.Config.Image == "" {
		spec.Config.Image = s.Image
	}

	if spec.HostConfig == nil {
		spec.HostConfig = &container.HostConfig{}
	}

	if spec.HostConfig.NetworkMode == "" {
		spec.HostConfig.NetworkMode = "none"
	}

	spec.Config.Entrypoint, spec.Config.Cmd = []string{""}, s.Command(steps...)
	id, _, err := s.Engine.Create(s.ctx, spec)
	if err != nil {
		s.Fatalf("create: %v", err)
	}

	s.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		if err := s.Engine.Remove(ctx, id, true); err != nil && !errdefs.IsNotFound(err) {
			s.Errorf("clean up: %v", err)
		}
	})
	return id
}

func (s *suite) start(id string) {
	s.Helper()
	if err := s.Engine.Start(s.ctx, id); err != nil {
		s.Fatalf("start: %v", err)
	}
}

func (s *suite) run(steps ...string) string {
	s.Helper()
	id := s.create(engine.Spec{}, steps...)
	s.start(id)
	return id
}

// startSleeper starts a container that waits for signals, and returns once it is ready for them.
func (s *suite) startSleeper(spec engine.Spec) string {
	s.Helper()
	id := s.create(spec, "print ready", "sleep")
	s.start(id)
	s.waitForLines(id, 1)
	return id
}

// waitForLines waits until the container has logged n lines.
func (s *suite) waitForLines(id string, n int) {
	s.Helper()
	s.waitFor("the container is ready", func() bool { return len(s.logLines(id, fullLog)) == n })
}

func (s *suite) wait(id string) int {
	s.Helper()
	ch, err := s.Engine.Wait(s.ctx, id, container.WaitConditionNotRunning)
	if err != nil {
		s.Fatalf("wait: %v", err)
	}
	return s.exitCode(ch)
}

func (s *suite) exitCode(ch <-chan engine.WaitResult) int {
	s.Helper()
	r := <-ch
	if r.Err != nil {
		s.Fatalf("wait: %v", r.Err)
	}
	return r.ExitCode
}

func (s *suite) inspect(id string) *container.InspectResponse {
	s.Helper()
	i, err := s.Engine.Inspect(s.ctx, id)
	if err != nil {
		s.Fatalf("inspect: %v", err)
	}
	return i
}

// logLines returns the container's log with each line prefixed by "out: " or "err: ".
func (s *suite) logLines(id string, o engine.LogOptions) []string {
	s.Helper()
	var got []string
	err := s.Engine.Logs(s.ctx, id, o, func(l engine.LogLine) error {
		prefix := map[string]string{"stdout": "out: ", "stderr": "err: "}[l.Stream]
		got = append(got, prefix+strings.TrimSuffix(string(l.Line), "\n"))
		return nil
	})
	if err != nil {
		s.Fatalf("logs: %v", err)
	}

	return got
}

// cleanupContext returns a context that is still live during the test's cleanup.
func (s *suite) cleanupContext() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	s.Cleanup(cancel)
	return ctx
}

// wantErr checks that err has the given class and contains message.
func (s *suite) wantErr(err error, class func(error) bool, message string) {
	s.Helper()
	if err == nil || !class(err) || !strings.Contains(err.Error(), message) {
		s.Errorf("error = %v; want %q and its class", err, message)
	}
}

func (s *suite) list(all bool, filters map[string][]string) []string {
	s.Helper()
	list, err := s.Engine.List(s.ctx, engine.ListOptions{All: all, Filters: filters})
	if err != nil {
		s.Fatalf("list %v: %v", filters, err)
	}

	names := []string{}
	for _, c := range list {
		names = append(names, strings.TrimPrefix(c.Names[0], "/"))
	}

	return names
}

func (s *suite) equal(what string, got, want any) {
	s.Helper()
	if d := cmp.Diff(want, got); d != "" {
		s.Errorf("%s (-want +got):\n%s", what, d)
	}
}

// waitFor polls until cond returns true, failing at the test's timeout.
func (s *suite) waitFor(what string, cond func() bool) {
	s.Helper()
	t := time.NewTicker(10 * time.Millisecond)
	defer t.Stop()
	for !cond() {
		select {
		case <-t.C:
		case <-s.ctx.Done():
			s.Fatalf("never true: %s", what)
		}
	}
}

var fullLog = engine.LogOptions{Stdout: true, Stderr: true, Tail: -1}
