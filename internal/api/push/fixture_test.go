package push

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/engine"
)

// memoryBlobs is a content store that collects nothing.
type memoryBlobs struct {
	stored sync.Map // []byte by digest
	open   sync.Map // the writers
}

type memoryWriter struct {
	bytes.Buffer
	blobs *memoryBlobs
}

type memoryReader struct{ *bytes.Reader }

func (memoryReader) Close() error { return nil }

func (b *memoryBlobs) NewBlob(context.Context) (engine.BlobWriter, error) {
	w := &memoryWriter{blobs: b}
	b.open.Store(w, true)
	return w, nil
}

func (b *memoryBlobs) HoldBlob(context.Context, digest.Digest) error { return nil }

func (b *memoryBlobs) HoldImage(ctx context.Context, img engine.ImageContent, fetch engine.FetchFunc) error {
	return fetch(ctx, img)
}

func (b *memoryBlobs) ReadBlob(_ context.Context, d digest.Digest) (engine.BlobReader, error) {
	if data, ok := b.stored.Load(d); ok {
		return memoryReader{bytes.NewReader(data.([]byte))}, nil
	}
	return nil, errdefs.ErrNotFound
}

func (w *memoryWriter) Commit(ctx context.Context, want digest.Digest) error {
	if digest.FromBytes(w.Bytes()) != want {
		_ = w.Discard(ctx)
		return errdefs.ErrInvalidArgument
	}

	w.blobs.stored.Store(want, w.Bytes())
	return w.Discard(ctx)
}

func (w *memoryWriter) Discard(context.Context) error {
	w.blobs.open.Delete(w)
	return nil
}

// fixture is the registry of a swarm of one node, as an operator sees it.
type fixture struct {
	*testing.T
	*Server
	swarm *apitest.Swarm
	blobs *memoryBlobs
	who   roles.Person
}

func newFixture(t *testing.T) fixture {
	f := fixture{T: t, swarm: apitest.NewSwarm(apitest.Manager), blobs: &memoryBlobs{}}
	sw := *f.swarm.Store.Snapshot().Swarm()
	sw.Level = cluster.Level
	f.write(store.PutBoth(&sw))

	f.Server = New(Config{
		NodeID:      apitest.NodeID,
		Store:       f.swarm.Store,
		ReadBarrier: func(context.Context) error { return nil },
		Record:      f.swarm.Control.PushImage,
		Home:        func(context.Context, string) http.Handler { return nil },
		Blobs:       f.blobs,
		CheckDisk:   func() error { return nil },
	})
	return f.as("operator:shop")
}

func (f fixture) as(grant cluster.Grant) fixture {
	f.who = roles.Person{Name: "ci", Grants: []cluster.Grant{grant}}
	return f
}

func (f fixture) write(change store.Change) {
	f.Helper()
	if _, err := f.swarm.Store.Update(f.Context(), func(tx *store.Tx) error {
		tx.Write(change)
		return nil
	}); err != nil {
		f.Fatal(err)
	}
}

func (f fixture) image(d ocispec.Descriptor) *cluster.Image {
	img, _ := store.Get[*cluster.Image](f.swarm.Store.Snapshot(), d.Digest.String())
	return img
}

func (f fixture) changeImage(d ocispec.Descriptor, change func(*cluster.Image)) {
	img := f.image(d).Clone().(*cluster.Image)
	change(img)
	f.write(store.PutBoth(img))
}

func (f fixture) openWriters() (count int) {
	for range f.blobs.open.Range {
		count++
	}
	return count
}

// send serves a request such as "GET /v2/", with headers such as "Range: bytes=1-".
func (f fixture) send(ctx context.Context, line string, body io.Reader, headers ...string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(line, " ")
	r := httptest.NewRequestWithContext(roles.WithPerson(ctx, f.who), method, path, body)
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}

	w := httptest.NewRecorder()
	f.ServeHTTP(w, r)
	return w
}

// want sends a request, and checks the answer, such as "201" or "404 BLOB_UNKNOWN".
func (f fixture) want(answer, line, body string, headers ...string) *httptest.ResponseRecorder {
	f.Helper()
	w := f.send(f.Context(), line, strings.NewReader(body), headers...)
	if got := answerOf(w); got != answer {
		f.Fatalf("%s: got %s %s; want %s", line, got, w.Body, answer)
	}
	return w
}

func answerOf(w *httptest.ResponseRecorder) string {
	var body struct{ Errors []struct{ Code string } }
	if json.Unmarshal(w.Body.Bytes(), &body) == nil && len(body.Errors) > 0 {
		return fmt.Sprint(w.Code, " ", body.Errors[0].Code)
	}
	return fmt.Sprint(w.Code)
}

func (f fixture) wantHeader(w *httptest.ResponseRecorder, name, want string) {
	f.Helper()
	if got := w.Header().Get(name); got != want {
		f.Errorf("%s: got %q; want %q", name, got, want)
	}
}

// begin starts an upload, and returns its path.
func (f fixture) begin(name string) string {
	f.Helper()
	return f.want("202", "POST /v2/"+name+"/blobs/uploads/", "").Header().Get("Location")
}

func describe(mediaType, content string) ocispec.Descriptor {
	return ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromString(content), Size: int64(len(content))}
}

func (f fixture) upload(name, mediaType, content string) ocispec.Descriptor {
	f.Helper()
	d := describe(mediaType, content)
	f.want("201", "POST /v2/"+name+"/blobs/uploads/?digest="+d.Digest.String(), content)
	return d
}

// uploadImage uploads the blobs of an image of one layer, and returns its manifest.
func (f fixture) uploadImage(name, layer, architecture string) *document {
	f.Helper()
	config := fmt.Sprintf(`{"os":"linux","architecture":%q,"rootfs":{"diff_ids":[%q]}}`,
		architecture, digest.FromString(layer))
	return &document{
		SchemaVersion: 2,
		MediaType:     ocispec.MediaTypeImageManifest,
		Config:        new(f.upload(name, ocispec.MediaTypeImageConfig, config)),
		Layers:        []ocispec.Descriptor{f.upload(name, ocispec.MediaTypeImageLayer, layer)},
	}
}

func textOf(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

func indexOf(manifests ...ocispec.Descriptor) *document {
	return &document{SchemaVersion: 2, MediaType: ocispec.MediaTypeImageIndex, Manifests: manifests}
}

// put sends a manifest under a tag or, for "", under its digest.
func (f fixture) put(answer, name, tag string, doc *document) ocispec.Descriptor {
	f.Helper()
	d := describe(doc.MediaType, textOf(doc))
	if tag == "" {
		tag = d.Digest.String()
	}

	f.want(answer, "PUT /v2/"+name+"/manifests/"+tag, textOf(doc), "Content-Type: "+doc.MediaType)
	return d
}
