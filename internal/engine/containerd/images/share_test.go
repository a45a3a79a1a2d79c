package images

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// scriptedPeers has one image. Its top layer comes from one source after another, each with its fault.
type scriptedPeers struct {
	image engine.ImageContent
	blobs map[digest.Digest][]byte
	top   digest.Digest

	mu      sync.Mutex
	sources []string // "good", "wrong", "half" or "wrong half"
	log     []string
}

func newScriptedPeers(t *testing.T, s *Service, img v1.Image, sources ...string) *scriptedPeers {
	p := &scriptedPeers{blobs: map[digest.Digest][]byte{}, sources: sources}
	add := func(data []byte, err error) {
		if err != nil {
			t.Fatal(err)
		}
		p.top = digest.FromBytes(data)
		p.blobs[p.top] = data
	}

	add(img.RawManifest())
	ref, size := "swarm.alt/app@"+p.top.String(), int64(len(p.blobs[p.top]))
	root := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: p.top, Size: size}
	p.image = engine.ImageContent{Ref: ref, Root: root, Manifests: []ocispec.Descriptor{root}}

	add(partial.RawConfigFile(img))
	layers, _ := img.Layers()
	for _, layer := range layers {
		r, _ := layer.Compressed()
		add(io.ReadAll(r))
	}

	s.SetPeers(p)
	t.Cleanup(func() { s.SetPeers(nil) })
	return p
}

func (p *scriptedPeers) Find(context.Context, string, string) (engine.ImageContent, error) {
	return p.image, nil
}

func (p *scriptedPeers) Begin(context.Context, engine.Fetch) engine.Transfer { return p }
func (p *scriptedPeers) Resolved(string, string, digest.Digest)              {}
func (p *scriptedPeers) Progress()                                           {}
func (p *scriptedPeers) Stored()                                             {}
func (p *scriptedPeers) End(bool)                                            {}

func (p *scriptedPeers) Open(_ context.Context, d digest.Digest, offset int64, _ bool) (engine.Blob, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	data := bytes.Clone(p.blobs[d])
	if d != p.top {
		return scriptedBlob{bytes.NewReader(data), p}, nil
	}
	if len(p.sources) == 0 {
		return nil, errdefs.ErrUnavailable.WithMessage("nobody is left")
	}

	p.log = append(p.log, fmt.Sprint(p.sources[0], map[bool]string{true: " resumes"}[offset > 0]))
	if strings.Contains(p.sources[0], "wrong") {
		data[20]++
	}
	if strings.Contains(p.sources[0], "half") {
		data = data[:len(data)/2]
	}

	return scriptedBlob{bytes.NewReader(data[offset:]), p}, nil
}

type scriptedBlob struct {
	io.Reader
	peers *scriptedPeers
}

func (scriptedBlob) Close() error { return nil }

func (b scriptedBlob) Reject(error) {
	b.peers.mu.Lock()
	defer b.peers.mu.Unlock()
	b.peers.sources = b.peers.sources[1:]
}

func mustTestImage(t *testing.T, mark string) v1.Image {
	img, err := testImage(mark)
	if err != nil {
		t.Fatal(err)
	}
	return img
}

func TestPullTurnsFromSourceToSource(t *testing.T) {
	fx := sharedFixture(t)
	for sources, want := range map[string]string{
		"half,good":       "half, good resumes",
		"wrong,good":      "wrong, good",
		"wrong half,good": "wrong half, good resumes, good", // the second is not blamed
		"wrong":           "wrong: nobody is left",
	} {
		p := newScriptedPeers(t, fx.service, mustTestImage(t, sources), strings.Split(sources, ",")...)
		err := fx.service.Pull(t.Context(), p.image.Ref, engine.PullOptions{}, nil)
		got := strings.Join(p.log, ", ")
		if err != nil {
			got += ": " + err.Error()
		}

		if got != want || err != nil && !errdefs.IsUnavailable(err) {
			t.Errorf("%s: got %q, want %q", sources, got, want)
		}
	}
}

