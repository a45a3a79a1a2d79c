package builder

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/moby/buildkit/session/filesync"
	"github.com/moby/buildkit/util/staticfs"
	"github.com/tonistiigi/fsutil"
	fstypes "github.com/tonistiigi/fsutil/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// ownDockerfile is the name under which a session serves a capped build's Dockerfile, and that of its folder.
	ownDockerfile = "Dockerfile"
	// maxAsked limits the files whose content is on its way. BuildKit has a goroutine for each.
	maxAsked = 2000
	// packetSize is the most content in one message to BuildKit, in bytes.
	packetSize = 32 << 10
)

// fileServer gives BuildKit the Dockerfile and the context of a capped build, as buildx would. BuildKit compares the
// list of files with those of the last build in its cache, and asks for the ones that differ.
//
// fsutil's own sender opens four files at a time, which would cost a round trip to the client for every four. So the
// context has a sender here, which passes on all requests at once.
type fileServer struct {
	filesync.UnimplementedFileSyncServer
	build *engine.CappedBuild

	mu     sync.Mutex // held for one transfer of the context
	failed error      // of an earlier transfer, which may have left a file half read
}

// Register implements session.Attachable.
func (s *fileServer) Register(server *grpc.Server) { filesync.RegisterFileSyncServer(server, s) }

// DiffCopy implements filesync.FileSyncServer. It ignores BuildKit's filters, since the client has chosen the files.
func (s *fileServer) DiffCopy(stream filesync.FileSync_DiffCopyServer) error {
	if slices.Contains(metadata.ValueFromIncomingContext(stream.Context(), "dir-name"), ownDockerfile) {
		folder := staticfs.NewFS()
		folder.Add(ownDockerfile, &fstypes.Stat{Mode: 0o644}, []byte(s.build.Dockerfile))
		folder.Add(ownDockerfile+".dockerignore", &fstypes.Stat{Mode: 0o644}, []byte("#\n")) // hides the context's
		return fsutil.Send(stream.Context(), stream, folder, nil)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.failed != nil {
		return s.failed
	}

	files, err := s.build.Context.List()
	if err != nil {
		return err
	}

	t := &transfer{
		stream:  stream,
		context: s.build.Context,
		files:   files,
		asked:   make(chan int, len(files)),
		shrunk:  make(chan struct{}, 1),
	}
	s.failed = t.run()
	return s.failed
}

// transfer is one run of fsutil's protocol, as its sender.
type transfer struct {
	stream  filesync.FileSync_DiffCopyServer
	context engine.BuildContext
	files   []engine.BuildFile
	asked   chan int      // the files that BuildKit waits for, in the order of their content
	shrunk  chan struct{} // wakes sendList when asked has become shorter

	sendMu sync.Mutex
}

// run returns at the first error. That ends the stream, and with it the parts that are still waiting.
func (t *transfer) run() error {
	parts := []func() error{t.sendList, t.receiveRequests, t.sendContents}
	results := make(chan error, len(parts))
	for _, part := range parts {
		go func() { results <- part() }()
	}

	for range parts {
		if err := <-results; err != nil {
			return err
		}
	}

	return nil
}

func (t *transfer) send(p *fstypes.Packet) error {
	t.sendMu.Lock()
	defer t.sendMu.Unlock()
	return t.stream.Send(p)
}

func (t *transfer) sendList() error {
	ctx := t.stream.Context()
	for _, f := range t.files {
		for len(t.asked) >= maxAsked {
			select {
			case <-t.shrunk:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}

		if err := t.send(&fstypes.Packet{Type: fstypes.PACKET_STAT, Stat: statOf(f)}); err != nil {
			return err
		}
	}

	return t.send(&fstypes.Packet{Type: fstypes.PACKET_STAT})
}

// statOf describes a file to BuildKit, which takes it for unchanged if its size and time are. So the time's
// nanoseconds, which no layer keeps, are taken from the content.
func statOf(f engine.BuildFile) *fstypes.Stat {
	var head [8]byte
	copy(head[:], f.Sum)
	nanoseconds := binary.BigEndian.Uint64(head[:]) % uint64(time.Second)

	return &fstypes.Stat{
		Path:     f.Path,
		Mode:     uint32(f.Mode),
		Size:     f.Size + int64(len(f.Link)),
		Linkname: f.Link,
		ModTime:  time.Unix(f.Time, int64(nanoseconds)).UnixNano(),
	}
}

// sumFolderModes returns a part of a context's key in the cache, under which no folder ever changes its mode: BuildKit
// would not notice. A new folder with the usual mode leaves it as it is.
func sumFolderModes(c engine.BuildContext) string {
	if c == nil {
		return ""
	}

	files, _ := c.List() // the transfer reports the error
	usual, counts := fs.ModeDir|0o755, map[fs.FileMode]int{}
	for _, f := range files {
		counts[f.Mode]++
		if f.Mode.IsDir() && counts[f.Mode] > counts[usual] {
			usual = f.Mode
		}
	}

	hash := sha256.New()
	for _, f := range files {
		if f.Mode.IsDir() && f.Mode != usual {
			fmt.Fprintf(hash, "%q %o", f.Path, f.Mode)
		}
	}
	return fmt.Sprintf("/%o-%x", usual, hash.Sum(nil))
}

func (t *transfer) receiveRequests() error {
	defer close(t.asked)
	for count := 0; ; count++ {
		p, err := t.stream.Recv()
		switch {
		case err != nil:
			return err
		case p.Type == fstypes.PACKET_FIN:
			return t.send(&fstypes.Packet{Type: fstypes.PACKET_FIN})
		case p.Type != fstypes.PACKET_REQ, int(p.ID) >= len(t.files), count >= len(t.files):
			return fmt.Errorf("receive the context: %s %s", p.Type, p.Data)
		}

		t.context.Ask(int(p.ID))
		t.asked <- int(p.ID)
	}
}

func (t *transfer) sendContents() error {
	for i := range t.asked {
		wait.Wake(t.shrunk)

		if err := t.sendContent(i); err != nil {
			return fmt.Errorf("receive %s from the client: %w", t.files[i].Path, err)
		}
	}

	return nil
}

// sendContent passes on one file. The empty packet at its end is sent only once the client has vouched for it.
func (t *transfer) sendContent(i int) error {
	if err := t.context.Receive(i, packetWriter{t, uint32(i)}); err != nil {
		return err
	}
	return t.send(&fstypes.Packet{Type: fstypes.PACKET_DATA, ID: uint32(i)})
}

// packetWriter sends the content of the file with an ID.
type packetWriter struct {
	transfer *transfer
	id       uint32
}

func (w packetWriter) Write(data []byte) (int, error) {
	for chunk := range slices.Chunk(data, packetSize) {
		if err := w.transfer.send(&fstypes.Packet{Type: fstypes.PACKET_DATA, ID: w.id, Data: chunk}); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}
