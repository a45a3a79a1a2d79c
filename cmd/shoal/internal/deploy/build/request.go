package build

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// maxSilence is how long a node that builds may send nothing.
	maxSilence = time.Minute
	// maxEventSize limits a line of a build's response, in bytes.
	maxEventSize = 16 << 20
)

// request is one build on one node.
type request struct {
	nodeID  string
	purpose url.Values // the stack and the service
	build   shoalapi.Build
	tree    *source.Tree // empty for a remote context
	// isPartial means that the tree has only what the Dockerfile names.
	isPartial bool
	step      *progress.Step
	out       *progress.Printer // for warnings, which outlast the step
}

// refusedError is the answer of a node that has not begun a build. Another may be asked.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

// failedError is the answer of a node whose build has failed.
type failedError struct{ *shoalapi.BuildFailure }

func (e failedError) Error() string { return e.Message }

// errNeedsAll ends a build from a partial tree whose base image turns out to read the context too.
var errNeedsAll = errors.New("the base image reads the context")

// inheritedRead matches the name of such a step.
var inheritedRead = regexp.MustCompile(`(?i)^\[[^\]]*\] ONBUILD (COPY|ADD|RUN --)`)

// run builds, and returns the digest of the image.
func (r *request) run(ctx context.Context, cli command.Cli) (digest string, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	silence := time.AfterFunc(maxSilence, func() {
		cancel(fmt.Errorf("the node has sent nothing for %s: deploy again", progress.Seconds(maxSilence)))
	})
	defer silence.Stop()

	// Compressing takes longer than sending to this machine.
	header := http.Header{shoalapi.HeaderNode: {r.nodeID}}
	compress := !strings.HasPrefix(cli.DockerEndpoint().Host, "unix:")
	if compress {
		header.Set("Content-Encoding", "gzip")
	}

	body, pipe := io.Pipe()
	up := newUpload(pipe, compress, r.tree, r.step)
	var sender sync.WaitGroup
	sender.Go(func() {
		err := up.send(ctx, r.build)
		if !errors.Is(err, io.ErrClosedPipe) {
			cancel(err) // a local file is at fault, unless the build has ended
		}
		pipe.CloseWithError(err)
	})

	path := shoalapi.PathBuild + "?" + r.purpose.Encode()
	resp, err := daemon.Do(ctx, daemon.WithHeader(cli, header), http.MethodPost, path, "", body)
	if err == nil {
		digest, err = r.follow(resp.Body, up, func() { silence.Reset(maxSilence) })
		resp.Body.Close()
	} else {
		err = refusedError{err}
	}

	err = cmp.Or(context.Cause(ctx), err)
	cancel(nil)
	body.Close()
	sender.Wait()
	return digest, err
}

// follow shows the events of a build until the last, and returns its digest. It calls onEvent for each.
func (r *request) follow(events io.Reader, up *upload, onEvent func()) (digest string, err error) {
	lines := bufio.NewScanner(events)
	lines.Buffer(nil, maxEventSize)
	for lines.Scan() {
		onEvent()

		var e shoalapi.BuildEvent
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			break // the line was cut off
		}

		switch {
		case e.Digest != "":
			return e.Digest, nil
		case e.Failure != nil:
			return "", failedError{e.Failure}
		case e.Needs != nil:
			if err := up.ask(*e.Needs); err != nil {
				return "", err
			}
		case r.isPartial && inheritedRead.MatchString(e.Step):
			return "", errNeedsAll
		case e.WaitsFor != "":
			fmt.Fprintf(r.step, "Waiting for %s: a node builds one image at a time\n", e.WaitsFor)
		case e.Warning != "":
			r.out.Warnf("%s", e.Warning)
		case e.Step != "":
			fmt.Fprintln(r.step, e.Step)
			r.step.Status("%s", e.Step)
		case e.Status != "":
			r.step.Status("%s", e.Status)
		default:
			fmt.Fprint(r.step, e.Output)
		}
	}

	return "", errors.New("the connection to the node broke off: deploy again")
}
