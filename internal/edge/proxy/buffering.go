package proxy

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"

	"golang.org/x/sync/semaphore"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/diskbudget"
)

const (
	// defaultMemBodyBytes is how much of one body is held in memory, as in Traefik.
	defaultMemBodyBytes = 1 << 20
	// maxHeldInMemory limits all bodies together. What fits neither there nor on the disk is passed on as it arrives.
	maxHeldInMemory = 8 << 20
	// spoolDir is on a disk, which /tmp often is not.
	spoolDir = "/var/tmp"
)

var (
	errRequestTooLarge  = errors.New("the request exceeds maxrequestbodybytes")
	errResponseTooLarge = errors.New("the response exceeds maxresponsebodybytes")
)

// bodySpace is the room for the bodies that a proxy holds.
type bodySpace struct {
	memory, disk *semaphore.Weighted
	dir          string
}

// maxHeldOnDisk returns the bodies' share of the disk.
func maxHeldOnDisk() int64 {
	disk, _ := diskbudget.Measure(spoolDir) // no file can be written there after an error
	return diskbudget.SharesOf(disk.Size).EdgeBuffers
}

func newBodySpace() bodySpace {
	return bodySpace{semaphore.NewWeighted(maxHeldInMemory), semaphore.NewWeighted(maxHeldOnDisk()), spoolDir}
}

// bufferRequest reads a request's body before next gets it. Only one of unknown length may go to disk, since nothing
// but its end tells whether it is too large.
func bufferRequest(spec *httproute.Buffering, next http.Handler) http.HandlerFunc {
	limit := int64(spec.MaxRequestBodyBytes)
	return func(w http.ResponseWriter, r *http.Request) {
		if limit > 0 && r.ContentLength > limit {
			respond(w, http.StatusRequestEntityTooLarge)
			return
		}
		if r.ContentLength == 0 {
			next.ServeHTTP(w, r)
			return
		}

		held := exchangeOf(r).newHeldBody(spec.MemRequestBodyBytes, r.ContentLength < 0)
		body, size, err := held.read(limitBody(r.Body, limit, errRequestTooLarge))
		switch {
		case errors.Is(err, errRequestTooLarge):
			respond(w, http.StatusRequestEntityTooLarge)
			return
		case err != nil:
			respond(w, http.StatusBadRequest)
			return
		case size >= 0:
			r.ContentLength, r.TransferEncoding = size, nil
		}

		r.Header.Del("Expect")
		r.Body = readCloser{body, r.Body}
		next.ServeHTTP(w, r)
	}
}

// limitResponse refuses a response that is too large. It holds only one of unknown length, and no event stream.
func limitResponse(spec *httproute.Buffering, r *http.Request, resp *http.Response) error {
	limit := int64(spec.MaxResponseBodyBytes)
	switch {
	case r.Method == http.MethodHead || resp.StatusCode == http.StatusSwitchingProtocols:
		return nil
	case resp.ContentLength > limit:
		return errResponseTooLarge
	case resp.ContentLength >= 0:
		return nil
	}

	body := limitBody(resp.Body, limit, errResponseTooLarge)
	var err error
	if !isEventStream(resp) {
		body, _, err = exchangeOf(r).newHeldBody(spec.MemResponseBodyBytes, true).read(body)
	}

	resp.Body = readCloser{body, resp.Body}
	return err
}

func isEventStream(resp *http.Response) bool {
	return strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream")
}

type readCloser struct {
	io.Reader
	io.Closer
}

// limitedBody fails instead of giving more than left bytes.
type limitedBody struct {
	body     io.Reader
	left     int64
	tooLarge error
}

// limitBody returns body itself for a limit of 0.
func limitBody(body io.Reader, limit int64, tooLarge error) io.Reader {
	if limit == 0 {
		return body
	}
	return &limitedBody{body, limit, tooLarge}
}

func (b *limitedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.left -= int64(n)
	if b.left < 0 {
		return 0, b.tooLarge
	}
	return n, err
}

// heldBody holds the start of a body in memory, and what follows in a file without a name.
type heldBody struct {
	space     bodySpace
	maxMemory int
	useDisk   bool

	memory   []byte
	file     *os.File
	fileSize int64
}

// newHeldBody returns an empty body that is released when the exchange ends.
func (x *exchange) newHeldBody(maxMemory int, useDisk bool) *heldBody {
	h := &heldBody{space: x.proxy.bodies, maxMemory: cmp.Or(maxMemory, defaultMemBodyBytes), useDisk: useDisk}
	x.held = append(x.held, h)
	return h
}

// read reads as much of body as there is room for, and returns a reader for the whole. size is -1 if a part is unread.
func (h *heldBody) read(body io.Reader) (whole io.Reader, size int64, err error) {
	buf := copyBuffers.Get()
	defer copyBuffers.Put(buf)

	for {
		n, err := body.Read(buf)
		switch {
		case err != nil && err != io.EOF:
			return nil, 0, err
		case !h.store(buf[:n]):
			return io.MultiReader(h.reader(), bytes.NewReader(bytes.Clone(buf[:n])), body), -1, nil
		case err == io.EOF:
			return h.reader(), int64(len(h.memory)) + h.fileSize, nil
		}
	}
}

// store appends p, and reports whether there was room.
func (h *heldBody) store(p []byte) bool {
	n := int64(len(p))
	if n == 0 || h.file == nil && len(h.memory)+len(p) <= h.maxMemory && h.space.memory.TryAcquire(n) {
		h.memory = append(h.memory, p...)
		return true
	}

	if !h.useDisk || !h.space.disk.TryAcquire(n) {
		return false
	}
	if h.writeFile(p) != nil {
		h.space.disk.Release(n)
		return false
	}

	h.fileSize += n
	return true
}

func (h *heldBody) writeFile(p []byte) (err error) {
	if h.file == nil {
		h.file, err = os.CreateTemp(h.space.dir, "shoal-edge-")
		if err != nil {
			return err
		}
		if err := os.Remove(h.file.Name()); err != nil {
			return err
		}
	}

	_, err = h.file.Write(p)
	return err
}

func (h *heldBody) reader() io.Reader {
	if h.file == nil {
		return bytes.NewReader(h.memory)
	}
	return io.MultiReader(bytes.NewReader(h.memory), io.NewSectionReader(h.file, 0, h.fileSize))
}

func (h *heldBody) release() {
	if h.file != nil {
		h.file.Close()
	}

	h.space.memory.Release(int64(len(h.memory)))
	h.space.disk.Release(h.fileSize)
}
