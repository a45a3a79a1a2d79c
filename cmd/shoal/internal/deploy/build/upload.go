package build

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// sendBufferSize is the size of the pieces in which a context is sent, in bytes.
const sendBufferSize = 256 << 10

// upload writes the body of a build's request; see [shoalapi.PathBuild].
type upload struct {
	tree  *source.Tree
	step  *progress.Step
	asked chan int // the indexes of the files that the node waits for

	out      io.Writer
	buffered *bufio.Writer
	zipped   *gzip.Writer // nil if the body is plain

	sent, shown int64 // bytes of content
}

func newUpload(w io.Writer, compress bool, tree *source.Tree, step *progress.Step) *upload {
	u := &upload{tree: tree, step: step, asked: make(chan int, len(tree.Entries))}
	u.buffered = bufio.NewWriterSize(w, sendBufferSize)
	u.out = u.buffered
	if compress {
		u.zipped, _ = gzip.NewWriterLevel(u.buffered, gzip.BestSpeed) // the level is valid
		u.out = u.zipped
	}
	return u
}

// ask notes that the node needs a file. It does not wait, so that the node's events go on being read.
func (u *upload) ask(index int) error {
	if index < 0 || index >= len(u.tree.Entries) || !u.tree.Entries[index].Mode.IsRegular() ||
		len(u.asked) == cap(u.asked) {
		return fmt.Errorf("the node asks for entry %d of the context, which is not to be sent", index)
	}

	u.asked <- index
	return nil
}

// send writes the request and the list of files, and then the files that are asked for, until ctx ends.
func (u *upload) send(ctx context.Context, build shoalapi.Build) error {
	err := u.sendList(build)
	for beat := time.Tick(shoalapi.BuildHeartbeat); err == nil; {
		if len(u.asked) == 0 {
			if err := u.flush(); err != nil {
				return err
			}
		}

		select {
		case index := <-u.asked:
			err = u.sendFile(index)
		case <-beat:
			_, err = io.WriteString(u.out, "\n")
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}

	return err
}

func (u *upload) sendList(build shoalapi.Build) error {
	lines := json.NewEncoder(u.out)
	build.Files = len(u.tree.Entries)
	if err := lines.Encode(build); err != nil {
		return err
	}

	for i, e := range u.tree.Entries {
		if !utf8.ValidString(e.Path) || !utf8.ValidString(e.Link) {
			return fmt.Errorf("the name of %q is not in UTF-8: rename it, or add it to .dockerignore", e.Path)
		}

		file := shoalapi.BuildFile{
			Path: e.Path,
			Mode: e.Mode,
			Time: e.ModTime.Unix(),
			Size: e.Size,
			Link: e.Link,
		}
		if e.Size > 0 {
			file.Sum = u.tree.Sum(i)[:8]
		}

		if err := lines.Encode(file); err != nil {
			return err
		}
	}

	return nil
}

func (u *upload) sendFile(index int) error {
	if _, err := u.out.Write([]byte{shoalapi.BuildFileStart}); err != nil {
		return err
	}
	if err := u.tree.WriteFile(u, index); err != nil {
		return err
	}

	_, err := u.out.Write([]byte{shoalapi.BuildFileEnd})
	return err
}

// Write sends content, and shows how much has been sent.
func (u *upload) Write(p []byte) (int, error) {
	n, err := u.out.Write(p)
	u.sent += int64(n)
	if u.sent-u.shown > sendBufferSize {
		u.shown = u.sent
		u.step.Status("sent %s of at most %s", text.Size(u.sent), text.Size(u.tree.Size))
	}

	return n, err
}

func (u *upload) flush() error {
	if u.zipped != nil {
		if err := u.zipped.Flush(); err != nil {
			return err
		}
	}
	return u.buffered.Flush()
}
