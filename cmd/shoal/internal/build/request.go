package build

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/source"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// maxSilence is how long a node that builds may send nothing.
	maxSilence = 12 * shoalapi.BuildHeartbeat
	// maxEventSize limits a line of a build's response, in bytes.
	maxEventSize = 16 << 20
	// sendBufferSize is the size of the pieces in which a context is sent, in bytes.
	sendBufferSize = 256 << 10
)

// request is one build on one node.
type request struct {
	nodeID string
	build  shoalapi.Build
	tree   *source.Tree // nil for a remote context
	// isPartial means that the tree has only what the Dockerfile names.
	isPartial bool
	step      *progress.Step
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

// nodeCli sends the requests of package daemon to one node.
type nodeCli struct {
	command.Cli
	nodeID string
}

func (c nodeCli) Header() http.Header { return http.Header{shoalapi.HeaderNode: {c.nodeID}} }

// run builds, and returns the digest of the image and the hash of the files as they were sent.
func (r *request) run(ctx context.Context, cli command.Cli) (digest, treeHash string, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	silence := time.AfterFunc(maxSilence, func() {
		cancel(fmt.Errorf("the node has sent nothing for %s: deploy again", progress.Seconds(maxSilence)))
	})
	defer silence.Stop()

	// Compressing takes longer than sending to this machine.
	host := cli.DockerEndpoint().Host
	compress := !strings.HasPrefix(host, "unix:")

	body, pipe := io.Pipe()
	sent := make(chan string, 1)
	go func() {
		hash, err := r.writeBody(pipe, compress)
		if err != nil && !errors.Is(err, io.ErrClosedPipe) {
			cancel(err) // a local file is at fault
		}

		pipe.CloseWithError(err)
		sent <- hash
	}()

	resp, err := daemon.Do(ctx, nodeCli{cli, r.nodeID}, http.MethodPost, shoalapi.PathBuild, "", body)
	if err == nil {
		digest, err = r.follow(resp.Body, func() { silence.Reset(maxSilence) })
		resp.Body.Close()
	} else {
		err = refusedError{err}
	}

	body.Close()
	treeHash = <-sent
	if ctx.Err() != nil {
		return "", "", context.Cause(ctx)
	}

	return digest, treeHash, err
}

// writeBody writes the request and the context, and returns the hash of that.
func (r *request) writeBody(w io.Writer, compress bool) (treeHash string, err error) {
	head, err := json.Marshal(r.build)
	if err != nil {
		return "", err
	}
	if _, err := w.Write(head); err != nil || r.tree == nil {
		return "", err
	}

	buffered := bufio.NewWriterSize(w, sendBufferSize)
	counter := &sendCounter{w: buffered, step: r.step, total: r.tree.Size}
	archive := tar.NewWriter(counter)
	finish := []func() error{archive.Close, buffered.Flush}
	if compress {
		zipped, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // the level is valid
		counter.w, finish = zipped, []func() error{archive.Close, zipped.Close, buffered.Flush}
	}

	// BuildKit knows an archive by a short first entry.
	if err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "./", Mode: 0o755}); err != nil {
		return "", err
	}

	treeHash, err = r.tree.Pack(archive, nil)
	for _, step := range finish {
		if err == nil {
			err = step()
		}
	}

	return treeHash, err
}

// sendCounter shows how much of a context has been sent.
type sendCounter struct {
	w                  io.Writer
	step               *progress.Step
	sent, shown, total int64
}

func (c *sendCounter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.sent += int64(n)
	if c.sent-c.shown > sendBufferSize {
		c.shown = c.sent
		c.step.Status("sent %s of %s", source.FormatSize(min(c.sent, c.total)), source.FormatSize(c.total))
	}

	return n, err
}

// follow shows the events of a build until the last, and returns its digest. It calls onEvent for each.
func (r *request) follow(events io.Reader, onEvent func()) (digest string, err error) {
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
		case r.isPartial && inheritedRead.MatchString(e.Step):
			return "", errNeedsAll
		case e.WaitsFor != "":
			fmt.Fprintf(r.step, "Waiting for %s: a node builds one image at a time\n", e.WaitsFor)
		case e.Step != "":
			r.step.Status("%s", e.Step)
			fmt.Fprintln(r.step, e.Step)
		case e.Status != "":
			r.step.Status("%s", e.Status)
		default:
			fmt.Fprint(r.step, e.Output)
		}
	}

	return "", errors.New("the connection to the node broke off: deploy again")
}
