package upload

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/klauspost/compress/gzip"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

// sendBufferSize keeps small files from being sent one by one, in bytes.
const sendBufferSize = 256 << 10

// remote is a lasting folder's volume on one node.
type remote struct {
	cli           command.Cli
	stack, volume string
	node          shoalapi.Builder
	// id is that of the volume, or "" while the swarm does not track it.
	id string
}

func (r remote) address(route shoalapi.Pattern) (command.Cli, string) {
	cli := daemon.WithHeader(r.cli, http.Header{shoalapi.HeaderNode: {r.node.ID}})
	return cli, route.For(r.stack) + "?volume=" + url.QueryEscape(r.volume)
}

// post sends a value of package filelist. The caller closes the response.
func (r remote) post(ctx context.Context, route shoalapi.Pattern, request any) (io.ReadCloser, error) {
	var body bytes.Buffer
	if err := filelist.Encode(&body, request); err != nil {
		return nil, err
	}

	cli, path := r.address(route)
	response, err := daemon.Do(ctx, cli, http.MethodPost, path, filelist.MediaType, &body)
	if err != nil {
		return nil, daemon.WithoutPreamble(err)
	}
	return response.Body, nil
}

// change is [remote.post] for a request without an answer.
func (r remote) change(ctx context.Context, route shoalapi.Pattern, request any) error {
	response, err := r.post(ctx, route, request)
	if err != nil {
		return err
	}
	return response.Close()
}

// ask returns the node's answer. A volume that the node lacks counts as empty.
func (r remote) ask(ctx context.Context, q filelist.Query) (state filelist.State, _ error) {
	response, err := r.post(ctx, shoalapi.PathFolderState, q)
	if errdefs.IsNotFound(err) {
		state.Present, state.Received = make([]filelist.Present, len(q.Probes)), make([]int64, len(q.Probes))
		state.IsMissing = true
		return state, nil
	}
	if err != nil {
		return state, err
	}
	defer response.Close()

	err = filelist.Decode(response, &state)
	if err == nil && (len(state.Present) != len(q.Probes) || len(state.Received) != len(q.Probes)) {
		err = fmt.Errorf("node %s has not answered for each file", r.node.Name)
	}
	return state, err
}

// fileUpload is a file that a node lacks, or lacks the rest of. Its entry's path is that in the node's folder.
type fileUpload struct {
	filelist.Entry
	localPath string
	offset    int64
}

// upload gives the node the content of files. free is the room on its disk, or 0 if that is unknown.
func (r remote) upload(ctx context.Context, out *progress.Printer, name string, files []fileUpload, free int64) error {
	var size int64
	for _, f := range files {
		size += f.Size - f.offset
	}
	if free > 0 && size > free {
		return fmt.Errorf("%s needs %s on %s, which has %s free", name, text.Size(size), r.node.Name, text.Size(free))
	}

	step := out.StartQuietly("Sending " + name + " to " + r.node.Name)
	defer step.End("")

	cli, path := r.address(shoalapi.PathFolderUpload)
	response, err := postArchive(ctx, cli, path, newMeter(step, size), func(w io.Writer) error {
		archive, buffer := tar.NewWriter(w), make([]byte, sendBufferSize)
		for _, f := range files {
			if err := f.write(archive, buffer); err != nil {
				return err
			}
		}
		return archive.Close()
	})
	if err != nil {
		return fmt.Errorf("%w\nThe node keeps what it has got: repeat the command to continue", daemon.WithoutPreamble(err))
	}
	return response.Body.Close()
}

func (u fileUpload) write(archive *tar.Writer, buffer []byte) error {
	file, err := os.Open(u.localPath)
	if err != nil {
		return err
	}
	defer file.Close()

	records := map[string]string{filelist.RecordSum: hex.EncodeToString([]byte(u.Content[1:]))}
	if u.offset > 0 {
		records[filelist.RecordOffset] = strconv.FormatInt(u.offset, 10)
	}

	header := &tar.Header{Name: u.Path, Size: u.Size - u.offset, PAXRecords: records}
	if err := archive.WriteHeader(header); err != nil {
		return err
	}

	// The node checks the hash.
	n, err := io.CopyBuffer(archive, io.NewSectionReader(file, u.offset, header.Size), buffer)
	if err == nil && n < header.Size {
		err = errors.New(u.localPath + " changed while it was read")
	}
	return err
}

// postArchive sends what write writes, and counts it in m. The caller closes the response's body.
func postArchive(
	ctx context.Context, cli command.Cli, path string, m *meter, write func(io.Writer) error,
) (*http.Response, error) {
	header := http.Header{}
	if h, ok := cli.(interface{ Header() http.Header }); ok {
		header = h.Header()
	}

	r, w := io.Pipe()
	buffer := bufio.NewWriterSize(w, sendBufferSize)
	var body io.Writer = buffer
	finish := func() error { return nil }
	if !strings.HasPrefix(cli.Client().DaemonHost(), "unix:") { // compression pays only on a network
		zip, _ := gzip.NewWriterLevel(buffer, gzip.BestSpeed) // the level is valid
		body, finish = zip, zip.Close
		header.Set("Content-Encoding", "gzip")
	}

	var writeErr error
	var writer sync.WaitGroup
	writer.Go(func() {
		writeErr = write(io.MultiWriter(body, m))
		if writeErr == nil {
			writeErr = finish()
		}
		if writeErr == nil {
			writeErr = buffer.Flush()
		}
		w.CloseWithError(writeErr)
	})

	response, err := daemon.Do(ctx, daemon.WithHeader(cli, header), http.MethodPost, path, "application/x-tar", r)
	r.Close()
	writer.Wait()
	if err != nil && writeErr != nil && !errors.Is(writeErr, io.ErrClosedPipe) {
		return nil, writeErr
	}
	return response, err
}

// meter shows how many bytes were written to it.
type meter struct {
	step               *progress.Step
	total, done, shown int64
}

func newMeter(step *progress.Step, total int64) *meter { return &meter{step: step, total: total} }

func (m *meter) Write(data []byte) (int, error) {
	m.done += int64(len(data))
	if m.done-m.shown > sendBufferSize {
		m.shown = m.done
		m.step.Status("%s of %s", text.Size(min(m.done, m.total)), text.Size(m.total))
	}
	return len(data), nil
}
