package doctor

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// ContainerTrialTimeout limits a [ContainerTrial], which normally takes under a second, without its cleanup.
	ContainerTrialTimeout = time.Minute
	cleanupTimeout        = 20 * time.Second
	execPollInterval      = 20 * time.Millisecond

	// trialProgram is the only file of a trial's image.
	trialProgram = "/shoal-init"
	// maxResponseSize limits a response of the Engine API, in bytes.
	maxResponseSize = 1 << 20
)

// ContainerTrial is the check "container". It uses only Docker's API, so it can try a daemon of any version.
type ContainerTrial struct {
	// Name names the image and the container. Trials of one name must not overlap; each removes what a killed one left.
	Name string
	// Engine reaches the daemon's API, whatever a request's host.
	Engine http.RoundTripper
	// Init is the content of this version's shoal-init.
	Init []byte
}

// TryContainer starts a container with each of the daemon's runtimes, executes a command in it, and removes all again.
// It ignores the cancellation of ctx, since the daemon might complete an abandoned request after the cleanup.
func (h *Host) TryContainer(ctx context.Context, t ContainerTrial) []Finding {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ContainerTrialTimeout)
	defer cancel()

	_ = t.cleanUp(ctx) // whatever stays makes the trial fail
	findings := t.tryRuntimes(ctx)
	if err := t.cleanUp(ctx); err != nil {
		remedy := fmt.Sprintf("shoal rm --force %s; shoal rmi %[1]s", t.Name)
		findings = append(findings, finding(CheckContainer, Warning, remedy, "cleaning up: %s", err)...)
	}

	return findings
}

func (t ContainerTrial) tryRuntimes(ctx context.Context) []Finding {
	const readLog = "journalctl -u shoal"

	var info system.Info
	if err := t.call(ctx, "GET /info", nil, &info); err != nil {
		return finding(CheckContainer, Failure, readLog, "asking for the runtimes: %s", err)
	}
	if err := t.importImage(ctx); err != nil {
		return finding(CheckContainer, Failure, readLog, "making an image: %s", err)
	}

	program := func(runtime string) string { return path.Base(cmp.Or(info.Runtimes[runtime].Path, runtime)) }
	var worked []string
	var warnings []Finding
	needed, optional := runtimesToTry(info)
	for _, runtime := range slices.Concat(needed, optional) {
		used, err := t.tryRuntime(ctx, runtime)
		if removeErr := t.removeContainer(ctx); err == nil && removeErr != nil {
			err = fmt.Errorf("it cannot be removed: %w", removeErr)
		}

		switch {
		case err == nil && runtime == "crun" && used != runtime: // runc runs whatever crun refuses
			warnings = append(warnings, t.explainCrunFailure(ctx)...)
		case err == nil:
			worked = append(worked, program(runtime))
		case errors.Is(err, errCreate) && isStatus(err, http.StatusBadRequest) && isAlias(info, runtime):
		case !slices.Contains(needed, runtime):
			warnings = append(warnings, finding(CheckContainer, Warning, readLog, "with %s, %s", runtime, err)...)
		case runtime == "crun":
			return finding(CheckContainer, Failure, readLog,
				`with crun, %s; runc works, and "default-runtime": "runc" in daemon.json selects it`, err)
		default:
			return finding(CheckContainer, Failure, readLog, "with %s, %s", program(runtime), err)
		}

		if ctx.Err() != nil {
			break // a runtime that hung has used up the time
		}
	}

	if len(warnings) > 0 {
		return warnings
	}

	return okFinding(CheckContainer, "ran with %s", text.List(worked))
}

// runtimesToTry returns the runtimes that run containers which name none, and those that daemon.json adds.
func runtimesToTry(info system.Info) (needed, optional []string) {
	needed = slices.Compact([]string{"runc", cmp.Or(info.DefaultRuntime, "runc")})
	for _, name := range slices.Sorted(maps.Keys(info.Runtimes)) {
		if name != "crun" && !slices.Contains(needed, name) { // crun is listed even where it does not suit the host
			optional = append(optional, name)
		}
	}

	return needed, optional
}

// isAlias reports whether a runtime may be only the value of "runtime" in daemon.json. That is listed under its own
// name, but runs as "runc".
func isAlias(info system.Info, runtime string) bool {
	return runtime != "runc" && info.Runtimes[runtime].Path == runtime
}

func (t ContainerTrial) importImage(ctx context.Context) error {
	return t.upload(ctx, "POST /images/create?fromSrc=-&repo="+t.Name, map[string][]byte{trialProgram[1:]: t.Init})
}

