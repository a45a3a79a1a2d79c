package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/go-runc"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/crun"
)

// ociRuntime has the OCI runtime work on one container, through runc's command line. After create, it is safe for
// concurrent use.
type ociRuntime struct {
	launcher *launcher
	program  string
	root     string // of the runtime's records
	systemd  bool
	id       string
	bundle   string

	state *runtimeState // nil if there are no shortcuts
}

func (r *ociRuntime) isCrun() bool { return filepath.Base(r.program) == crun.Name }

// create creates the container's main process, which waits for start.
func (r *ociRuntime) create(ctx context.Context, s *streams) (*child, error) {
	cmd := command{args: []string{"create", "--bundle", r.bundle}}
	process, err := r.spawn(ctx, cmd, s, filepath.Join(r.bundle, "init.pid"))
	if err != nil {
		return nil, err
	}

	r.state = r.readState()
	if r.state != nil && r.systemd {
		r.state.scopeFile = findScopeFile(transientUnitsDir, r.state.cgroups)
	}
	return process, nil
}

func (r *ociRuntime) start(ctx context.Context) error {
	if r.startDirectly() {
		return nil
	}
	return r.call(ctx, "start", r.id)
}

// delete removes a container whose processes have exited, if the runtime still knows it.
func (r *ociRuntime) delete(ctx context.Context) error {
	if r.deleteDirectly() {
		return nil
	}

	if err := r.call(ctx, "delete", r.id); err != nil && !strings.Contains(err.Error(), "does not exist") {
		return err
	}
	return nil
}

// exec starts another process in the container.
func (r *ociRuntime) exec(ctx context.Context, spec *specs.Process, s *streams) (*child, error) {
	data, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	if r.isCrun() {
		return r.execWithCrun(ctx, data, spec.OOMScoreAdj, s)
	}

	path := r.scratchPath()
	defer os.Remove(path)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		return nil, err
	}

	return r.spawnExec(ctx, command{args: []string{"exec", "--detach", "--process", path}}, s)
}

func (r *ociRuntime) spawnExec(ctx context.Context, cmd command, s *streams) (*child, error) {
	pidFile := r.scratchPath()
	defer os.Remove(pidFile)
	return r.spawn(ctx, cmd, s, pidFile)
}

// update changes the container's limits, given as JSON. They are adapted to crun here, because after a downgrade the
// daemon does not.
func (r *ociRuntime) update(ctx context.Context, pid int, limits []byte) (err error) {
	var lifts []crun.Lift
	if r.isCrun() {
		limits, lifts, err = crun.AdaptUpdate(limits)
		if err != nil {
			return err
		}
	}

	input, err := r.scratchFile()
	if err != nil {
		return err
	}
	defer input.Close()

	if _, err := input.WriteAt(limits, 0); err != nil {
		return err
	}
	if err := r.run(ctx, command{args: []string{"update", "--resources=-", r.id}, stdin: input}); err != nil {
		return err
	}

	return liftLimits(pid, lifts)
}

// listPids returns all processes of the container.
func (r *ociRuntime) listPids(ctx context.Context) (pids []uint32, err error) {
	output, err := r.scratchFile()
	if err != nil {
		return nil, err
	}
	defer output.Close()

	if err := r.run(ctx, command{args: []string{"ps", "--format", "json", r.id}, stdout: output}); err != nil {
		return nil, err
	}
	if _, err := output.Seek(0, 0); err != nil {
		return nil, err
	}

	err = json.NewDecoder(output).Decode(&pids)
	return pids, err
}

// spawn runs a command that leaves a process behind, and returns that process with s connected to it.
func (r *ociRuntime) spawn(ctx context.Context, cmd command, s *streams, pidFile string) (*child, error) {
	exits := r.launcher.reaper.watch()
	defer exits.close()

	s.passTo(&cmd)
	cmd.args = append(cmd.args, "--pid-file", pidFile, r.id)
	if err := r.run(ctx, cmd); err != nil {
		return nil, err
	}

	pid, err := runc.ReadPidFile(pidFile)
	if err != nil || pid <= 0 {
		return nil, fmt.Errorf("%s has left no PID: %w", r.program, cmp.Or(err, os.ErrInvalid))
	}

	process := exits.adopt(pid)
	if err := s.connect(); err != nil {
		process.kill()
		return nil, err
	}

	return process, nil
}

func (r *ociRuntime) call(ctx context.Context, args ...string) error {
	return r.run(ctx, command{args: args})
}

// run runs the runtime. Each run has a log of its own, so that no error is taken for another's and none pile up.
func (r *ociRuntime) run(ctx context.Context, cmd command) error {
	logPath := r.scratchPath()
	defer os.Remove(logPath)

	global := []string{"--root", r.root, "--log", logPath, "--log-format", "json"}
	if r.systemd {
		global = append(global, "--systemd-cgroup")
	}

	cmd.args = slices.Concat(global, cmd.args)
	code, err := r.launcher.run(ctx, r.program, cmd)
	if err != nil || code == 0 {
		return err
	}

	return &runtimeError{program: r.program, code: code, message: readLastError(logPath)}
}

// scratchPath returns an unused path in the bundle.
func (r *ociRuntime) scratchPath() string { return filepath.Join(r.bundle, "tmp-"+rand.Text()) }

// scratchFile returns an empty file without a name.
func (r *ociRuntime) scratchFile() (*os.File, error) {
	path := r.scratchPath()
	defer os.Remove(path)
	return os.Create(path)
}

// runtimeError is a failure that the runtime has reported. Its words are containerd's, which Docker's users know.
type runtimeError struct {
	program string
	code    int
	message string // may be empty
}

func (e *runtimeError) Error() string {
	text := fmt.Sprintf("%s did not terminate successfully: exit status %d", e.program, e.code)
	if e.message == "" {
		return text
	}
	return text + ": " + e.message
}

// verbError returns the error for a failed verb of the runtime. It keeps only the runtime's message, if there is one.
func verbError(verb string, err error) error {
	if reported, ok := errors.AsType[*runtimeError](err); ok && reported.message != "" {
		err = errors.New(reported.message)
	}
	return fmt.Errorf("OCI runtime %s failed: %w", verb, err)
}

// readLastError returns the last error in a runtime's log, or "".
func readLastError(path string) (message string) {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()

	for decoder := json.NewDecoder(f); ; {
		var entry struct{ Level, Msg string }
		if decoder.Decode(&entry) != nil {
			return message
		}

		if entry.Level == "error" {
			message = strings.TrimSpace(entry.Msg)
		}
	}
}