// containerd offers a blob that only its disk has as a writer that is complete.
func TestPullOfABlobThatIsStillOnTheDisk(t *testing.T) {
	fx := sharedFixture(t)
	p := newScriptedPeers(t, fx.service, mustTestImage(t, t.Name()), "good")

	ctx, release, err := fx.service.client.WithLease(namespaces.WithNamespace(t.Context(), "elsewhere"))
	if err != nil {
		t.Fatal(err)
	}
	defer release(ctx)

	top := ocispec.Descriptor{Digest: p.top, Size: int64(len(p.blobs[p.top]))}
	err = content.WriteBlob(ctx, fx.service.client.ContentStore(), "top", bytes.NewReader(p.blobs[p.top]), top)
	if err == nil {
		err = fx.service.Pull(t.Context(), p.image.Ref, engine.PullOptions{}, nil)
	}
	if err != nil || len(p.log) != 1 {
		t.Errorf("got %v after the attempts %v, want one that succeeds", err, p.log)
	}
}

func TestTheRegistryDoesNotResumeASourcesBytes(t *testing.T) {
	fx := sharedFixture(t)
	img := mustTestImage(t, t.Name())
	newScriptedPeers(t, fx.service, img, "wrong half")

	err := fx.service.Pull(t.Context(), fx.push(t, "shared:1", img), engine.PullOptions{Service: "web"}, nil)
	if err != nil {
		t.Error(err)
	}
}

func TestFetchedBlobsAreServedAndNeedNoSource(t *testing.T) {
	fx := sharedFixture(t)
	s, ctx := fx.service, t.Context()
	other := newScriptedPeers(t, s, mustTestImage(t, "not granted"), "good")
	if err := s.KeepImage(ctx, other.image, s.FetchBlobs); err != nil {
		t.Fatal(err)
	}
	defer s.ReleaseImage(context.Background(), other.image.Root.Digest.String())

	p := newScriptedPeers(t, s, mustTestImage(t, "granted"), "good")
	if err := s.KeepImage(ctx, p.image, s.FetchBlobs); err != nil {
		t.Fatal(err)
	}
	defer s.ReleaseImage(context.Background(), p.image.Root.Digest.String())

	for blob, want := range map[digest.Digest]bool{p.top: true, other.top: false, other.image.Root.Digest: false} {
		r, err := s.OpenBlob(ctx, p.image, blob)
		if (err == nil) != want {
			t.Errorf("open %s: got %v, want served=%t", blob, err, want)
		}
		if err == nil {
			r.Close()
		}
	}

	inRegistry := engine.ImageContent{Ref: "corp/app@" + p.image.Root.Digest.String(), Root: p.image.Root}
	if !s.HasImage(ctx, p.image) || s.HasImage(ctx, inRegistry) {
		t.Error("want the image as the swarm's, and not as that of a repository that has never given it")
	}

	p.sources = nil
	if err := s.Pull(ctx, p.image.Ref, engine.PullOptions{}, nil); err != nil {
		t.Error(err)
	}
}

func TestSwarmImagesThatCannotBeHad(t *testing.T) {
	fx := sharedFixture(t)
	s, ctx := fx.service, t.Context()
	want := func(err error, text string) {
		t.Helper()
		if err == nil || errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want a final error with %q", err, text)
		}
	}

	want(s.Pull(ctx, "swarm.alt/app", engine.PullOptions{}, nil), "this node is in none")

	p := newScriptedPeers(t, s, mustTestImage(t, t.Name()))
	p.image.Manifests[0].Platform = &ocispec.Platform{OS: "linux", Architecture: "s390x"}
	want(s.Pull(ctx, "swarm.alt/app", engine.PullOptions{}, nil), "image app is for linux/s390x, not for linux/")
	if got, err := s.Distribution(ctx, "swarm.alt/app", nil); err != nil || got.Platforms[0].Architecture != "s390x" {
		t.Errorf("got %v and %v, want the record's platform", got, err)
	}

	for _, host := range []string{"swarm.alt", "swarm.alt:443", "SWARM.ALT", "swarm.alt."} {
		hosts, _ := s.RegistryConfig().Hosts(host)
		_, err := hosts[0].Client.Transport.RoundTrip(nil)
		want(err, "is no registry")

		_, err = s.registries.pullHosts(host, nil)
		want(err, "is no registry")
	}

	_, err := s.Login(ctx, &registry.AuthConfig{Username: "ada", Password: "x", ServerAddress: "swarm.alt"})
	want(err, "is no registry")
}

func FuzzDetectMediaType(f *testing.F) {
	for _, text := range []string{`{}`, `{"manifests":[]}`, `{"mediaType":"text/plain"}`, `[`} {
		f.Add([]byte(text))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		if mediaType, err := detectMediaType(text); (err == nil) == (mediaType == "") {
			t.Errorf("got %q and %v", mediaType, err)
		}
	})
}