// upload sends an archive of executable files to a route that answers with a stream of progress messages.
func (t ContainerTrial) upload(ctx context.Context, route string, files map[string][]byte) error {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for name, content := range files {
		_ = w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}) // Close tells
		_, _ = w.Write(content)
	}
	if err := w.Close(); err != nil {
		return err
	}

	output, err := t.send(ctx, route, "application/x-tar", archive.Bytes())
	for line := range bytes.Lines(output) {
		var message struct{ ErrorDetail struct{ Message string } }
		if json.Unmarshal(line, &message) == nil && message.ErrorDetail.Message != "" {
			return errors.New(message.ErrorDetail.Message)
		}
	}

	return err
}

var errCreate = errors.New("none can be created")

// tryRuntime runs a container with the default profiles and network, and returns the runtime that the daemon has used.
// The container ends by itself if nobody is left to remove it.
func (t ContainerTrial) tryRuntime(ctx context.Context, runtime string) (used string, err error) {
	request := container.CreateRequest{
		Config:     &container.Config{Image: t.Name, Cmd: idleCommand(ContainerTrialTimeout)},
		HostConfig: &container.HostConfig{Runtime: runtime, LogConfig: container.LogConfig{Type: "none"}},
	}
	if err := t.call(ctx, "POST /containers/create?name="+t.Name, request, nil); err != nil {
		return "", fmt.Errorf("%w: %w", errCreate, err)
	}
	if err := t.call(ctx, "POST /containers/"+t.Name+"/start", nil, nil); err != nil {
		return "", fmt.Errorf("none starts: %w", err)
	}

	execErr := t.tryExec(ctx)
	var c container.InspectResponse
	err = t.call(ctx, "GET /containers/"+t.Name+"/json", nil, &c)
	switch {
	case c.State != nil && !c.State.Running:
		return "", fmt.Errorf("it exits at once, with code %d", c.State.ExitCode)
	case execErr != nil:
		return "", fmt.Errorf("exec fails: %w", execErr)
	case err != nil || c.HostConfig == nil:
		return runtime, err
	}

	return cmp.Or(c.HostConfig.Runtime, runtime), nil
}

func idleCommand(d time.Duration) []string {
	return []string{trialProgram, "--idle", fmt.Sprint(int(d.Seconds()))}
}

func (t ContainerTrial) tryExec(ctx context.Context) error {
	var created container.ExecCreateResponse
	request := container.ExecCreateRequest{Cmd: idleCommand(0)}
	if err := t.call(ctx, "POST /containers/"+t.Name+"/exec", request, &created); err != nil {
		return err
	}

	start := container.ExecStartRequest{Detach: true}
	if err := t.call(ctx, "POST /exec/"+created.ID+"/start", start, nil); err != nil {
		return err
	}

	for {
		var state container.ExecInspectResponse
		switch err := t.call(ctx, "GET /exec/"+created.ID+"/json", nil, &state); {
		case err != nil:
			return err
		case state.Running || state.ExitCode == nil:
			_ = wait.Sleep(ctx, execPollInterval) // the next call reports the deadline
		case *state.ExitCode != 0:
			return fmt.Errorf("exit code %d", *state.ExitCode)
		default:
			return nil
		}
	}
}

// cleanUp removes the container and the image, whichever exist, also after the deadline of ctx.
func (t ContainerTrial) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()

	if err := t.removeContainer(ctx); err != nil {
		return err
	}

	return t.remove(ctx, "/images/"+t.Name)
}

func (t ContainerTrial) removeContainer(ctx context.Context) error {
	return t.remove(ctx, "/containers/"+t.Name+"?force=1")
}

func (t ContainerTrial) remove(ctx context.Context, object string) error {
	if err := t.call(ctx, "DELETE "+object, nil, nil); !isStatus(err, http.StatusNotFound) {
		return err
	}

	return nil
}

// call sends in, unless it is nil, to a route such as "GET /info", and decodes the response into any out.
func (t ContainerTrial) call(ctx context.Context, route string, in, out any) error {
	var body []byte
	if in != nil {
		body, _ = json.Marshal(in) // the API's types always encode
	}

	data, err := t.send(ctx, route, "application/json", body)
	if err != nil || out == nil {
		return err
	}

	return json.Unmarshal(data, out)
}

func (t ContainerTrial) send(ctx context.Context, route, contentType string, body []byte) ([]byte, error) {
	method, target, _ := strings.Cut(route, " ")
	req, err := http.NewRequestWithContext(ctx, method, "http://shoald"+target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", contentType)
	resp, err := t.Engine.RoundTrip(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, errors.New("the daemon does not answer in time")
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	if err != nil || resp.StatusCode < http.StatusBadRequest {
		return data, err
	}

	refusal := &apiError{Message: resp.Status, status: resp.StatusCode}
	_ = json.Unmarshal(data, refusal) // the status stands in for a message
	return nil, refusal
}

// apiError is a daemon's refusal.
type apiError struct {
	Message string
	status  int
}

func (e *apiError) Error() string { return e.Message }

func isStatus(err error, status int) bool {
	var refusal *apiError
	return errors.As(err, &refusal) && refusal.status == status
}
